//! Ranges of [sort keys](SamplingRule::sort_key), and their subdivision into *parts*. The fine histogram has
//! one bucket for each part.

use crate::apps::sampling::THREADS;
use crate::apps::sampling::reduction::{BlockReductionSlot, warp_min_u64};
use cluster_topk_abi::sampling::SamplingRule;

/// The sort keys from `first` to `last`, inclusive.
#[derive(Clone, Copy)]
pub(super) struct SortKeyRange {
    first: u64,
    last: u64,
}

impl SortKeyRange {
    pub(super) const ALL: Self = Self { first: 0, last: u64::MAX };
    pub(super) const EMPTY: Self = Self { first: u64::MAX, last: 0 };
    /// The maximum number of equally long parts into which a range is divided.
    pub(super) const MAX_PARTS: u32 = 512;

    /// Returns the range of the sort keys of all tokens whose logit is between `min_logit` and `max_logit`.
    #[inline(always)]
    pub(super) const fn from_logits(max_logit: f32, min_logit: f32) -> Self {
        Self {
            first: SamplingRule::sort_key(max_logit, 0),
            last: SamplingRule::sort_key(min_logit, u32::MAX),
        }
    }

    #[inline(always)]
    pub(super) const fn contains(self, sort_key: u64) -> bool {
        (self.first <= sort_key) & (sort_key <= self.last)
    }

    /// Extends the range to contain `sort_key`.
    #[inline(always)]
    pub(super) fn include(&mut self, sort_key: u64) {
        *self = Self { first: self.first.min(sort_key), last: self.last.max(sort_key) };
    }

    /// Returns the base-2 logarithm of the length of each part.
    #[inline(always)]
    const fn part_size_log2(self) -> u32 {
        (u64::BITS - self.last.wrapping_sub(self.first).leading_zeros())
            .saturating_sub(Self::MAX_PARTS.ilog2())
    }

    /// Returns the index of the part that contains `sort_key`. A key outside the range is not an error: the
    /// index is clamped to between 0 and `MAX_PARTS - 1`.
    #[inline(always)]
    pub(super) fn part_index(self, sort_key: u64) -> u32 {
        (sort_key.saturating_sub(self.first) >> self.part_size_log2()).min((Self::MAX_PARTS - 1).into())
            as u32
    }

    /// Returns the sort keys in `enclosing` whose [`part_index`](Self::part_index) is `index`. `enclosing` is
    /// the range that holds all remaining keys, and may be wider than `self`. The first and last parts extend
    /// to its ends, because `part_index` assigns the keys outside `self` to them.
    #[inline(always)]
    pub(super) fn part(self, index: u32, enclosing: Self) -> Self {
        let first = self.first.wrapping_add(u64::from(index) << self.part_size_log2());
        let last = first.wrapping_add((1 << self.part_size_log2()) - 1).min(enclosing.last);
        match index {
            0 => Self { first: enclosing.first, last },
            index if index < Self::MAX_PARTS - 1 => Self { first, last },
            index if index == Self::MAX_PARTS - 1 => Self { first, last: enclosing.last },
            _ => Self::EMPTY,
        }
    }

    /// Returns the smallest range that contains the ranges of all lanes of the warp.
    ///
    /// # Safety
    ///
    /// The whole warp must call this together.
    #[inline(always)]
    unsafe fn union_over_warp(self) -> Self {
        // Inverting the bits turns the minimum into a maximum.
        Self { first: warp_min_u64(self.first), last: !warp_min_u64(!self.last) }
    }

    /// Returns the smallest range that contains the ranges of all threads of the block.
    ///
    /// # Safety
    ///
    /// The whole block must call this together.
    #[inline(always)]
    pub(super) unsafe fn union_over_block(self, slot: BlockReductionSlot) -> Self {
        let Self { first, last } = self.union_over_warp();
        // Lane `i` receives the range of warp `i`. The block has 32 warps, so the fallback value 0 is never
        // used.
        let [first, last] = slot.exchange_between_warps(THREADS, [first, last], 0);
        Self { first, last }.union_over_warp()
    }
}
