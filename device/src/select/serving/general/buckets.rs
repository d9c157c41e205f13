//! Maps ordered keys to the buckets of the general path's histograms.

use super::super::memory::SharedCellValue;
use super::fill::EMPTY_SLOT;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, opaque};
use crate::primitives::region::ReadOnlyShared;
use cluster_topk_abi::params::WordKeyOrder;
use core::hint::select_unpredictable;

/// Returns the value that replaces an item's key once a search has narrowed its range to the single key
/// `tied_key`, and must choose among the items with that key. The search can then treat these values like
/// ordered keys.
///
/// A better key maps to 0, a tied key to its preference plus one, and a worse key to [`EMPTY_SLOT`].
#[inline(always)]
pub(super) fn tie_break_value(tied_key: u32, ordered: u32, preference: u32) -> u32 {
    let tie_value = preference.saturating_add(1);
    if ordered == tied_key {
        tie_value
    } else if ordered < tied_key {
        0
    } else {
        EMPTY_SLOT
    }
}

/// Buckets of equal width over the values `min..=min + span`, with an optional *gap* around zero whose values
/// all count as a single value.
///
/// Ordered keys are evenly spaced in the bits of a float, so most of a range that includes zero consists of
/// tiny magnitudes, which few keys have. The gap keeps these from taking most of the buckets. It covers all
/// magnitudes except the range's largest eight powers of two. For keys from −256 to 256, for example, all
/// keys between −1 and 1 share the bucket of zero.
#[derive(Clone, Copy)]
pub(super) struct GeneralBuckets {
    min: u32,
    span: u32,
    /// The gap is the `gap_len + 1` values that end at `min + gap_end`.
    gap_end: u32,
    gap_len: u32,
    /// A bucket is `1 << shift` values wide.
    shift: u32,
}

impl GeneralBuckets {
    /// Divides `min..=max` into at most `bucket_count` buckets, where `bucket_count` is a power of two.
    ///
    /// A pass with a gap cannot separate the keys that are inside the gap. Callers therefore set `has_gap`
    /// only for the first two passes, and never for tie-break values.
    #[inline(always)]
    pub(super) fn new(min: u32, max: u32, order: &WordKeyOrder, has_gap: bool, bucket_count: u32) -> Self {
        let zero = order.ordered_zero;
        // `top_octaves_span` is the number of ordered keys in eight powers of two.
        let uncollapsed_span = if has_gap { order.top_octaves_span } else { u32::MAX };
        let span = max.wrapping_sub(min);
        let below_zero = zero.wrapping_sub(min);
        let above_zero = max.wrapping_sub(zero);
        // `below_zero <= span` means that the range includes zero.
        let gap_radius =
            if below_zero <= span { below_zero.max(above_zero).saturating_sub(uncollapsed_span) } else { 0 };
        let gap_len = below_zero.min(gap_radius) + above_zero.min(gap_radius);
        // Use the smallest shift with which the values outside the gap fit in the buckets. That is the number
        // of bits in `span - gap_len`, minus the logarithm of `bucket_count`.
        let shift =
            bucket_count.leading_zeros().saturating_add(1).saturating_sub((span - gap_len).leading_zeros());
        Self { min, span, gap_end: below_zero.wrapping_add(above_zero.min(gap_radius)), gap_len, shift }
    }

    /// Returns the smallest and the largest value that the buckets cover.
    #[inline(always)]
    pub(super) fn range(&self) -> (u32, u32) {
        (self.min, self.min.wrapping_add(self.span))
    }

    /// Returns the bucket of `value`, which must be within the [range](Self::range).
    #[inline(always)]
    pub(super) fn bucket_of(&self, value: u32) -> u32 {
        let offset = value.wrapping_sub(self.min);
        // Offsets before the gap stay, offsets in it become its start, and offsets after it move down by
        // `gap_len`.
        offset.min(offset.max(self.gap_end).wrapping_sub(self.gap_len)).wrapping_shr(self.shift)
    }

    /// Returns the bucket of `value`, or `otherwise` if the value is outside the [range](Self::range).
    #[inline(always)]
    pub(super) fn bucket_or(&self, value: u32, otherwise: u32) -> u32 {
        let is_within = value.wrapping_sub(self.min) <= self.span;
        // Choose the result with a select instruction instead of a branch.
        opaque(select_unpredictable(is_within, self.bucket_of(value), otherwise))
    }

    /// Returns the smallest and the largest value of `bucket`.
    #[inline(always)]
    pub(super) fn bucket_range(&self, bucket: u32) -> (u32, u32) {
        // `first` and `last` are offsets in the range with the gap removed.
        let last = self.span - self.gap_len;
        let first = bucket.wrapping_shl(self.shift).min(last);
        let last = (first | !u32::MAX.wrapping_shl(self.shift)).min(last);
        let value_at = |offset: u32, is_after_gap| {
            self.min.wrapping_add(if is_after_gap { offset + self.gap_len } else { offset })
        };
        let gap_start = self.gap_end.wrapping_sub(self.gap_len);
        (value_at(first, first > gap_start), value_at(last, last >= gap_start))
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
        // The stored shift is already below 32. The `% 32` tells the compiler so.
        Self { min, span, gap_end, gap_len, shift: words.load(4) % 32 }
    }
}
