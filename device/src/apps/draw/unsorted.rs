//! Draws from a whole row without sorting it. Top-k, top-p and the draw are
//! [a selection each](DrawRule::draw_unsorted), by count or by units.

use super::search::{self, Counted, Search, Total, aims, logit_at};
use super::vocabulary::{Logits, Tiles};
use super::{NO_TOKEN, anew, apart, carve, group, own, rule_of, write};
use crate::arch::{Scalar, opaque};
use crate::primitives::segment::read;
use cluster_topk_abi::params::{DrawParams, DrawRule, Mass, Measure, SearchMemory};

/// # Safety
///
/// Launched as [`SearchMemory`] says; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);
    search::clear();
    let (own_best, best) = logits.bests();
    let rule = rule_of(best, [&params.temperature, &params.min_p, &params.top_p]);
    let writes = || group::rank() == 0 && aims();
    let k = rule.candidates(read(&params.k, group::row().into()), params.max_k);
    if k <= 1 {
        let drawn =
            if k == 0 { (NO_TOKEN, f32::NEG_INFINITY) } else { (first_with(&logits, best, own_best), 0.0) };
        if writes() {
            write(params, drawn);
        }
        return;
    }
    let random = || carve::<u64>(SearchMemory::RANDOM, 1);
    if aims() {
        random().store(0, DrawRule::random(own(&params.seed), own(&params.position)));
    }

    // The steps of `draw_unsorted` in a loop, so that the kernel has the code of a selection once.
    let (mut search, mut cuts_k) = Search::begin(&logits, (rule, k), own_best, Counted::WithUnits);
    let mut cuts_p = rule.top_p < 1.0;
    let place = loop {
        let place = search.find(if cuts_k { Measure::Tokens } else { Measure::Units }, |total| {
            if apart(cuts_k) {
                [Mass::of(u64::from(opaque(k)) - 1); 2]
            } else if apart(cuts_p) {
                // The survivors have at most one token's units more than the nucleus. So it tells the bucket
                // of the draw, unless they are few.
                let nucleus = anew(rule).nucleus(total);
                [nucleus, nucleus.share(random().load(0))]
            } else {
                [total.share(random().load(0)); 2]
            }
        });
        if !cuts_k & !cuts_p {
            break place;
        }
        search.cut(0);
        (cuts_k, cuts_p) = (false, cuts_k & cuts_p);
    };
    if writes() {
        write(params, (place as u32, anew(rule).log_probability(logit_at(place), Total::new().get())));
    }
}

/// The first token that has the `best` logit.
///
/// # Safety
///
/// The whole group calls it together, once.
#[inline(always)]
unsafe fn first_with<K: Scalar>(logits: &Logits<'_, K>, best: f32, own_best: f32) -> u32 {
    let mut first = NO_TOKEN;
    let tiles = if own_best == best { Tiles::MAX } else { 0 };
    let is_best = |logit: f32| logit == best;
    logits.visit(tiles, is_best, |_, token| {
        first = first.min(token);
        true
    });
    group::least(1, first)
}
