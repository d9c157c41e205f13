//! Ranges of [places](SamplingRule::place).

use crate::apps::sampling::THREADS;
use crate::apps::sampling::reduction::{BlockReductionSlot, warp_min_u64};
use cluster_topk_abi::sampling::SamplingRule;

/// The places from `first` to `last`.
#[derive(Clone, Copy)]
pub(super) struct SortKeyRange {
    first: u64,
    last: u64,
}

impl SortKeyRange {
    pub(super) const ALL: Self = Self { first: 0, last: u64::MAX };
    pub(super) const EMPTY: Self = Self { first: u64::MAX, last: 0 };
    /// A span is divided into up to so many parts of one length.
    pub(super) const MAX_PARTS: u32 = 512;

    /// The places of the logits from `largest` down to `least`.
    #[inline(always)]
    pub(super) const fn from_logits(largest: f32, least: f32) -> Self {
        Self { first: SamplingRule::sort_key(largest, 0), last: SamplingRule::sort_key(least, u32::MAX) }
    }

    #[inline(always)]
    pub(super) const fn contains(self, place: u64) -> bool {
        (self.first <= place) & (place <= self.last)
    }

    #[inline(always)]
    pub(super) fn include(&mut self, place: u64) {
        *self = Self { first: self.first.min(place), last: self.last.max(place) };
    }

    /// The binary logarithm of the length of a part.
    #[inline(always)]
    const fn part_size_log2(self) -> u32 {
        (u64::BITS - self.last.wrapping_sub(self.first).leading_zeros())
            .saturating_sub(Self::MAX_PARTS.ilog2())
    }

    /// The number of the part that has a place. The first and the last part also have those outside the span.
    #[inline(always)]
    pub(super) fn part_index(self, place: u64) -> u32 {
        (place.saturating_sub(self.first) >> self.part_size_log2()).min((Self::MAX_PARTS - 1).into()) as u32
    }

    /// The places `within` a span around this one for which [`part_index`](Self::part_index) has given `number`.
    #[inline(always)]
    pub(super) fn part(self, number: u32, within: Self) -> Self {
        let first = self.first.wrapping_add(u64::from(number) << self.part_size_log2());
        let last = first.wrapping_add((1 << self.part_size_log2()) - 1).min(within.last);
        match number {
            0 => Self { first: within.first, last },
            number if number < Self::MAX_PARTS - 1 => Self { first, last },
            number if number == Self::MAX_PARTS - 1 => Self { first, last: within.last },
            _ => Self::EMPTY,
        }
    }

    /// The span around those of the lanes.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together.
    #[inline(always)]
    unsafe fn union_over_warp(self) -> Self {
        Self { first: warp_min_u64(self.first), last: !warp_min_u64(!self.last) }
    }

    /// The span around those of the block's threads.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn union_over_block(self, slot: BlockReductionSlot) -> Self {
        let Self { first, last } = self.union_over_warp();
        // The block has a warp for each lane, so no value is missing.
        let [first, last] = slot.exchange_between_warps(THREADS, [first, last], 0);
        Self { first, last }.union_over_warp()
    }
}
