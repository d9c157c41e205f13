//! The choice of the loop that serves a call. A plan makes the same choice, to state the scratch memory.

use crate::call::Call;
use crate::cpu::batch::{BatchMethod, SEGMENTS_PER_BATCH, batch_copy_len};
use crate::cpu::io::eligible::{HostEligibility, copy};
use crate::cpu::io::gather;
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::prefetch::CACHE_LINE_BYTES;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;

/// Of a longer segment with a mask no copy is made. Up to here the copy stays in the first two caches, and
/// the other methods are faster on it.
const MAX_COPIED_LEN: usize = 1 << 16;

/// How a thread selects from its segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SelectionPath {
    /// From the input to the outputs, a batch of short segments at a time.
    Batches(BatchMethod),
    /// From the input to the outputs, one segment at a time.
    RowByRow,
    /// See [`indirect`](super::indirect).
    Indirect(IndirectPath),
}

/// The steps of [`SelectionPath::Indirect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndirectPath {
    /// How batches of segments are selected, if they are.
    pub(super) batch_method: Option<BatchMethod>,
    /// How many strided segments are [gathered](gather) at once, if they are.
    pub(super) segments_per_gather: Option<usize>,
    /// Whether the keys that are selected from lie side by side.
    is_contiguous: bool,
}

impl SelectionPath {
    /// The path of a call that `threads` threads share.
    pub(crate) fn choose<K: Key>(
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        eligibility: &HostEligibility<'_>,
        rules: SelectionRules,
        threads: usize,
    ) -> Self {
        let is_contiguous = call.element_stride == 1;
        // If all keys are selected in any order, copying them row by row is faster than selecting in batches,
        // unless they are very few.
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
        // Under a sparse mask it is faster to read only the keys that it allows.
        if !is_contiguous && (batch_method.is_some() || !eligibility.has_sparse_mask()) {
            // At least a batch, and otherwise so few that every thread gets some.
            let count = gather::segments_per_gather::<K>(shape).min(shape.num_segments.div_ceil(threads));
            indirect.segments_per_gather = Some(count.max(indirect.batch_len()));
            indirect.is_contiguous = true;
        }
        Self::Indirect(indirect)
    }

    /// How batches of segments are selected, if they are.
    pub(super) const fn batch_method(self) -> Option<BatchMethod> {
        match self {
            Self::Batches(method) => Some(method),
            Self::RowByRow => None,
            Self::Indirect(indirect) => indirect.batch_method,
        }
    }

    /// A thread should take a multiple of this many segments, so that it loads adjacent ones together.
    pub(super) const fn task_alignment(self) -> usize {
        match self {
            Self::Batches(_) => SEGMENTS_PER_BATCH,
            Self::RowByRow => 1,
            Self::Indirect(indirect) => indirect.segments_per_step(),
        }
    }

    /// Whether a segment of `len` keys is [streamed](crate::cpu::segment::streamed), and not copied, for the
    /// keys that are excluded.
    pub(super) const fn uses_streaming(self, eligibility: &HostEligibility<'_>, len: usize) -> bool {
        let is_contiguous =
            matches!(self, Self::Indirect(IndirectPath { batch_method: None, is_contiguous: true, .. }));
        is_contiguous && eligibility.changes_keys() && len > MAX_COPIED_LEN
    }

    /// An upper bound of the bytes of one thread's copies, for segments of `len` keys.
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
    /// How many segments are selected at once.
    pub(super) const fn batch_len(self) -> usize {
        if self.batch_method.is_some() { SEGMENTS_PER_BATCH } else { 1 }
    }

    /// How many segments a thread looks up at once.
    pub(super) const fn segments_per_step(self) -> usize {
        match self.segments_per_gather {
            Some(count) => count,
            None => self.batch_len(),
        }
    }
}
