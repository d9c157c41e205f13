//! The buckets of a histogram of ordered keys.

use super::super::memory::SharedCellValue;
use super::fill::EMPTY_SLOT;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, opaque};
use crate::primitives::region::ReadOnlyShared;
use cluster_topk_abi::params::WordKeyOrder;
use core::hint::select_unpredictable;

/// The value of an item if the search goes by the preferences of the key `tied`.
#[inline(always)]
pub(super) fn tie_break_value(tied: u32, ordered: u32, preference: u32) -> u32 {
    let of_tie = preference.saturating_add(1);
    if ordered == tied {
        of_tie
    } else if ordered < tied {
        0
    } else {
        EMPTY_SLOT
    }
}

/// Buckets of equal width over the values `least..=least + span`. The `gap + 1` values up to `least +
/// gap_end` count as one.
///
/// Half of all floats lie between −1 and 1, and few keys do. So all but the highest powers of two share a
/// bucket with zero.
#[derive(Clone, Copy)]
pub(super) struct GeneralBuckets {
    min: u32,
    span: u32,
    gap_end: u32,
    gap_len: u32,
    shift: u32,
}

impl GeneralBuckets {
    /// A gap can leave most keys in one bucket, pass after pass, so only early passes over keys have one.
    #[inline(always)]
    pub(super) fn new(min: u32, greatest: u32, order: &WordKeyOrder, has_gap: bool, buckets: u32) -> Self {
        let zero = order.ordered_zero;
        let kept = if has_gap { order.top_octaves_span } else { u32::MAX };
        let span = greatest.wrapping_sub(min);
        let below = zero.wrapping_sub(min);
        let above = greatest.wrapping_sub(zero);
        let reach = if below <= span { below.max(above).saturating_sub(kept) } else { 0 };
        let gap_len = below.min(reach) + above.min(reach);
        let shift =
            buckets.leading_zeros().saturating_add(1).saturating_sub((span - gap_len).leading_zeros());
        Self { min, span, gap_end: below.wrapping_add(above.min(reach)), gap_len, shift }
    }

    /// The least and the greatest value of all buckets.
    #[inline(always)]
    pub(super) fn range(&self) -> (u32, u32) {
        (self.min, self.min.wrapping_add(self.span))
    }

    /// The bucket of a value within the range.
    #[inline(always)]
    pub(super) fn bucket_of(&self, value: u32) -> u32 {
        let offset = value.wrapping_sub(self.min);
        offset.min(offset.max(self.gap_end).wrapping_sub(self.gap_len)).wrapping_shr(self.shift)
    }

    /// The bucket of any value, or `otherwise` if it has none.
    #[inline(always)]
    pub(super) fn bucket_or(&self, value: u32, otherwise: u32) -> u32 {
        let is_within = value.wrapping_sub(self.min) <= self.span;
        opaque(select_unpredictable(is_within, self.bucket_of(value), otherwise))
    }

    /// The least and the greatest value of a bucket.
    #[inline(always)]
    pub(super) fn bucket_range(&self, bucket: u32) -> (u32, u32) {
        let last = self.span - self.gap_len;
        let first = bucket.wrapping_shl(self.shift).min(last);
        let last = (first | !u32::MAX.wrapping_shl(self.shift)).min(last);
        let opened = |offset: u32, is_behind| {
            self.min.wrapping_add(if is_behind { offset + self.gap_len } else { offset })
        };
        let gap_start = self.gap_end.wrapping_sub(self.gap_len);
        (opened(first, first > gap_start), opened(last, last >= gap_start))
    }
}

impl SharedCellValue for GeneralBuckets {
    const WORDS: u32 = 5;

    #[inline(always)]
    fn store(self, words: Shared<u32>) {
        words.store16(0, Vec16([self.min, self.span, self.gap_end, self.gap_len]));
        words.store(4, self.shift);
    }

    #[inline(always)]
    fn load(words: ReadOnlyShared<u32>) -> Self {
        let Vec16([min, span, gap_end, gap_len]) = words.load16(0);
        Self { min, span, gap_end, gap_len, shift: words.load(4) % 32 }
    }
}
