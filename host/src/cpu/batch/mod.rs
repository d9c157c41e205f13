//! Short segments are selected in batches: their steps do not depend on each other, so they can share vectors
//! or overlap in time.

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

/// How the batches of a call are selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchMethod {
    /// See [`transposed`].
    Transposed,
    /// See [`tournament`]. Batches that are [`sorted`], or that suit [`packed`], need no trees.
    Tournament,
}

impl BatchMethod {
    /// The fastest method for a call, unless it is faster to select from one segment at a time.
    pub(super) fn choose<K: Key>(shape: &HostShape<'_>) -> Option<Self> {
        let (len, k) = (shape.max_segment_size as usize, shape.max_k.min(shape.max_segment_size) as usize);
        if shape.num_segments < SEGMENTS_PER_BATCH || len > tournament::MAX_LEN {
            return None;
        }
        if len <= MAX_TRANSPOSED_LEN {
            return Some(Self::Transposed);
        }
        // For more items a tournament gains little, and loses if keys tie. All segments of a
        // batch take as many rounds as the one with the most items, so the limit is highest for rows of one
        // length and one `k`.
        let max_k = match (len, size_of::<K>()) {
            (_, ..=4) if shape.is_uniform() => (len / 2).clamp(64, MAX_K),
            (..=256, _) => 64,
            (_, ..=4) => 32,
            _ => 16,
        };
        // The longest segment of a batch decides the size of all nodes.
        let is_mostly_padding = 4 * shape.total_keys < len as u128 * shape.num_segments as u128;
        (k <= max_k && !is_mostly_padding).then_some(Self::Tournament)
    }
}

/// The memory for selecting from one batch after another.
pub(super) struct BatchSelector<R> {
    /// `None` for [`BatchMethod::Tournament`].
    transposed: Option<TransposedSelector<R>>,
    packed: PackedSelector,
    indices: BatchIndices,
}

impl<R: RankWithScratch> BatchSelector<R> {
    /// `keys` is the input. Batches may also lie in copies of it, if these are padded as [`Transposed::new`]
    /// requires.
    #[inline(always)]
    pub(super) fn new<K: Key<Ordered = R>>(method: BatchMethod, keys: &[K]) -> Self {
        let transposed = (method == BatchMethod::Transposed).then(|| TransposedSelector::new(keys));
        Self { transposed, packed: PackedSelector::default(), indices: [[0; SEGMENTS_PER_BATCH]; MAX_K] }
    }

    /// Selects from `batch`. The best key comes first, and of equal ones that which ties prefer.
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
    /// Selects by [`BatchMethod::Tournament`].
    #[inline(never)]
    fn select_from_long_segments(self, packed: &mut PackedSelector, indices: &mut [PerSegment<u16>]) {
        // With registers of 128 bits, the networks took up to 1.5 times as long as a tournament.
        if !(self.select_if_sorted(indices) || (has_wide_registers() && packed.select(self, indices))) {
            self.complete_with_zero_ranks(tournament::select(self, indices), indices);
        }
    }
}
