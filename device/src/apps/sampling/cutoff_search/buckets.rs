//! Maps logits to the buckets of a row's coarse histogram. The buckets before the [`TAIL_BUCKET`] are equally
//! wide intervals of logits, and bucket 0 contains the best logit. Their width affects only the speed of a
//! search, never its result.

use super::histogram::TAIL_BUCKET;
use super::key_range::SortKeyRange;
use crate::apps::sampling::interval::LogitInterval;
use crate::arch::float::multiply_add;
use crate::arch::opaque;

/// Adding this bias to a small non-negative float rounds it to the nearest integer, and leaves that integer
/// in the low bits. The reason is that consecutive floats from 2^23 to 2^24 differ by exactly 1.
const ROUNDING_BIAS: f32 = (1 << 23) as f32;

/// The linear mapping from a row's logits to the buckets of its coarse histogram.
#[derive(Clone, Copy)]
pub(super) struct CutoffBuckets {
    best_logit: f32,
    /// The reciprocal of a bucket's width.
    buckets_per_logit: f32,
}

impl CutoffBuckets {
    /// Chooses the bucket width for a row whose logits are in `row_range`.
    ///
    /// By default the buckets extend 22 temperatures below the best logit, which is a weight of e^−22,
    /// because the top-p cutoff is rarely lower. A top-k cutoff often is lower, if the model is confident of
    /// one token. So if the search begins with top-k, the buckets extend at least down to the best logit
    /// minus 64. They never extend below `row_range`, because the logits of a nearly flat row would otherwise
    /// share only a few buckets.
    #[inline(always)]
    pub(super) fn new(row_range: LogitInterval, temperature: f32, begins_with_top_k: bool) -> Self {
        let (extent, row_extent) = (22.0 * temperature, row_range.max_logit - row_range.min_logit);
        let extent = if begins_with_top_k && extent < 64.0 { 64.0 } else { extent };
        let extent = if row_extent > 0.0 && row_extent < extent { row_extent } else { extent };
        Self { best_logit: row_range.max_logit, buckets_per_logit: (TAIL_BUCKET - 1) as f32 / extent }
    }

    /// Returns the index of a logit's bucket plus [`ROUNDING_BIAS`], without clamping.
    #[inline(always)]
    fn biased_bucket(self, logit: f32) -> f32 {
        multiply_add(self.best_logit - logit, self.buckets_per_logit, ROUNDING_BIAS)
    }

    /// Returns the index of a logit's bucket, clamped to `max_bucket`. NaN maps to `max_bucket`. In a
    /// degenerate row, such as one whose best logit is +∞, every logit maps to `max_bucket`.
    #[inline(always)]
    pub(super) fn clamped_bucket(self, logit: f32, max_bucket: u32) -> u32 {
        self.biased_bucket(logit).to_bits().wrapping_sub(ROUNDING_BIAS.to_bits()).min(max_bucket)
    }

    /// Returns the approximate range of the sort keys in a bucket.
    #[inline(always)]
    pub(super) fn approximate_key_range(self, bucket: u32) -> SortKeyRange {
        // `opaque` keeps the compiler from dividing early, and holding the result in a register.
        let width = 1.0 / f32::from_bits(opaque(self.buckets_per_logit.to_bits()));
        // Bucket indices are rounded to the nearest integer, so a bucket starts half a width early.
        let max_logit = self.best_logit - (bucket as f32 - 0.5) * width;
        SortKeyRange::from_logits(max_logit, max_logit - width)
    }

    /// Returns a lower bound on the logits in `bucket`, which must come before the [`TAIL_BUCKET`]. The bound
    /// has half a bucket of slack for rounding errors.
    #[inline(always)]
    pub(super) fn logit_lower_bound(self, bucket: u32) -> f32 {
        self.best_logit - (bucket + 1) as f32 / self.buckets_per_logit
    }

    /// Returns the index of a logit's bucket minus `bucket`, as a float. `bucket` must come before the
    /// [`TAIL_BUCKET`].
    #[inline(always)]
    pub(super) fn bucket_distance(self, logit: f32, bucket: u32) -> f32 {
        self.biased_bucket(logit) - f32::from_bits(ROUNDING_BIAS.to_bits() + bucket)
    }
}
