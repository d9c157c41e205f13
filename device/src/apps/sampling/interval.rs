//! Closed intervals of logits, and their subdivision into *parts*. When the cutoff search subdivides an
//! interval, its histogram has one bucket for each part.
//!
//! The parts are computed from [*descending keys*](to_descending_key), which number the `f32` values
//! consecutively from the largest to the smallest.

use super::reduction::GroupReductionSlot;
use super::tile::LogitTile;
use cluster_topk_abi::logits::{from_descending_key, to_descending_key};

/// The logits from `min_logit` to `max_logit`, inclusive. Neither end is NaN.
#[derive(Clone, Copy)]
pub(super) struct LogitInterval {
    pub(super) max_logit: f32,
    pub(super) min_logit: f32,
}

impl LogitInterval {
    pub(super) const ABOVE_NEG_INFINITY: Self = Self { max_logit: f32::INFINITY, min_logit: f32::MIN };
    pub(super) const EMPTY: Self = Self { max_logit: f32::NEG_INFINITY, min_logit: f32::INFINITY };
    /// The maximum number of parts into which an interval is divided. Each part contains the same number of
    /// representable `f32` values, except that the last part may contain fewer.
    pub(super) const MAX_PARTS: u32 = 512;

    #[inline(always)]
    pub(super) const fn contains(self, logit: f32) -> bool {
        (self.min_logit <= logit) & (logit <= self.max_logit)
    }

    /// Returns whether the interval contains more than one distinct value.
    #[inline(always)]
    pub(super) const fn has_multiple_values(self) -> bool {
        self.min_logit < self.max_logit
    }

    /// Returns the interval with its maximum raised to include `logits_for_max`, and its minimum lowered to
    /// include `logits_for_min`. NaNs are ignored.
    #[allow(clippy::disallowed_methods, reason = "NaNs should be ignored here")]
    #[inline(always)]
    pub(super) fn extended_by(self, logits_for_max: LogitTile, logits_for_min: LogitTile) -> Self {
        Self {
            max_logit: logits_for_max.iter().fold(self.max_logit, |max, &logit| max.max(logit)),
            min_logit: logits_for_min.iter().fold(self.min_logit, |min, &logit| min.min(logit)),
        }
    }

    /// Returns the smallest interval that contains the intervals of all threads in the group.
    ///
    /// # Safety
    ///
    /// The conditions of [`GroupReductionSlot`] apply.
    #[inline(always)]
    pub(super) unsafe fn union_over_group(self, slot: GroupReductionSlot) -> Self {
        // The largest logit has the smallest descending key. Inverting the other key lets the same minimum
        // reduction find the smallest logit too.
        let [max_key, inverted_min_key] =
            slot.reduce_min_pair([to_descending_key(self.max_logit), !to_descending_key(self.min_logit)]);
        Self { max_logit: from_descending_key(max_key), min_logit: from_descending_key(!inverted_min_key) }
    }

    /// Returns the base-2 logarithm of the number of representable `f32` values in each part.
    #[inline(always)]
    const fn part_size_log2(self) -> u32 {
        let range = to_descending_key(self.min_logit).wrapping_sub(to_descending_key(self.max_logit));
        (u32::BITS - range.leading_zeros()).saturating_sub(Self::MAX_PARTS.ilog2())
    }

    /// Returns the index of the part that contains `logit`, which must be in the interval. Part 0 has the
    /// largest logits.
    #[inline(always)]
    pub(super) const fn part_index(self, logit: f32) -> u32 {
        (to_descending_key(logit) - to_descending_key(self.max_logit)) >> self.part_size_log2()
    }

    /// Returns the interval of the logits whose [`part_index`](Self::part_index) is `index`.
    #[inline(always)]
    pub(super) fn part(self, index: u32) -> Self {
        if index > self.part_index(self.min_logit) {
            return Self::EMPTY;
        }
        let first_key = to_descending_key(self.max_logit) + (index << self.part_size_log2());
        let last_key =
            first_key.saturating_add((1 << self.part_size_log2()) - 1).min(to_descending_key(self.min_logit));
        Self { max_logit: from_descending_key(first_key), min_logit: from_descending_key(last_key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_logit_is_in_exactly_the_part_that_part_index_returns() {
        let logits = [f32::INFINITY, 3.0, 1f32.next_up(), 1.0, 1e-45, 0.0, -0.0, -1e-45, -7.5, f32::MIN];
        for (max_logit, min_logit) in logits.iter().flat_map(|&max| logits.map(|min| (max, min))) {
            let interval = LogitInterval { max_logit, min_logit };
            for logit in
                logits.into_iter().filter(|&logit| interval.has_multiple_values() && interval.contains(logit))
            {
                let index = interval.part_index(logit);
                let containing_parts =
                    (0..2 * LogitInterval::MAX_PARTS).filter(|&i| interval.part(i).contains(logit));
                assert!(
                    index < LogitInterval::MAX_PARTS && containing_parts.eq([index]),
                    "{logit} from {max_logit} to {min_logit}"
                );
                // Each part must be smaller than the interval, or a search would never end.
                assert!(
                    !(interval.part(index).contains(max_logit) && interval.part(index).contains(min_logit))
                );
            }
        }
    }
}
