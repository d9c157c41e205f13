//! The candidates of a long row, and which keys become ones.

use super::super::buckets;
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::ReadOnlyShared;
use crate::select::serving::memory::SharedCellValue;

pub(super) const BUCKETS: u32 = 256;

pub(super) type LongRowBuckets = buckets::FastBuckets<BUCKETS>;

/// A key within the bound.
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

/// Which keys are candidates, and their buckets.
#[derive(Clone, Copy)]
pub(super) struct LongRowFilter {
    /// The least key that passes, negated. It is never −0, so both zeros pass a bound of zero.
    pub(super) negated_bound: f32,
    pub(super) buckets: LongRowBuckets,
    /// False if there is an obstacle, and no key needs to be read.
    pub(super) is_usable: bool,
    /// Whether [narrowing](super::narrow) has replaced the keys of the candidates.
    pub(super) keys_were_replaced: bool,
}

impl LongRowFilter {
    /// No bound lets −∞ pass. Where it would, −∞ counts as a [plateau](super::plateau).
    #[inline(always)]
    pub(super) fn new(bound: f32, buckets: LongRowBuckets) -> Self {
        let bound = if bound > f32::MIN { bound } else { f32::MIN };
        Self { negated_bound: 0.0 - bound, buckets, is_usable: true, keys_were_replaced: false }
    }

    /// Whether all keys pass but −∞.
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
        let Vec16([minus_bound, scale, offset, state]) = words.load16(0);
        let buckets = LongRowBuckets::from_words([scale, offset]);
        Self {
            negated_bound: f32::from_bits(minus_bound),
            buckets,
            is_usable: state != 0,
            keys_were_replaced: state > 1,
        }
    }
}
