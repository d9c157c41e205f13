//! What all steps of a [search](super) know about a row.

use super::buckets::Buckets;
use super::histogram::{Histogram, TAIL};
use crate::apps::draw::anew;
use crate::apps::draw::steps::Filters;
use crate::apps::draw::vocabulary::{Extremes, Logits};
use crate::apps::draw::walk::Tiles;
use crate::arch::Scalar;
use cluster_topk_abi::logits::is_possible;
use cluster_topk_abi::sampling::DrawRule;

/// The tokens that top-k counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Counted {
    Possible,
    /// Those that can be drawn.
    WithUnits,
}

pub(super) struct Row<'l, 'p, K> {
    pub(super) logits: &'l Logits<'p, K>,
    pub(super) rule: DrawRule,
    pub(super) buckets: Buckets,
    pub(super) counted: Counted,
    /// This thread's tiles that may have a token which a selection can still find.
    pub(super) tiles: Tiles,
}

impl<'l, 'p, K: Scalar> Row<'l, 'p, K> {
    #[inline(always)]
    pub(super) fn new(
        logits: &'l Logits<'p, K>,
        filters: Filters,
        extremes: Extremes,
        counted: Counted,
    ) -> Self {
        let (rule, begins_with_top_k) = (filters.rule, filters.begins_with_top_k(logits.length()));
        let buckets = Buckets::of(extremes.of_row, rule.temperature, begins_with_top_k);
        Self { logits, rule, buckets, counted, tiles: Tiles::MAX }
    }

    #[inline(always)]
    pub(super) fn bucket(&self, logit: f32) -> u32 {
        self.buckets.up_to(logit, TAIL)
    }

    /// The weight of a logit if min-p admits it, and else 0.
    #[inline(always)]
    pub(super) fn admitted_weight(&self, logit: f32) -> f32 {
        anew(self.rule).admitted_weight(logit)
    }

    /// Whether top-k counts a token with this [admitted weight](Self::admitted_weight).
    #[inline(always)]
    pub(super) fn counts(&self, logit: f32, weight: f32) -> bool {
        if self.counted == Counted::Possible { is_possible(logit) } else { weight >= DrawRule::LIGHTEST }
    }

    /// Adds a token to a bucket of the `fine` histogram, if it counts.
    #[inline(always)]
    pub(super) fn add(&self, fine: &mut Histogram, bucket: u32, logit: f32) {
        let weight = self.admitted_weight(logit);
        if self.counts(logit, weight) {
            fine.add_tokens([bucket], [1]);
            fine.add_units(bucket, DrawRule::units_of(weight));
        }
    }
}
