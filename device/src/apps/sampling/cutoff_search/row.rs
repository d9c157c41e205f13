//! What all steps of a [search](super) know about a row.

use super::buckets::CutoffBuckets;
use super::histogram::{CutoffHistogram, TAIL_BUCKET};
use crate::apps::sampling::rematerialize_rule;
use crate::apps::sampling::row_logits::{LogitExtremes, RowLogits};
use crate::apps::sampling::steps::RowFilters;
use crate::apps::sampling::tile_cursor::TileBitmask;
use crate::arch::Scalar;
use cluster_topk_abi::logits::is_above_neg_infinity;
use cluster_topk_abi::sampling::SamplingRule;

/// The tokens that top-k counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum CountedTokens {
    AboveNegInfinity,
    /// Those that can be drawn.
    NonzeroWeight,
}

pub(super) struct CutoffRow<'l, 'p, K> {
    pub(super) logits: &'l RowLogits<'p, K>,
    pub(super) rule: SamplingRule,
    pub(super) buckets: CutoffBuckets,
    pub(super) counted_tokens: CountedTokens,
    /// This thread's tiles that may have a token which a selection can still find.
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

    #[inline(always)]
    pub(super) fn bucket(&self, logit: f32) -> u32 {
        self.buckets.clamped_bucket(logit, TAIL_BUCKET)
    }

    /// The weight of a logit if min-p admits it, and else 0.
    #[inline(always)]
    pub(super) fn weight_after_min_p(&self, logit: f32) -> f32 {
        rematerialize_rule(self.rule).weight_after_min_p(logit)
    }

    /// Whether top-k counts a token with this [admitted weight](Self::weight_after_min_p).
    #[inline(always)]
    pub(super) fn counts_for_top_k(&self, logit: f32, weight: f32) -> bool {
        if self.counted_tokens == CountedTokens::AboveNegInfinity {
            is_above_neg_infinity(logit)
        } else {
            weight >= SamplingRule::MIN_NONZERO_WEIGHT
        }
    }

    /// Adds a token to a bucket of the `fine` histogram, if it counts.
    #[inline(always)]
    pub(super) fn add_to_histogram(&self, fine: &mut CutoffHistogram, bucket: u32, logit: f32) {
        let weight = self.weight_after_min_p(logit);
        if self.counts_for_top_k(logit, weight) {
            fine.add_tokens([bucket], [1]);
            fine.add_fixed_weight(bucket, SamplingRule::weight_to_fixed(weight));
        }
    }
}
