//! Writes a copy of each row in which the tokens that the filters remove are −∞.
//!
//! 1. One pass finds the largest and the smallest logit.
//! 2. Top-k and top-p take [one selection each](FilterRule::search_cutoff), to find their cutoffs.
//! 3. A final pass writes the row. Each token is read and written by the same thread, so the output may be
//!    the input itself.

use super::cutoff_search::{CountedTokens, CutoffSearch, CutoffSearchMemory};
use super::group;
use super::parameters::StagedParameters;
use super::reduction::GroupReductionSlot;
use super::row_logits::RowLogits;
use super::steps::{FilterStep, RowFilters};
use crate::arch::Scalar;
use crate::arch::global::Global;
use cluster_topk_abi::params::FilterParams;
use cluster_topk_abi::sampling::FilterRule;

/// # Safety
///
/// Launched as [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout) says; `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &FilterParams) {
    let [for_extremes, for_passes, for_list, ..] = GroupReductionSlot::all_slots();
    let mut memory = CutoffSearchMemory::new(for_passes, for_list.into_block_slot());
    let parameters = StagedParameters::fetch(params.float_parameters.each_ref(), &params.k, params.max_k);
    let rule_with = |best: f32| {
        let (rule, k) = parameters.rule_and_k(best);
        FilterRule::new(rule, k, params.max_k, params.keeps_ties != 0)
    };

    let logits = RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16);
    let extremes = logits.find_extremes(for_extremes);
    let best = extremes.row_range.max_logit;
    let last = rule_with(best).trivial_cutoff(logits.length()).unwrap_or_else(|| {
        let filters = || {
            let FilterRule { sampling, k, .. } = rule_with(best);
            RowFilters { rule: sampling, k, is_top_p_over_vocabulary: params.is_top_p_over_vocabulary != 0 }
        };
        let mut search =
            CutoffSearch::new(&logits, &mut memory, filters(), extremes, CountedTokens::AboveNegInfinity);
        let first = search.begin(filters(), extremes);
        search_cutoff(&mut search, filters, first, || rule_with(best).keeps_ties)
    });
    let rule = rule_with(best);
    let address = params.out + u64::from(group::row()) * params.out_pitch * u64::from(K::BYTES);
    let out = Global::new(address, logits.length().into());
    logits.write_filtered(out, K::truncate(params.neg_infinity_bits.into()), |logit, token| {
        rule.keeps(logit, token, last)
    });
}

/// Takes the [steps](super::steps) from `step` on, and returns the place of the last survivor.
///
/// # Safety
///
/// That of [`CutoffSearch::find_cutoff`].
#[inline(always)]
unsafe fn search_cutoff<K: Scalar>(
    search: &mut CutoffSearch<'_, '_, K>,
    filters: impl Fn() -> RowFilters,
    mut step: FilterStep,
    keeps_ties: impl Fn() -> bool,
) -> u64 {
    if step == FilterStep::Done {
        return u64::MAX;
    }
    loop {
        let place = search.find_cutoff(|totals| filters().limit(step, totals));
        let keeps_ties = step != FilterStep::TopP && keeps_ties();
        step = filters().step_after(step, keeps_ties);
        if step == FilterStep::Done {
            return if keeps_ties { FilterRule::cutoff_including_ties(place) } else { place };
        }
        let ties = if keeps_ties { search.count_ties_after(place) } else { 0 };
        search.apply_cutoff(ties);
    }
}
