//! Ranges of [places](DrawRule::place).

use crate::apps::draw::THREADS;
use crate::apps::draw::slots::{BlockSlot, least_of_lanes};
use cluster_topk_abi::sampling::DrawRule;

/// The places from `first` to `last`.
#[derive(Clone, Copy)]
pub(super) struct Span {
    first: u64,
    last: u64,
}

impl Span {
    pub(super) const ALL: Self = Self { first: 0, last: u64::MAX };
    pub(super) const EMPTY: Self = Self { first: u64::MAX, last: 0 };
    /// A span is divided into up to so many parts of one length.
    pub(super) const PARTS: u32 = 512;

    /// The places of the logits from `largest` down to `least`.
    #[inline(always)]
    pub(super) const fn of_logits(largest: f32, least: f32) -> Self {
        Self { first: DrawRule::place(largest, 0), last: DrawRule::place(least, u32::MAX) }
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
    const fn part_bits(self) -> u32 {
        (u64::BITS - self.last.wrapping_sub(self.first).leading_zeros()).saturating_sub(Self::PARTS.ilog2())
    }

    /// The number of the part that has a place. The first and the last part also have those outside the span.
    #[inline(always)]
    pub(super) fn part_of(self, place: u64) -> u32 {
        (place.saturating_sub(self.first) >> self.part_bits()).min((Self::PARTS - 1).into()) as u32
    }

    /// The places `within` a span around this one for which [`part_of`](Self::part_of) has given `number`.
    #[inline(always)]
    pub(super) fn part(self, number: u32, within: Self) -> Self {
        let first = self.first.wrapping_add(u64::from(number) << self.part_bits());
        let last = first.wrapping_add((1 << self.part_bits()) - 1).min(within.last);
        match number {
            0 => Self { first: within.first, last },
            number if number < Self::PARTS - 1 => Self { first, last },
            number if number == Self::PARTS - 1 => Self { first, last: within.last },
            _ => Self::EMPTY,
        }
    }

    /// The span around those of the lanes.
    ///
    /// # Safety
    ///
    /// The whole warp calls it together.
    #[inline(always)]
    unsafe fn of_lanes(self) -> Self {
        Self { first: least_of_lanes(self.first), last: !least_of_lanes(!self.last) }
    }

    /// The span around those of the block's threads.
    ///
    /// # Safety
    ///
    /// The whole block calls it together.
    #[inline(always)]
    pub(super) unsafe fn of_block(self, slot: BlockSlot) -> Self {
        let Self { first, last } = self.of_lanes();
        // The block has a warp for each lane, so no value is missing.
        let [first, last] = slot.of_warps(THREADS, [first, last], 0);
        Self { first, last }.of_lanes()
    }
}
