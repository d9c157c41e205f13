//! The buckets of a row's histogram: intervals of logits of one length, from the best logit down. They decide
//! how long a search takes, and not what it finds.

use super::histogram::TAIL;
use super::span::Span;
use crate::apps::draw::interval::Interval;
use crate::arch::float::multiply_add;
use crate::arch::opaque;

/// A sum with it has an integer in its low bits.
const ROUNDS: f32 = (1 << 23) as f32;

#[derive(Clone, Copy)]
pub(super) struct Buckets {
    best: f32,
    /// The buckets between two logits that differ by 1.
    per_logit: f32,
}

impl Buckets {
    /// They reach down to weights of e^−22, since top-p seldom ends among lighter tokens. A top-k on its own
    /// often ends among them if the model is sure of one token, so then they reach at least 64 below the best
    /// logit. But they reach no further than the row's `logits`, or those of a flat row would share a few.
    #[inline(always)]
    pub(super) fn of(logits: Interval, temperature: f32, begins_with_top_k: bool) -> Self {
        let (reach, range) = (22.0 * temperature, logits.largest - logits.least);
        let reach = if begins_with_top_k && reach < 64.0 { 64.0 } else { reach };
        let reach = if range > 0.0 && range < reach { range } else { reach };
        Self { best: logits.largest, per_logit: (TAIL - 1) as f32 / reach }
    }

    /// The bucket plus [`ROUNDS`].
    #[inline(always)]
    fn raised(self, logit: f32) -> f32 {
        multiply_add(self.best - logit, self.per_logit, ROUNDS)
    }

    /// The bucket, or `last` if that is less. NaNs give `last`; if the best logit does, so do all others.
    #[inline(always)]
    pub(super) fn up_to(self, logit: f32, last: u32) -> u32 {
        self.raised(logit).to_bits().wrapping_sub(ROUNDS.to_bits()).min(last)
    }

    /// About the places of a bucket.
    #[inline(always)]
    pub(super) fn span(self, bucket: u32) -> Span {
        let length = 1.0 / f32::from_bits(opaque(self.per_logit.to_bits()));
        let largest = self.best - (bucket as f32 - 0.5) * length;
        Span::of_logits(largest, largest - length)
    }

    /// No logit of a bucket that comes before the [`TAIL`] is lower. Half a bucket is room for rounding.
    #[inline(always)]
    pub(super) fn below(self, bucket: u32) -> f32 {
        self.best - (bucket + 1) as f32 / self.per_logit
    }

    /// By how many buckets a logit lies behind one that comes before the [`TAIL`].
    #[inline(always)]
    pub(super) fn behind(self, logit: f32, bucket: u32) -> f32 {
        self.raised(logit) - f32::from_bits(ROUNDS.to_bits() + bucket)
    }
}
