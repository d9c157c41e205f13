//! Step 1 of a [search](super): the histogram of the row.

use super::histogram::{Histogram, TAIL, own_refused, own_tail};
use super::row::Row;
use super::target::Target;
use super::totals::is_accountant;
use crate::apps::draw::exponents::Exponents;
use crate::apps::draw::tile::marks_of;
use crate::apps::draw::vocabulary::Extremes;
use crate::apps::draw::walk::Tiles;
use crate::apps::draw::{THREADS, anew};
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::arch::{Scalar, block};
use crate::primitives::afresh;
use cluster_topk_abi::logits::{exp, is_possible};
use cluster_topk_abi::sampling::{DrawRule, Limit};
use core::array::from_fn;

/// A bucket up to which more than `k` tokens count, by the best logit of each thread; or the [`TAIL`].
///
/// # Safety
///
/// The whole group calls it together.
#[inline(always)]
pub(super) unsafe fn bound<K: Scalar>(
    row: &Row<'_, '_, K>,
    Extremes { own_best, .. }: Extremes,
    k: u32,
    fine: &mut Histogram,
    target: &mut Target,
) -> u32 {
    if k >= THREADS {
        return TAIL;
    }
    fine.clear();
    block::sync();
    let counts = row.counts(own_best, row.admitted_weight(own_best));
    fine.add_tokens([row.buckets.up_to(own_best, own_tail())], [counts.into()]);
    fine.merge(true);
    fine.finish(THREADS);
    if is_accountant() {
        target.aim(Limit::of_tokens(k));
    }
    fine.narrow(target).number
}

/// Makes the `coarse` histogram, at least up to the bucket `bound`, and returns this thread's tiles that it
/// has. Unless it `has_tokens`, it has only units.
///
/// # Safety
///
/// The whole group calls it together, with an empty histogram.
#[inline(always)]
pub(super) unsafe fn add_up<K: Scalar>(
    row: &Row<'_, '_, K>,
    extremes: Extremes,
    bound: u32,
    has_tokens: bool,
    coarse: &mut Histogram,
) -> Tiles {
    let mut tiles = Tiles::MAX;
    match Exponents::of(row.rule).filter(|_| bound == TAIL) {
        _ if extremes.of_row.largest == extremes.of_row.least => add_equal(row, has_tokens, coarse),
        Some(exponents) => add_all(row, exponents, has_tokens, coarse),
        None => tiles = add_up_to(row, bound, extremes.own_best, has_tokens, coarse),
    }
    coarse.merge(has_tokens);
    coarse.finish(THREADS);
    tiles
}

/// Adds all of this thread's logits. Most of a search's time goes here, so a tile has no branch for each
/// logit.
#[inline(always)]
fn add_all<K: Scalar>(row: &Row<'_, '_, K>, exponents: Exponents, has_tokens: bool, coarse: &mut Histogram) {
    let tail = own_tail();
    row.logits.visit_all(|tile| {
        let exponents = tile.map(|logit| exponents.of_logit(logit));
        let (weights, mut buckets) = (exponents.map(exp), tile.map(|logit| row.buckets.up_to(logit, tail)));
        if has_tokens {
            let admitted = |nth: usize| row.rule.admitted(exponents[nth], weights[nth]);
            coarse.add_tokens(buckets, from_fn(|nth| row.counts(tile[nth], admitted(nth)).into()));
        }
        if row.rule.has_min_p() {
            // The compiler must not do this for all rows to save the branch.
            let (least, refused) = (anew(row.rule).least_exponent, own_refused());
            buckets = from_fn(|nth| if exponents[nth] < least { refused } else { buckets[nth] });
        }
        coarse.add_units_of_tile(buckets, weights.map(DrawRule::units_of));
    });
}

/// Adds those up to the bucket `bound`, and returns the tiles that have any.
#[inline(always)]
fn add_up_to<K: Scalar>(
    row: &Row<'_, '_, K>,
    bound: u32,
    own_best: f32,
    has_tokens: bool,
    coarse: &mut Histogram,
) -> Tiles {
    let is_within = |logit: f32| is_possible(logit) & (row.bucket(logit) <= bound);
    row.logits.visit(if is_within(own_best) { Tiles::MAX } else { 0 }, is_within, |logit, _| {
        let (rule, bucket) = (anew(row.rule), row.buckets.up_to(logit, own_tail()));
        let exponent = rule.exponent(logit);
        let (weight, is_refused) = (exp(exponent), exponent < rule.least_exponent);
        coarse
            .add_tokens([bucket], [(has_tokens & row.counts(logit, rule.admitted(exponent, weight))).into()]);
        coarse.add_units(if is_refused { own_refused() } else { bucket }, DrawRule::units_of(weight));
    })
}

/// Adds a row whose possible logits are all equal. One by one they would wait for each other at one word.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
unsafe fn add_equal<K: Scalar>(row: &Row<'_, '_, K>, has_tokens: bool, coarse: &mut Histogram) {
    let mut own = 0;
    row.logits.visit_all(|tile| own += marks_of(tile, |logit| is_possible(logit).into()).count_ones());
    let (bucket, count) = (row.bucket(row.rule.best), warp::reduce_add(ALL, own));
    if afresh::thread_index().is_multiple_of(WARP) {
        coarse.add_tokens([bucket], [if has_tokens { count } else { 0 }]);
        coarse.add_ones(bucket, count);
    }
}
