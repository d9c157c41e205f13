//! The buckets of a row's histogram: intervals of logits of one length, from the best logit down. They decide
//! how long a search takes, and not what it finds.

use super::histogram::TAIL_BUCKET;
use super::key_range::SortKeyRange;
use crate::apps::sampling::interval::LogitInterval;
use crate::arch::float::multiply_add;
use crate::arch::opaque;

/// A sum with it has an integer in its low bits.
const ROUNDING_BIAS: f32 = (1 << 23) as f32;

#[derive(Clone, Copy)]
pub(super) struct CutoffBuckets {
    best_logit: f32,
    /// The buckets between two logits that differ by 1.
    buckets_per_logit: f32,
}

impl CutoffBuckets {
    /// They reach down to weights of e^−22, since top-p seldom ends among lighter tokens. A top-k on its own
    /// often ends among them if the model is sure of one token, so then they reach at least 64 below the best
    /// logit. But they reach no further than the row's `logits`, or those of a flat row would share a few.
    #[inline(always)]
    pub(super) fn new(logits: LogitInterval, temperature: f32, begins_with_top_k: bool) -> Self {
        let (reach, range) = (22.0 * temperature, logits.max_logit - logits.min_logit);
        let reach = if begins_with_top_k && reach < 64.0 { 64.0 } else { reach };
        let reach = if range > 0.0 && range < reach { range } else { reach };
        Self { best_logit: logits.max_logit, buckets_per_logit: (TAIL_BUCKET - 1) as f32 / reach }
    }

    /// The bucket plus [`ROUNDING_BIAS`].
    #[inline(always)]
    fn biased_bucket(self, logit: f32) -> f32 {
        multiply_add(self.best_logit - logit, self.buckets_per_logit, ROUNDING_BIAS)
    }

    /// The bucket, or `last` if that is less. NaNs give `last`; if the best logit does, so do all others.
    #[inline(always)]
    pub(super) fn clamped_bucket(self, logit: f32, last: u32) -> u32 {
        self.biased_bucket(logit).to_bits().wrapping_sub(ROUNDING_BIAS.to_bits()).min(last)
    }

    /// About the places of a bucket.
    #[inline(always)]
    pub(super) fn approximate_key_range(self, bucket: u32) -> SortKeyRange {
        let length = 1.0 / f32::from_bits(opaque(self.buckets_per_logit.to_bits()));
        let largest = self.best_logit - (bucket as f32 - 0.5) * length;
        SortKeyRange::from_logits(largest, largest - length)
    }

    /// No logit of a bucket that comes before the [`TAIL_BUCKET`] is lower. Half a bucket is room for rounding.
    #[inline(always)]
    pub(super) fn logit_lower_bound(self, bucket: u32) -> f32 {
        self.best_logit - (bucket + 1) as f32 / self.buckets_per_logit
    }

    /// By how many buckets a logit lies behind one that comes before the [`TAIL_BUCKET`].
    #[inline(always)]
    pub(super) fn bucket_distance(self, logit: f32, bucket: u32) -> f32 {
        self.biased_bucket(logit) - f32::from_bits(ROUNDING_BIAS.to_bits() + bucket)
    }
}
