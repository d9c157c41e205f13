//! Buckets of equal width over keys of which the largest is the best.
//!
//! They only have to keep the order of the keys, since those of the splitter are ranked exactly. So their
//! range is an estimate, and a key's bucket takes two multiplications.

use crate::arch::float::{multiply_add, multiply_add_saturated, reciprocal};
use crate::arch::opaque;

/// 2^23. A sum with it is rounded to an integer, which stands in its lowest bits.
pub(super) const ROUNDING_BIAS: f32 = 8_388_608.0;

/// Bucket 0 is the best, and has all keys above the range. The last has those below, and NaNs.
#[derive(Clone, Copy)]
pub(super) struct FastBuckets<const COUNT: u32> {
    scale: f32,
    offset: f32,
}

impl<const COUNT: u32> FastBuckets<COUNT> {
    const LAST_BUCKET: f32 = (COUNT - 1) as f32;

    /// Those whose range ends with `top`, and in which `span` takes this `part` of it.
    #[inline(always)]
    pub(super) fn from_max_and_span(top: f32, span: f32, part: f32) -> Self {
        let scale = part * reciprocal(span);
        // Any scale keeps the order of the keys.
        let scale = if scale > 0.0 && scale < 1e38 { scale } else { 1.0 };
        Self { scale, offset: multiply_add(-top, scale, 1.0) }
    }

    /// Finer ones, of which one of these fills the middle three quarters.
    #[inline(always)]
    pub(super) fn zoom_into(self, bucket: u32) -> Self {
        let finer = 0.75 * Self::LAST_BUCKET;
        let middle = multiply_add(bucket as f32, -1.0 / Self::LAST_BUCKET, 1.0);
        let zoomed =
            Self { scale: self.scale * finer, offset: multiply_add(self.offset - middle, finer, 0.5) };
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

    /// The same buckets, of which the compiler keeps no earlier result.
    #[inline(always)]
    pub(super) fn rematerialize(self) -> Self {
        Self { scale: f32::from_bits(opaque(self.scale.to_bits())), ..self }
    }

    /// The bucket of a key, plus [`ROUNDING_BIAS`].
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

    /// About the least key of a bucket, and rather less. It is −∞ for the last one.
    #[inline(always)]
    pub(super) fn lower_edge(self, bucket: u32) -> f32 {
        let in_range = multiply_add(bucket as f32 + 0.52, -1.0 / Self::LAST_BUCKET, 1.0);
        let floor = (in_range - self.offset) * reciprocal(self.scale);
        if bucket < COUNT - 1 { floor } else { f32::NEG_INFINITY }
    }
}
