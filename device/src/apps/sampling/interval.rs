//! Ranges of logits.

use super::reduction::GroupReductionSlot;
use super::tile::LogitTile;
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};

/// The logits from `largest` down to `least`. Neither is a NaN.
#[derive(Clone, Copy)]
pub(super) struct LogitInterval {
    pub(super) max_logit: f32,
    pub(super) min_logit: f32,
}

impl LogitInterval {
    pub(super) const ABOVE_NEG_INFINITY: Self = Self { max_logit: f32::INFINITY, min_logit: f32::MIN };
    pub(super) const EMPTY: Self = Self { max_logit: f32::NEG_INFINITY, min_logit: f32::INFINITY };
    /// An interval is divided into up to so many parts, each of as many floats.
    pub(super) const MAX_PARTS: u32 = 512;

    #[inline(always)]
    pub(super) const fn contains(self, logit: f32) -> bool {
        (self.min_logit <= logit) & (logit <= self.max_logit)
    }

    /// Whether it has more than one number.
    #[inline(always)]
    pub(super) const fn has_multiple_values(self) -> bool {
        self.min_logit < self.max_logit
    }

    /// The interval that also reaches `up_to` some logits, and `down_to` some. NaNs count for nothing.
    #[allow(clippy::disallowed_methods, reason = "NaNs are to be lost")]
    #[inline(always)]
    pub(super) fn extended_by(self, up_to: LogitTile, down_to: LogitTile) -> Self {
        Self {
            max_logit: up_to.iter().fold(self.max_logit, |largest, &logit| largest.max(logit)),
            min_logit: down_to.iter().fold(self.min_logit, |least, &logit| least.min(logit)),
        }
    }

    /// The interval around those of the group's threads.
    ///
    /// # Safety
    ///
    /// That of a [`GroupReductionSlot`].
    #[inline(always)]
    pub(super) unsafe fn union_over_group(self, slot: GroupReductionSlot) -> Self {
        let [largest, least] =
            slot.reduce_min_pair([to_descending_key(self.max_logit), !to_descending_key(self.min_logit)]);
        Self { max_logit: from_descending_key(largest), min_logit: from_descending_key(!least) }
    }

    /// The binary logarithm of the floats in a part.
    #[inline(always)]
    const fn part_size_log2(self) -> u32 {
        let range = to_descending_key(self.min_logit).wrapping_sub(to_descending_key(self.max_logit));
        (u32::BITS - range.leading_zeros()).saturating_sub(Self::MAX_PARTS.ilog2())
    }

    /// The number of the part that has one of its logits. The parts begin with the largest.
    #[inline(always)]
    pub(super) const fn part_index(self, logit: f32) -> u32 {
        (to_descending_key(logit) - to_descending_key(self.max_logit)) >> self.part_size_log2()
    }

    /// The logits for which [`part_index`](Self::part_index) gives `number`.
    #[inline(always)]
    pub(super) fn part(self, number: u32) -> Self {
        if number > self.part_index(self.min_logit) {
            return Self::EMPTY;
        }
        let first = to_descending_key(self.max_logit) + (number << self.part_size_log2());
        let last =
            first.saturating_add((1 << self.part_size_log2()) - 1).min(to_descending_key(self.min_logit));
        Self { max_logit: from_descending_key(first), min_logit: from_descending_key(last) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_logit_is_in_its_own_part_and_in_no_other() {
        let logits = [f32::INFINITY, 3.0, 1f32.next_up(), 1.0, 1e-45, 0.0, -0.0, -1e-45, -7.5, f32::MIN];
        for (largest, least) in logits.iter().flat_map(|&largest| logits.map(|least| (largest, least))) {
            let interval = LogitInterval { max_logit: largest, min_logit: least };
            for logit in
                logits.into_iter().filter(|&logit| interval.has_multiple_values() && interval.contains(logit))
            {
                let own = interval.part_index(logit);
                let parts =
                    (0..2 * LogitInterval::MAX_PARTS).filter(|&number| interval.part(number).contains(logit));
                assert!(
                    own < LogitInterval::MAX_PARTS && parts.eq([own]),
                    "{logit} from {largest} to {least}"
                );
                // Or a search would not end.
                assert!(!(interval.part(own).contains(largest) && interval.part(own).contains(least)));
            }
        }
    }
}
