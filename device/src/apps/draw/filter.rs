//! Writes each row with −∞ for the tokens that a draw would leave out:
//!
//! 1. A pass finds the best logit.
//! 2. Top-k and top-p are [a selection each](FilterRule::last_place).
//! 3. A pass writes the row. A token is read and written by one thread only, so the row may be its own
//!    output.

use super::search::{self, Counted, Search};
use super::vocabulary::Logits;
use super::{anew, apart, group, rule_of};
use crate::arch::global::Global;
use crate::arch::{Scalar, opaque};
use crate::primitives::segment::read;
use cluster_topk_abi::params::{FilterParams, FilterRule, Mass, Measure};

/// # Safety
///
/// Launched as [`SearchMemory`](cluster_topk_abi::params::SearchMemory) says; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &FilterParams) {
    let logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);
    search::clear();
    let (own_best, best) = logits.bests();
    let rule = rule_with(params, best);
    let last = rule.evident(logits.length()).unwrap_or_else(|| last_place(params, &logits, rule, own_best));
    let address = params.out + u64::from(group::row()) * params.out_pitch * u64::from(K::BYTES);
    let out = Global::new(address, logits.length().into());
    logits.copy(out, K::truncate(params.impossible.into()), |logit, token| rule.keeps(logit, token, last));
}

/// The rule of this group's row.
///
/// # Safety
///
/// `params` describes live device memory.
#[inline(always)]
unsafe fn rule_with(params: &FilterParams, best: f32) -> FilterRule {
    let k = read(&params.k, group::row().into());
    FilterRule::of(rule_of(best, params.floats.each_ref()), k, params.max_k, params.keeps_ties != 0)
}

/// The steps of [`FilterRule::last_place`] in a loop, so that the kernel has the code of a selection once.
///
/// # Safety
///
/// That of [`Search::begin`] and of [`rule_with`].
#[inline(always)]
unsafe fn last_place<K: Scalar>(
    params: &FilterParams,
    logits: &Logits<'_, K>,
    rule: FilterRule,
    own_best: f32,
) -> u64 {
    let (mut search, mut cuts_k) = Search::begin(logits, (rule.draw, rule.k), own_best, Counted::Possible);
    let has_top_p = || anew(rule.draw).top_p < 1.0;
    if !cuts_k & !has_top_p() {
        return u64::MAX;
    }
    loop {
        let place = search.find(if cuts_k { Measure::Tokens } else { Measure::Units }, |total| {
            [if apart(cuts_k) {
                Mass::of(u64::from(opaque(rule.k)) - 1)
            } else {
                anew(rule.draw).nucleus(total)
            }]
        });
        // Read again, since the search has no register for it.
        let keeps_ties = cuts_k && rule_with(params, anew(rule.draw).best).keeps_ties;
        if !(cuts_k & has_top_p()) {
            return if keeps_ties { FilterRule::behind_ties(place) } else { place };
        }
        search.cut(if keeps_ties { search.ties_behind(place) } else { 0 });
        cuts_k = false;
    }
}
