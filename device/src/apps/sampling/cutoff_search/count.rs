//! Step 1 of a [search](super): the histogram of the row.

use super::histogram::{CutoffHistogram, TAIL_BUCKET, lane_rejected_bucket, lane_tail_bucket};
use super::row::CutoffRow;
use super::state::CutoffState;
use super::totals::is_control_thread;
use crate::apps::sampling::exponents::FastExponent;
use crate::apps::sampling::row_logits::LogitExtremes;
use crate::apps::sampling::tile::item_mask_where;
use crate::apps::sampling::tile_cursor::TileBitmask;
use crate::apps::sampling::{THREADS, rematerialize_rule};
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::arch::{Scalar, block};
use crate::primitives::rematerialize;
use cluster_topk_abi::logits::{exp, is_above_neg_infinity};
use cluster_topk_abi::sampling::{CutoffLimit, SamplingRule};
use core::array::from_fn;

/// A bucket up to which more than `k` tokens count, by the best logit of each thread; or the [`TAIL_BUCKET`].
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
pub(super) unsafe fn top_k_bucket_bound<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    LogitExtremes { thread_best_logit, .. }: LogitExtremes,
    k: u32,
    fine: &mut CutoffHistogram,
    target: &mut CutoffState,
) -> u32 {
    if k >= THREADS {
        return TAIL_BUCKET;
    }
    fine.clear();
    block::sync();
    let counts = row.counts_for_top_k(thread_best_logit, row.weight_after_min_p(thread_best_logit));
    fine.add_tokens([row.buckets.clamped_bucket(thread_best_logit, lane_tail_bucket())], [counts.into()]);
    fine.merge_across_group(true);
    fine.sum_runs(THREADS);
    if is_control_thread() {
        target.begin_search(CutoffLimit::from_token_count(k));
    }
    fine.narrow_search(target).index
}

/// Makes the `coarse` histogram, at least up to the bucket `bound`, and returns this thread's tiles that it
/// has. Unless it `has_tokens`, it has only units.
///
/// # Safety
///
/// The whole group calls it together, with an empty histogram.
#[inline(always)]
pub(super) unsafe fn build_histogram<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    extremes: LogitExtremes,
    bound: u32,
    has_tokens: bool,
    coarse: &mut CutoffHistogram,
) -> TileBitmask {
    let mut tiles = TileBitmask::MAX;
    match FastExponent::for_rule(row.rule).filter(|_| bound == TAIL_BUCKET) {
        _ if extremes.row_range.max_logit == extremes.row_range.min_logit => {
            add_constant_row(row, has_tokens, coarse)
        }
        Some(exponents) => add_all_logits(row, exponents, has_tokens, coarse),
        None => tiles = add_logits_within_bound(row, bound, extremes.thread_best_logit, has_tokens, coarse),
    }
    coarse.merge_across_group(has_tokens);
    coarse.sum_runs(THREADS);
    tiles
}

/// Adds all of this thread's logits. Most of a search's time goes here, so a tile has no branch for each
/// logit.
#[inline(always)]
fn add_all_logits<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    exponents: FastExponent,
    has_tokens: bool,
    coarse: &mut CutoffHistogram,
) {
    let tail = lane_tail_bucket();
    row.logits.visit_all_tiles(|tile| {
        let exponents = tile.map(|logit| exponents.exponent(logit));
        let (weights, mut buckets) =
            (exponents.map(exp), tile.map(|logit| row.buckets.clamped_bucket(logit, tail)));
        if has_tokens {
            let admitted = |nth: usize| row.rule.apply_min_p(exponents[nth], weights[nth]);
            coarse.add_tokens(buckets, from_fn(|nth| row.counts_for_top_k(tile[nth], admitted(nth)).into()));
        }
        if row.rule.has_min_p() {
            // The compiler must not do this for all rows to save the branch.
            let (least, refused) = (rematerialize_rule(row.rule).min_exponent, lane_rejected_bucket());
            buckets = from_fn(|nth| if exponents[nth] < least { refused } else { buckets[nth] });
        }
        coarse.add_tile_weights(buckets, weights.map(SamplingRule::weight_to_fixed));
    });
}

/// Adds those up to the bucket `bound`, and returns the tiles that have any.
#[inline(always)]
fn add_logits_within_bound<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    bound: u32,
    own_best: f32,
    has_tokens: bool,
    coarse: &mut CutoffHistogram,
) -> TileBitmask {
    let is_within = |logit: f32| is_above_neg_infinity(logit) & (row.bucket(logit) <= bound);
    row.logits.visit_matching(
        if is_within(own_best) { TileBitmask::MAX } else { 0 },
        is_within,
        |logit, _| {
            let (rule, bucket) =
                (rematerialize_rule(row.rule), row.buckets.clamped_bucket(logit, lane_tail_bucket()));
            let exponent = rule.exponent(logit);
            let (weight, is_refused) = (exp(exponent), exponent < rule.min_exponent);
            coarse.add_tokens(
                [bucket],
                [(has_tokens & row.counts_for_top_k(logit, rule.apply_min_p(exponent, weight))).into()],
            );
            coarse.add_fixed_weight(
                if is_refused { lane_rejected_bucket() } else { bucket },
                SamplingRule::weight_to_fixed(weight),
            );
        },
    )
}

/// Adds a row whose possible logits are all equal. One by one they would wait for each other at one word.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn add_constant_row<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    has_tokens: bool,
    coarse: &mut CutoffHistogram,
) {
    let mut own = 0;
    row.logits.visit_all_tiles(|tile| {
        own += item_mask_where(tile, |logit| is_above_neg_infinity(logit).into()).count_ones()
    });
    let (bucket, count) = (row.bucket(row.rule.best_logit), warp::reduce_add(FULL_MASK, own));
    if rematerialize::thread_index().is_multiple_of(WARP_SIZE) {
        coarse.add_tokens([bucket], [if has_tokens { count } else { 0 }]);
        coarse.add_weights_of_one(bucket, count);
    }
}
