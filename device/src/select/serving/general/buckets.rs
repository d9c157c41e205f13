//! The buckets of a histogram of ordered keys.

use super::super::memory::Noted;
use super::fill::EMPTY;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, opaque};
use crate::primitives::region::ReadOnly;
use cluster_topk_abi::params::WordOrder;
use core::hint::select_unpredictable;

/// The value of an item if the search goes by the preferences of the key `tied`.
#[inline(always)]
pub(super) fn among_ties(tied: u32, ordered: u32, preference: u32) -> u32 {
    let of_tie = preference.saturating_add(1);
    if ordered == tied {
        of_tie
    } else if ordered < tied {
        0
    } else {
        EMPTY
    }
}

/// Buckets of equal width over the values `least..=least + span`. The `gap + 1` values up to `least +
/// gap_end` count as one.
///
/// Half of all floats lie between −1 and 1, and few keys do. So all but the highest powers of two share a
/// bucket with zero.
#[derive(Clone, Copy)]
pub(super) struct Buckets {
    least: u32,
    span: u32,
    gap_end: u32,
    gap: u32,
    shift: u32,
}

impl Buckets {
    /// A gap can leave most keys in one bucket, pass after pass, so only early passes over keys have one.
    #[inline(always)]
    pub(super) fn of(least: u32, greatest: u32, order: &WordOrder, has_gap: bool, buckets: u32) -> Self {
        let zero = order.zero;
        let kept = if has_gap { order.kept_around_zero } else { u32::MAX };
        let span = greatest.wrapping_sub(least);
        let below = zero.wrapping_sub(least);
        let above = greatest.wrapping_sub(zero);
        let reach = if below <= span { below.max(above).saturating_sub(kept) } else { 0 };
        let gap = below.min(reach) + above.min(reach);
        let shift = buckets.leading_zeros().saturating_add(1).saturating_sub((span - gap).leading_zeros());
        Self { least, span, gap_end: below.wrapping_add(above.min(reach)), gap, shift }
    }

    /// The least and the greatest value of all buckets.
    #[inline(always)]
    pub(super) fn range(&self) -> (u32, u32) {
        (self.least, self.least.wrapping_add(self.span))
    }

    /// The bucket of a value within the range.
    #[inline(always)]
    pub(super) fn bucket(&self, value: u32) -> u32 {
        let offset = value.wrapping_sub(self.least);
        offset.min(offset.max(self.gap_end).wrapping_sub(self.gap)).wrapping_shr(self.shift)
    }

    /// The bucket of any value, or `otherwise` if it has none.
    #[inline(always)]
    pub(super) fn bucket_or(&self, value: u32, otherwise: u32) -> u32 {
        let is_within = value.wrapping_sub(self.least) <= self.span;
        opaque(select_unpredictable(is_within, self.bucket(value), otherwise))
    }

    /// The least and the greatest value of a bucket.
    #[inline(always)]
    pub(super) fn values(&self, bucket: u32) -> (u32, u32) {
        let last = self.span - self.gap;
        let first = bucket.wrapping_shl(self.shift).min(last);
        let last = (first | !u32::MAX.wrapping_shl(self.shift)).min(last);
        let opened = |offset: u32, is_behind| {
            self.least.wrapping_add(if is_behind { offset + self.gap } else { offset })
        };
        let gap_start = self.gap_end.wrapping_sub(self.gap);
        (opened(first, first > gap_start), opened(last, last >= gap_start))
    }
}

impl Noted for Buckets {
    const WORDS: u32 = 5;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16([self.least, self.span, self.gap_end, self.gap]));
        words.store(4, self.shift);
    }

    #[inline(always)]
    fn load(words: ReadOnly<u32>) -> Self {
        let Vec16([least, span, gap_end, gap]) = words.load16(0);
        Self { least, span, gap_end, gap, shift: words.load(4) % 32 }
    }
}
