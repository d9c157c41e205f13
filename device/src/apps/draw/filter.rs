//! Writes each row with −∞ for the tokens that a draw would leave out:
//!
//! 1. A pass finds the best logit of each thread. With a small `k` these bound the candidates, so that most
//!    threads skip step 2.
//! 2. Top-k and top-p are [a selection each](FilterRule::last_place).
//! 3. A pass writes the row. A token is read and written by one thread only, so the row may be its own
//!    output.
//!
//! These steps have no registers left for a mask. So [`mask`] writes the output first, and they then filter
//! that in place.

use super::search::Search;
use super::vocabulary::{Logits, THREADS, Tiles, best_of_all};
use super::{prefix_sums, rule_of};
use crate::arch::global::Global;
use crate::arch::{Scalar, thread};
use crate::primitives::options::table_row;
use crate::primitives::segment::read;
use cluster_topk_abi::logits::is_possible;
use cluster_topk_abi::params::{DrawRule, FilterParams, FilterRule};

/// # Safety
///
/// Launched as [`FilterParams`] says; `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &FilterParams) {
    let (row, length) = (u64::from(thread::block_index()), params.vocabulary.length as u32);
    let logits = Logits::<K>::unmasked(&params.vocabulary, params.is_bf16);
    let own_best = logits.own_best();
    let draw = rule_of(best_of_all(own_best), params.floats.each_ref());
    let rule = FilterRule::of(draw, read(&params.k, row), params.max_k, params.keeps_ties != 0);
    let last = rule.evident(length).unwrap_or_else(|| last_place(&logits, rule, own_best, length));
    let out = Global::new(params.out + row * params.out_pitch * u64::from(K::BYTES), length.into());
    logits.copy(out, K::truncate(params.impossible.into()), |logit, token| rule.keeps(logit, token, last));
}

/// Writes each row with −∞ for the tokens that the mask excludes.
///
/// # Safety
///
/// As for [`run`]; it needs no shared memory.
#[inline(always)]
pub unsafe fn mask<K: Scalar>(params: &FilterParams) {
    let row = u64::from(thread::block_index());
    let vocabulary = &params.vocabulary;
    // As in a selection, a row map that names a row of a mask without any leaves no token.
    let (_, is_unmasked) = table_row(&vocabulary.mask_rows, row);
    let may_keep = is_unmasked || vocabulary.mask_rows.count > 0;
    let out = Global::new(params.out + row * params.out_pitch * u64::from(K::BYTES), vocabulary.length);
    let logits = Logits::<K>::of(vocabulary, params.is_bf16);
    logits.copy(out, K::truncate(params.impossible.into()), |logit, _| may_keep && is_possible(logit));
}

/// # Safety
///
/// The whole block calls it together, once.
#[inline(always)]
unsafe fn last_place<K: Scalar>(logits: &Logits<'_, K>, rule: FilterRule, own_best: f32, length: u32) -> u64 {
    let search = Search::begin(logits, rule.draw, rule.k < length);
    let bound = if rule.k < THREADS { search.bound(own_best, rule.k) } else { u32::MAX };
    let (tiles, all) = search.count(if rule.draw.bucket(own_best) <= bound { Tiles::MAX } else { 0 }, bound);
    let ties_behind = |place: u64| {
        let (ties, mut own) = (place.saturating_add(1)..=FilterRule::behind_ties(place), 0);
        logits.visit(tiles, |logit, token| {
            own += u32::from(ties.contains(&DrawRule::place(logit, token)));
            true
        });
        prefix_sums(THREADS, 1, [own.into()])[1][0] as u32
    };
    rule.last_place(all, |measure, target| search.find(tiles, measure, target), ties_behind)
}
