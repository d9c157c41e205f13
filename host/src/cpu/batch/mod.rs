//! Selects from short segments in batches of up to 16. The segments are independent, so their steps can share
//! SIMD vectors or overlap in the processor's pipeline.
//!
//! A segment's number within its batch is its *lane*. Every method compares keys by [rank](super#ranks), an
//! integer that is larger for a better key. It produces [`BatchIndices`] in *selection order*: best key
//! first, and among equal keys the index that the tie-break prefers first.

mod items;
mod options;
mod packed;
mod segments;
mod sorted;
pub(super) mod tournament;
mod transposed;

use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{Simd, has_wide_registers};
use crate::key::Key;
use crate::validate::HostShape;
pub(super) use items::{RowPadding, sort_by_index};
pub(super) use options::{BatchOptions, SearchedSegments, batch_copy_len};
use packed::PackedSelector;
pub(super) use segments::{Batch, BatchIndices, BatchShape, SEGMENTS_PER_BATCH};
use segments::{MAX_K, MAX_TRANSPOSED_LEN, PerSegment};
use transposed::TransposedSelector;

/// The method that selects from the batches of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchMethod {
    /// For very short segments: each segment gets one SIMD lane, as described in [`transposed`].
    Transposed,
    /// For longer segments: each segment gets a [`tournament`] tree, unless the batch is already [`sorted`]
    /// or suits the [`packed`] sorting networks.
    Tournament,
}

impl BatchMethod {
    /// Returns the fastest method for a call, or `None` if selecting from one segment at a time is faster.
    pub(super) fn choose<K: Key>(shape: &HostShape<'_>) -> Option<Self> {
        let len = shape.max_segment_size as usize;
        let k = shape.max_k.min(shape.max_segment_size) as usize;
        if shape.num_segments < SEGMENTS_PER_BATCH || len > tournament::MAX_LEN {
            return None;
        }
        if len <= MAX_TRANSPOSED_LEN {
            return Some(Self::Transposed);
        }
        // For a `k` above this limit, a tournament gains little over selecting from one segment at a time,
        // and is slower if many keys are equal. It extracts as many keys from every segment of a batch as the
        // segment with the most items needs, so the limit is highest if all have the same length and `k`.
        let max_k = match (len, size_of::<K>()) {
            (_, ..=4) if shape.is_uniform() => (len / 2).clamp(64, MAX_K),
            (..=256, _) => 64,
            (_, ..=4) => 32,
            _ => 16,
        };
        // All trees of a batch are sized for its longest segment.
        let is_mostly_padding = 4 * shape.total_keys < len as u128 * shape.num_segments as u128;
        (k <= max_k && !is_mostly_padding).then_some(Self::Tournament)
    }
}

/// Selects from one batch after another, reusing its buffers.
pub(super) struct BatchSelector<R> {
    /// `None` for [`BatchMethod::Tournament`].
    transposed: Option<TransposedSelector<R>>,
    packed: PackedSelector,
    indices: BatchIndices,
}

impl<R: RankWithScratch> BatchSelector<R> {
    /// Creates a selector for batches within the input `keys`. Batches may also be in a copy of the keys, if
    /// that copy is padded as [`TransposedSelector::new`] requires.
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(method: BatchMethod, keys: &[K]) -> Self {
        let transposed = (method == BatchMethod::Transposed).then(|| TransposedSelector::new(keys));
        Self { transposed, packed: PackedSelector::default(), indices: [[0; SEGMENTS_PER_BATCH]; MAX_K] }
    }

    /// Selects from `batch`, and returns the indices of each segment's items in [selection order](self). The
    /// slots after a segment's last item hold arbitrary values.
    #[inline(always)]
    pub(super) fn select<K: Key<Ordered = R>>(
        &mut self,
        simd: impl Simd,
        batch: Batch<'_, K>,
    ) -> &mut BatchIndices {
        let indices = &mut self.indices[..batch.shape.max_items];
        match &mut self.transposed {
            Some(transposed) => transposed.select(simd, batch, &mut self.packed, indices),
            None => batch.select_from_long_segments(&mut self.packed, indices),
        }
        &mut self.indices
    }
}

impl<K: Key<Ordered: RankWithScratch>> Batch<'_, K> {
    /// Implements [`BatchMethod::Tournament`].
    #[inline(never)]
    fn select_from_long_segments(self, packed: &mut PackedSelector, indices: &mut [PerSegment<u16>]) {
        // With 128-bit registers, the sorting networks took up to 1.5 times as long as a tournament.
        if !(self.select_if_sorted(indices) || (has_wide_registers() && packed.select(self, indices))) {
            self.complete_with_zero_ranks(tournament::select(self, indices), indices);
        }
    }
}
