//! The filter that decides which keys of a long row become candidates, and the format of a candidate.

use super::super::buckets;
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::ReadOnlyShared;
use crate::select::serving::memory::SharedCellValue;

/// The number of buckets in the histograms of a long row's sample and candidates.
pub(super) const BUCKETS: u32 = 256;

pub(super) type LongRowBuckets = buckets::FastBuckets<BUCKETS>;

/// A normalised key that has passed the bound, with its index. As a `u64`, it has the key in the lower half
/// and the index in the upper half.
#[derive(Clone, Copy)]
pub(super) struct LongRowCandidate {
    pub(super) key: f32,
    pub(super) index: u32,
}

impl LongRowCandidate {
    #[inline(always)]
    pub(super) fn from_word(word: u64) -> Self {
        Self { key: f32::from_bits(word as u32), index: (word >> 32) as u32 }
    }

    #[inline(always)]
    pub(super) fn to_word(self) -> u64 {
        u64::from(self.index) << 32 | u64::from(self.key.to_bits())
    }
}

/// The bound that a key must pass to become a candidate, and the buckets in which candidates are counted.
#[derive(Clone, Copy)]
pub(super) struct LongRowFilter {
    /// The negation of the smallest key that passes. A key passes if `key + negated_bound` has a clear sign
    /// bit. This value is never −0, so both zeros pass a bound of zero.
    pub(super) negated_bound: f32,
    pub(super) buckets: LongRowBuckets,
    /// False if the sample has a NaN or gave no usable bound. The block then collects no candidates.
    pub(super) is_usable: bool,
    /// Whether [narrowing](super::narrow) has overwritten the keys of the stored candidates, so that the real
    /// keys must be reloaded from the row.
    pub(super) keys_were_replaced: bool,
}

impl LongRowFilter {
    /// Returns a filter that passes the keys from `bound` upwards, except that −∞ never passes. If the row
    /// needs keys of −∞, they are treated as a [plateau](super::plateau).
    #[inline(always)]
    pub(super) fn new(bound: f32, buckets: LongRowBuckets) -> Self {
        let bound = if bound > f32::MIN { bound } else { f32::MIN };
        // Unlike `-bound`, the subtraction never gives −0.
        Self { negated_bound: 0.0 - bound, buckets, is_usable: true, keys_were_replaced: false }
    }

    /// Returns whether the bound is the lowest finite `f32`, which is the loosest that [`new`](Self::new)
    /// allows.
    #[inline(always)]
    pub(super) fn rejects_only_neg_infinity(self) -> bool {
        self.negated_bound >= f32::MAX
    }
}

impl SharedCellValue for LongRowFilter {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let [scale, offset] = self.buckets.to_words();
        let state = u32::from(self.is_usable) | u32::from(self.keys_were_replaced) << 1;
        words.store16(0, Vec16([self.negated_bound.to_bits(), scale, offset, state]));
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([negated_bound_bits, scale, offset, state]) = words.load16(0);
        let buckets = LongRowBuckets::from_words([scale, offset]);
        Self {
            negated_bound: f32::from_bits(negated_bound_bits),
            buckets,
            // Only a usable filter is ever narrowed, so the state is 0, 1 or 3.
            is_usable: state != 0,
            keys_were_replaced: state > 1,
        }
    }
}
