//! The candidates of a long row, and which keys become ones.

use super::super::buckets;
use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::primitives::region::ReadOnly;
use crate::select::serving::memory::Noted;

pub(super) const BUCKETS: u32 = 256;

pub(super) type Buckets = buckets::Buckets<BUCKETS>;

/// A key within the bound.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) key: f32,
    pub(super) index: u32,
}

impl Candidate {
    #[inline(always)]
    pub(super) fn of_word(word: u64) -> Self {
        Self { key: f32::from_bits(word as u32), index: (word >> 32) as u32 }
    }

    #[inline(always)]
    pub(super) fn word(self) -> u64 {
        u64::from(self.index) << 32 | u64::from(self.key.to_bits())
    }
}

/// Which keys are candidates, and their buckets.
#[derive(Clone, Copy)]
pub(super) struct Filter {
    /// The least key that passes, negated. It is never −0, so both zeros pass a bound of zero.
    pub(super) minus_bound: f32,
    pub(super) buckets: Buckets,
    /// False if there is an obstacle, and no key needs to be read.
    pub(super) is_open: bool,
    /// Whether [narrowing](super::narrow) has replaced the keys of the candidates.
    pub(super) has_lost_keys: bool,
}

impl Filter {
    /// No bound lets −∞ pass. Where it would, −∞ counts as a [plateau](super::plateau).
    #[inline(always)]
    pub(super) fn new(bound: f32, buckets: Buckets) -> Self {
        let bound = if bound > f32::MIN { bound } else { f32::MIN };
        Self { minus_bound: 0.0 - bound, buckets, is_open: true, has_lost_keys: false }
    }

    /// Whether all keys pass but −∞.
    #[inline(always)]
    pub(super) fn admits_all_others(self) -> bool {
        self.minus_bound >= f32::MAX
    }
}

impl Noted for Filter {
    const WORDS: u32 = 4;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        let [scale, offset] = self.buckets.words();
        let state = u32::from(self.is_open) | u32::from(self.has_lost_keys) << 1;
        words.store16(0, Vec16([self.minus_bound.to_bits(), scale, offset, state]));
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let Vec16([minus_bound, scale, offset, state]) = words.load16(0);
        let buckets = Buckets::of_words([scale, offset]);
        Self {
            minus_bound: f32::from_bits(minus_bound),
            buckets,
            is_open: state != 0,
            has_lost_keys: state > 1,
        }
    }
}
