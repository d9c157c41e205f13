//! Chooses the loop that processes a call's segments. Planning makes the same choice, in order to report the
//! scratch memory.

use crate::call::Call;
use crate::cpu::batch::{BatchMethod, SEGMENTS_PER_BATCH, batch_copy_len};
use crate::cpu::io::eligible::{HostEligibility, copy};
use crate::cpu::io::gather;
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::prefetch::CACHE_LINE_BYTES;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;

/// The longest contiguous or gathered segment that is copied in order to apply a mask or another option.
/// Longer ones are [streamed](SelectionPath::uses_streaming). Up to this length, the copy stays in the L1 and
/// L2 caches, and selecting from it is faster than streaming.
const MAX_COPIED_LEN: usize = 1 << 16;

/// How a thread selects from its segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectionPath {
    /// Selects directly from the input, one batch of short segments at a time.
    Batches(BatchMethod),
    /// Selects directly from the input, one segment at a time.
    RowByRow,
    /// Copies the keys or rearranges the items, as described in [`indirect`](super::indirect).
    Indirect(IndirectPath),
}

/// The configuration of [`SelectionPath::Indirect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndirectPath {
    /// The method for batches, or `None` if the segments are processed one at a time.
    pub(super) batch_method: Option<BatchMethod>,
    /// How many strided segments are [gathered](gather) at once, or `None` if they are read in place.
    pub(super) segments_per_gather: Option<usize>,
    /// Whether the selection sees contiguous keys, either in the input or after gathering.
    is_contiguous: bool,
}

impl SelectionPath {
    /// Chooses the path for a call that runs on `threads` threads.
    pub(crate) fn choose<K: Key>(
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        eligibility: &HostEligibility<'_>,
        rules: SelectionRules,
        threads: usize,
    ) -> Self {
        let is_contiguous = call.element_stride == 1;
        // If all keys are selected and need not be sorted, copying each row is faster than selecting in
        // batches, unless the rows are very short.
        let copies_rows = !rules.sorts_by_key
            && eligibility.is_plain_selection()
            && shape.has_uniform_k()
            && (16..=shape.max_k).contains(&shape.max_segment_size);
        let batch_method = BatchMethod::choose::<K>(shape).filter(|_| !copies_rows);
        let is_plain = eligibility.is_plain_selection() && call.kth_out.is_none();
        match batch_method {
            Some(method) if is_contiguous || (is_plain && method == BatchMethod::Transposed) => {
                return Self::Batches(method);
            }
            None if is_plain && is_contiguous && !rules.sorts_by_index => return Self::RowByRow,
            _ => {}
        }
        let mut indirect = IndirectPath { batch_method, segments_per_gather: None, is_contiguous };
        // With a sparse mask, reading only the allowed keys is faster than gathering all keys.
        if !is_contiguous && (batch_method.is_some() || !eligibility.has_sparse_mask()) {
            // Gather few enough segments at once that every thread gets some, but at least a whole batch.
            let count = gather::segments_per_gather::<K>(shape).min(shape.num_segments.div_ceil(threads));
            indirect.segments_per_gather = Some(count.max(indirect.batch_len()));
            indirect.is_contiguous = true;
        }
        Self::Indirect(indirect)
    }

    /// Returns the method for batches, or `None` if the segments are processed one at a time.
    pub(super) const fn batch_method(self) -> Option<BatchMethod> {
        match self {
            Self::Batches(method) => Some(method),
            Self::RowByRow => None,
            Self::Indirect(indirect) => indirect.batch_method,
        }
    }

    /// Returns the number of segments that are processed together. A task should be a multiple of this
    /// number, so that adjacent segments are loaded together.
    pub(super) const fn task_alignment(self) -> usize {
        match self {
            Self::Batches(_) => SEGMENTS_PER_BATCH,
            Self::RowByRow => 1,
            Self::Indirect(indirect) => indirect.segments_per_step(),
        }
    }

    /// Returns whether the options are applied to a segment of `len` keys by
    /// [streaming](crate::cpu::segment::streamed) it, instead of by copying it.
    pub(super) const fn uses_streaming(self, eligibility: &HostEligibility<'_>, len: usize) -> bool {
        let is_contiguous =
            matches!(self, Self::Indirect(IndirectPath { batch_method: None, is_contiguous: true, .. }));
        is_contiguous && eligibility.changes_keys() && len > MAX_COPIED_LEN
    }

    /// Returns an upper bound on the size of one thread's copies of the keys, for segments of `len` keys.
    pub(super) fn copied_bytes<K>(self, eligibility: &HostEligibility<'_>, len: usize) -> u64 {
        let gathered = match self {
            Self::Indirect(IndirectPath { segments_per_gather: Some(count), .. }) => {
                gather::scratch_bytes::<K>(count, len)
            }
            _ => 0,
        };
        gathered
            + match self.batch_method() {
                _ if !eligibility.changes_keys() => 0,
                Some(_) => (batch_copy_len(len) * size_of::<K>() + CACHE_LINE_BYTES) as u64,
                None => copy::scratch_bytes::<K>(if self.uses_streaming(eligibility, len) {
                    MAX_COPIED_LEN
                } else {
                    len
                }),
            }
    }
}

impl IndirectPath {
    /// Returns how many segments are selected from at once.
    pub(super) const fn batch_len(self) -> usize {
        if self.batch_method.is_some() { SEGMENTS_PER_BATCH } else { 1 }
    }

    /// Returns how many segments a thread looks up, and gathers if necessary, in one iteration of its loop.
    pub(super) const fn segments_per_step(self) -> usize {
        match self.segments_per_gather {
            Some(count) => count,
            None => self.batch_len(),
        }
    }
}
