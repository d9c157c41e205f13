//! Ranges of logits.

use super::slots::GroupSlot;
use super::tile::Tile;
use cluster_topk_abi::logits::{descending, number_of};

/// The logits from `largest` down to `least`. Neither is a NaN.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    pub(super) largest: f32,
    pub(super) least: f32,
}

impl Interval {
    pub(super) const POSSIBLE: Self = Self { largest: f32::INFINITY, least: f32::MIN };
    pub(super) const EMPTY: Self = Self { largest: f32::NEG_INFINITY, least: f32::INFINITY };
    /// An interval is divided into up to so many parts, each of as many floats.
    pub(super) const PARTS: u32 = 512;

    #[inline(always)]
    pub(super) const fn contains(self, logit: f32) -> bool {
        (self.least <= logit) & (logit <= self.largest)
    }

    /// Whether it has more than one number.
    #[inline(always)]
    pub(super) const fn has_several(self) -> bool {
        self.least < self.largest
    }

    /// The interval that also reaches `up_to` some logits, and `down_to` some. NaNs count for nothing.
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) fn with(self, up_to: Tile, down_to: Tile) -> Self {
        Self {
            largest: up_to.iter().fold(self.largest, |largest, &logit| largest.max(logit)),
            least: down_to.iter().fold(self.least, |least, &logit| least.min(logit)),
        }
    }

    /// The interval around those of the group's threads.
    ///
    /// # Safety
    ///
    /// That of a [`GroupSlot`].
    #[inline(always)]
    pub(super) unsafe fn of_group(self, slot: GroupSlot) -> Self {
        let [largest, least] = slot.least_of_both([descending(self.largest), !descending(self.least)]);
        Self { largest: number_of(largest), least: number_of(!least) }
    }

    /// The binary logarithm of the floats in a part.
    #[inline(always)]
    const fn part_bits(self) -> u32 {
        let range = descending(self.least).wrapping_sub(descending(self.largest));
        (u32::BITS - range.leading_zeros()).saturating_sub(Self::PARTS.ilog2())
    }

    /// The number of the part that has one of its logits. The parts begin with the largest.
    #[inline(always)]
    pub(super) const fn part_of(self, logit: f32) -> u32 {
        (descending(logit) - descending(self.largest)) >> self.part_bits()
    }

    /// The logits for which [`part_of`](Self::part_of) gives `number`.
    #[inline(always)]
    pub(super) fn part(self, number: u32) -> Self {
        if number > self.part_of(self.least) {
            return Self::EMPTY;
        }
        let first = descending(self.largest) + (number << self.part_bits());
        let last = first.saturating_add((1 << self.part_bits()) - 1).min(descending(self.least));
        Self { largest: number_of(first), least: number_of(last) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_logit_is_in_its_own_part_and_in_no_other() {
        let logits = [f32::INFINITY, 3.0, 1f32.next_up(), 1.0, 1e-45, 0.0, -0.0, -1e-45, -7.5, f32::MIN];
        for (largest, least) in logits.iter().flat_map(|&largest| logits.map(|least| (largest, least))) {
            let interval = Interval { largest, least };
            for logit in
                logits.into_iter().filter(|&logit| interval.has_several() && interval.contains(logit))
            {
                let own = interval.part_of(logit);
                let parts = (0..2 * Interval::PARTS).filter(|&number| interval.part(number).contains(logit));
                assert!(own < Interval::PARTS && parts.eq([own]), "{logit} from {largest} to {least}");
                // Or a search would not end.
                assert!(!(interval.part(own).contains(largest) && interval.part(own).contains(least)));
            }
        }
    }
}
