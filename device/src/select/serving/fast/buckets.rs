//! Histogram buckets of equal width for [normalised keys](super).
//!
//! The mapping from keys to buckets only has to be monotonic, because the keys in the splitter (the k-th
//! key's bucket) are ranked exactly afterwards. An estimate of the keys' range is therefore enough, and
//! computing a key's bucket takes only two fused multiply-adds.

use crate::arch::float::{multiply_add, multiply_add_saturated, reciprocal};
use crate::arch::opaque;

/// 2^23. Adding it to a small non-negative `f32` rounds that number to an integer, and leaves the integer in
/// the low bits of the sum.
pub(super) const ROUNDING_BIAS: f32 = 8_388_608.0;

/// Maps normalised keys to `COUNT` buckets. `key * scale + offset` is 1 at the top of the range and 0 at the
/// bottom.
///
/// Bucket 0 holds the best keys, including all keys above the range. The last bucket holds the worst keys,
/// including all keys below the range, and NaNs.
#[derive(Clone, Copy)]
pub(super) struct FastBuckets<const COUNT: u32> {
    scale: f32,
    offset: f32,
}

impl<const COUNT: u32> FastBuckets<COUNT> {
    const LAST_BUCKET: f32 = (COUNT - 1) as f32;

    /// Returns buckets whose range has `max` at its top. The keys from `max - span` to `max` cover the upper
    /// `fraction` of the range.
    #[inline(always)]
    pub(super) fn from_max_and_span(max: f32, span: f32, fraction: f32) -> Self {
        let scale = fraction * reciprocal(span);
        // If `span` is zero, tiny, negative or not finite, use a scale of 1. A scale of 1e38 or more is
        // rejected, because it is close to overflowing an `f32`. Any positive scale keeps the keys in order.
        let scale = if scale > 0.0 && scale < 1e38 { scale } else { 1.0 };
        Self { scale, offset: multiply_add(-max, scale, 1.0) }
    }

    /// Returns finer buckets, in which the current `bucket` covers the middle three quarters of the range.
    /// Returns the buckets unchanged if the new scale would be too large.
    #[inline(always)]
    pub(super) fn zoom_into(self, bucket: u32) -> Self {
        let zoom_factor = 0.75 * Self::LAST_BUCKET;
        // The middle of `bucket`, on the scale where 0 is the bottom of the range and 1 is the top.
        let middle = multiply_add(bucket as f32, -1.0 / Self::LAST_BUCKET, 1.0);
        let zoomed = Self {
            scale: self.scale * zoom_factor,
            offset: multiply_add(self.offset - middle, zoom_factor, 0.5),
        };
        if zoomed.scale < 1e38 { zoomed } else { self }
    }

    #[inline(always)]
    pub(super) fn from_words([scale, offset]: [u32; 2]) -> Self {
        Self { scale: f32::from_bits(scale), offset: f32::from_bits(offset) }
    }

    #[inline(always)]
    pub(super) fn to_words(self) -> [u32; 2] {
        [self.scale.to_bits(), self.offset.to_bits()]
    }

    /// Returns the same buckets, but hides that from the compiler. It then computes each key's bucket again,
    /// instead of keeping earlier results in registers.
    #[inline(always)]
    pub(super) fn rematerialize(self) -> Self {
        Self { scale: f32::from_bits(opaque(self.scale.to_bits())), ..self }
    }

    /// Returns the sum of [`ROUNDING_BIAS`] and the number of the bucket that contains `key`.
    ///
    /// The inner multiply-add maps the key to `x`, clamped to the range from 0 to 1. The outer one computes
    /// `(1 - x) * LAST_BUCKET`, and adding the bias rounds that to an integer.
    #[inline(always)]
    pub(super) fn biased_bucket_of(self, key: f32) -> f32 {
        multiply_add(
            multiply_add_saturated(key, self.scale, self.offset),
            -Self::LAST_BUCKET,
            ROUNDING_BIAS + Self::LAST_BUCKET,
        )
    }

    #[inline(always)]
    pub(super) fn bucket_of(self, key: f32) -> u32 {
        self.biased_bucket_of(key).to_bits().wrapping_sub(ROUNDING_BIAS.to_bits())
    }

    /// Returns the approximate smallest key of `bucket`, erring on the low side, or −∞ for the last bucket.
    #[inline(always)]
    pub(super) fn lower_edge(self, bucket: u32) -> f32 {
        // Rounding puts the edge at `bucket + 0.5`. The extra 0.02 is a margin for rounding errors.
        let range_fraction = multiply_add(bucket as f32 + 0.52, -1.0 / Self::LAST_BUCKET, 1.0);
        let edge = (range_fraction - self.offset) * reciprocal(self.scale);
        if bucket < COUNT - 1 { edge } else { f32::NEG_INFINITY }
    }
}
