//! The information about a row that all steps of the [cutoff search](super) share.

use super::buckets::CutoffBuckets;
use super::histogram::{CutoffHistogram, TAIL_BUCKET};
use crate::apps::sampling::rematerialize_rule;
use crate::apps::sampling::row_logits::{LogitExtremes, RowLogits};
use crate::apps::sampling::steps::RowFilters;
use crate::apps::sampling::tile_cursor::TileBitmask;
use crate::arch::Scalar;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::SamplingRule;

/// Defines the tokens that top-k chooses from. Only these tokens are counted in a histogram.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum CountedTokens {
    /// Every token whose logit is above −∞. The filter kernel uses this.
    AboveNegInfinity,
    /// Only the tokens that pass min-p and have a nonzero fixed-point weight, since no others can be sampled.
    /// The sampling kernel uses this.
    NonzeroWeight,
}

/// A row that is being searched: its logits, its sampling rule and its histogram buckets.
pub(super) struct CutoffRow<'l, 'p, K> {
    pub(super) logits: &'l RowLogits<'p, K>,
    pub(super) rule: SamplingRule,
    pub(super) buckets: CutoffBuckets,
    pub(super) counted_tokens: CountedTokens,
    /// This thread's tiles that later passes must still read. They include every tile that may contain the
    /// cutoff token of a later search, or a better token.
    pub(super) remaining_tiles: TileBitmask,
}

impl<'l, 'p, K: Scalar> CutoffRow<'l, 'p, K> {
    #[inline(always)]
    pub(super) fn new(
        logits: &'l RowLogits<'p, K>,
        filters: RowFilters,
        extremes: LogitExtremes,
        counted_tokens: CountedTokens,
    ) -> Self {
        let (rule, begins_with_top_k) = (filters.rule, filters.begins_with_top_k(logits.length()));
        let buckets = CutoffBuckets::new(extremes.row_range, rule.temperature, begins_with_top_k);
        Self { logits, rule, buckets, counted_tokens, remaining_tiles: TileBitmask::MAX }
    }

    /// Returns a logit's bucket in the coarse histogram. The whole tail counts as the [`TAIL_BUCKET`].
    #[inline(always)]
    pub(super) fn bucket(&self, logit: f32) -> u32 {
        self.buckets.clamped_bucket(logit, TAIL_BUCKET)
    }

    /// Returns a token's weight, or 0 if min-p removes the token.
    #[inline(always)]
    pub(super) fn weight_after_min_p(&self, logit: f32) -> f32 {
        rematerialize_rule(self.rule).weight_after_min_p(logit)
    }

    /// Returns whether a token is one of those that [top-k chooses from](CountedTokens). `weight` is its
    /// [weight after min-p](Self::weight_after_min_p).
    #[inline(always)]
    pub(super) fn counts_for_top_k(&self, logit: f32, weight: f32) -> bool {
        if self.counted_tokens == CountedTokens::AboveNegInfinity {
            is_above_neg_infinity(logit)
        } else {
            weight >= SamplingRule::MIN_NONZERO_WEIGHT
        }
    }

    /// Adds a token's count and weight to a bucket of the `fine` histogram, if it is one of the tokens that
    /// top-k chooses from.
    #[inline(always)]
    pub(super) fn add_to_histogram(&self, fine: &mut CutoffHistogram, bucket: u32, logit: f32) {
        let weight = self.weight_after_min_p(logit);
        if self.counts_for_top_k(logit, weight) {
            fine.add_tokens([bucket], [1]);
            fine.add_fixed_weight(bucket, SamplingRule::weight_to_fixed(weight));
        }
    }
}
