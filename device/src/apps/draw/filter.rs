//! Writes a copy of each row in which the tokens that the filters remove are −∞.
//!
//! 1. One pass finds the largest and the smallest logit.
//! 2. Top-k and top-p take [one selection each](FilterRule::last_place), to find their cutoffs.
//! 3. A final pass writes the row. Each token is read and written by the same thread, so the output may be
//!    the input itself.

use super::group;
use super::parameters::Parameters;
use super::search::{Counted, Memory, Search};
use super::slots::GroupSlot;
use super::steps::{Filters, Step};
use super::vocabulary::Logits;
use crate::arch::Scalar;
use crate::arch::global::Global;
use cluster_topk_abi::params::FilterParams;
use cluster_topk_abi::sampling::FilterRule;

/// # Safety
///
/// Launched as [`SearchMemory`](cluster_topk_abi::params::SearchMemory) says; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &FilterParams) {
    let [for_extremes, for_passes, for_list, ..] = GroupSlot::all();
    let mut memory = Memory::new(for_passes, for_list.of_block());
    let parameters = Parameters::fetch(params.floats.each_ref(), &params.k, params.max_k);
    let rule_with = |best: f32| {
        let (rule, k) = parameters.with(best);
        FilterRule::of(rule, k, params.max_k, params.keeps_ties != 0)
    };

    let logits = Logits::<K>::of(&params.vocabulary, params.is_bf16);
    let extremes = logits.extremes(for_extremes);
    let best = extremes.of_row.largest;
    let last = rule_with(best).evident(logits.length()).unwrap_or_else(|| {
        let filters = || {
            let FilterRule { draw, k, .. } = rule_with(best);
            Filters { rule: draw, k, is_top_p_of_vocabulary: params.is_top_p_of_vocabulary != 0 }
        };
        let mut search = Search::new(&logits, &mut memory, filters(), extremes, Counted::Possible);
        let first = search.begin(filters(), extremes);
        last_place(&mut search, filters, first, || rule_with(best).keeps_ties)
    });
    let rule = rule_with(best);
    let address = params.out + u64::from(group::row()) * params.out_pitch * u64::from(K::BYTES);
    let out = Global::new(address, logits.length().into());
    logits.copy(out, K::truncate(params.impossible.into()), |logit, token| rule.keeps(logit, token, last));
}

/// Takes the [steps](super::steps) from `step` on, and returns the place of the last survivor.
///
/// # Safety
///
/// That of [`Search::find`].
#[inline(always)]
unsafe fn last_place<K: Scalar>(
    search: &mut Search<'_, '_, K>,
    filters: impl Fn() -> Filters,
    mut step: Step,
    keeps_ties: impl Fn() -> bool,
) -> u64 {
    if step == Step::Done {
        return u64::MAX;
    }
    loop {
        let place = search.find(|totals| filters().limit(step, totals));
        let keeps_ties = step != Step::TopP && keeps_ties();
        step = filters().step_after(step, keeps_ties);
        if step == Step::Done {
            return if keeps_ties { FilterRule::behind_ties(place) } else { place };
        }
        let ties = if keeps_ties { search.ties_behind(place) } else { 0 };
        search.cut(ties);
    }
}
