//! Step 1 of the [cutoff search](super): builds the histogram of the row.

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

/// Returns a bucket that bounds the top-k cutoff: that bucket and the earlier ones contain more than `k` of
/// the tokens that [top-k chooses from](super::CountedTokens). The function counts only each thread's best
/// logit, in the scratch histogram `fine`. It also overwrites `state`. It returns the [`TAIL_BUCKET`] if
/// those logits give no bound, and does not look for one if `k` is at least [`THREADS`].
///
/// # Safety
///
/// The whole group must call this together.
#[inline(always)]
pub(super) unsafe fn top_k_bucket_bound<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    LogitExtremes { thread_best_logit, .. }: LogitExtremes,
    k: u32,
    fine: &mut CutoffHistogram,
    state: &mut CutoffState,
) -> u32 {
    if k >= THREADS {
        return TAIL_BUCKET;
    }
    fine.clear();
    block::sync();
    let is_counted = row.counts_for_top_k(thread_best_logit, row.weight_after_min_p(thread_best_logit));
    fine.add_tokens([row.buckets.clamped_bucket(thread_best_logit, lane_tail_bucket())], [is_counted.into()]);
    // Merge the counts as well as the weights, and sum all `THREADS` buckets.
    fine.merge_across_group(true);
    fine.sum_runs(THREADS);
    if is_control_thread() {
        state.begin_search(CutoffLimit::from_token_count(k));
    }
    fine.narrow_search(state).index
}

/// Builds the `coarse` histogram of the row, which is complete at least up to `last_bucket`. If `has_counts`
/// is false, it sums only weights. Returns this thread's tiles that may have contributed to the histogram.
///
/// # Safety
///
/// The whole group must call this together, and `coarse` must be empty.
#[inline(always)]
pub(super) unsafe fn build_histogram<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    extremes: LogitExtremes,
    last_bucket: u32,
    has_counts: bool,
    coarse: &mut CutoffHistogram,
) -> TileBitmask {
    let mut tiles = TileBitmask::MAX;
    // `add_all_logits` is for rows that need all buckets, and whose rule allows `FastExponent`.
    // `add_logits_within_bound` works for any row.
    match FastExponent::for_rule(row.rule).filter(|_| last_bucket == TAIL_BUCKET) {
        _ if extremes.row_range.max_logit == extremes.row_range.min_logit => {
            add_constant_row(row, has_counts, coarse)
        }
        Some(fast_exponent) => add_all_logits(row, fast_exponent, has_counts, coarse),
        None => {
            tiles = add_logits_within_bound(row, last_bucket, extremes.thread_best_logit, has_counts, coarse)
        }
    }
    coarse.merge_across_group(has_counts);
    coarse.sum_runs(THREADS);
    tiles
}

/// Adds all of this thread's logits to the histogram. A search spends most of its time here, so there are no
/// branches on individual logits.
#[inline(always)]
fn add_all_logits<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    fast_exponent: FastExponent,
    has_counts: bool,
    coarse: &mut CutoffHistogram,
) {
    let tail_bucket = lane_tail_bucket();
    row.logits.visit_all_tiles(|tile| {
        let exponents = tile.map(|logit| fast_exponent.exponent(logit));
        let (weights, mut buckets) =
            (exponents.map(exp), tile.map(|logit| row.buckets.clamped_bucket(logit, tail_bucket)));
        if has_counts {
            let weight_after_min_p = |i: usize| row.rule.apply_min_p(exponents[i], weights[i]);
            coarse.add_tokens(
                buckets,
                from_fn(|i| row.counts_for_top_k(tile[i], weight_after_min_p(i)).into()),
            );
        }
        if row.rule.has_min_p() {
            // The weights of the tokens that min-p removes go to a separate bucket. Without
            // `rematerialize_rule`, the compiler would remove this branch, and apply min-p to every row.
            let (min_exponent, rejected_bucket) =
                (rematerialize_rule(row.rule).min_exponent, lane_rejected_bucket());
            buckets = from_fn(|i| if exponents[i] < min_exponent { rejected_bucket } else { buckets[i] });
        }
        coarse.add_tile_weights(buckets, weights.map(SamplingRule::weight_to_fixed));
    });
}

/// Adds this thread's logits that fall into the buckets up to `last_bucket`, and returns the tiles that
/// contain such a logit.
#[inline(always)]
fn add_logits_within_bound<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    last_bucket: u32,
    thread_best_logit: f32,
    has_counts: bool,
    coarse: &mut CutoffHistogram,
) -> TileBitmask {
    let is_within_bound = |logit: f32| is_above_neg_infinity(logit) & (row.bucket(logit) <= last_bucket);
    row.logits.visit_matching(
        if is_within_bound(thread_best_logit) { TileBitmask::MAX } else { 0 },
        is_within_bound,
        |logit, _| {
            let (rule, bucket) =
                (rematerialize_rule(row.rule), row.buckets.clamped_bucket(logit, lane_tail_bucket()));
            let exponent = rule.exponent(logit);
            let (weight, is_rejected) = (exp(exponent), exponent < rule.min_exponent);
            coarse.add_tokens(
                [bucket],
                [(has_counts & row.counts_for_top_k(logit, rule.apply_min_p(exponent, weight))).into()],
            );
            coarse.add_fixed_weight(
                if is_rejected { lane_rejected_bucket() } else { bucket },
                SamplingRule::weight_to_fixed(weight),
            );
        },
    )
}

/// Adds a row whose logits above −∞ are all equal, with one addition per warp. Adding them one by one would
/// serialise all atomic additions on a single bucket.
///
/// # Safety
///
/// The whole warp must call this together.
#[inline(always)]
unsafe fn add_constant_row<K: Scalar>(
    row: &CutoffRow<'_, '_, K>,
    has_counts: bool,
    coarse: &mut CutoffHistogram,
) {
    let mut thread_count = 0;
    row.logits.visit_all_tiles(|tile| {
        thread_count += item_mask_where(tile, |logit| is_above_neg_infinity(logit).into()).count_ones()
    });
    let (bucket, count) = (row.bucket(row.rule.best_logit), warp::reduce_add(FULL_MASK, thread_count));
    if rematerialize::thread_index().is_multiple_of(WARP_SIZE) {
        coarse.add_tokens([bucket], [if has_counts { count } else { 0 }]);
        // Every token has the best logit, and therefore the weight 1.
        coarse.add_weights_of_one(bucket, count);
    }
}
