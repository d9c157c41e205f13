//! Writes a copy of each row in which the tokens that the filters remove are −∞.
//!
//! 1. One pass finds the largest and the smallest logit.
//! 2. Up to two searches (`cutoff_search`) find the cutoff of top-k and top-p.
//! 3. A final pass writes the row. In this pass, each token is read and written by the same thread, so the
//!    output may be the input itself.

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

/// Filters one row per block or cluster.
///
/// # Safety
///
/// The kernel must be launched as [`CutoffSearchLayout`](cluster_topk_abi::params::CutoffSearchLayout)
/// describes, and `params` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &FilterParams) {
    let [extremes_slot, pass_slot, list_slot, ..] = GroupReductionSlot::all_slots();
    let mut memory = CutoffSearchMemory::new(pass_slot, list_slot.into_block_slot());
    let parameters = StagedParameters::fetch(params.float_parameters.each_ref(), &params.k, params.max_k);
    // This closure and `filters` reload their values from shared memory, so that they occupy no registers.
    let rule_for = |best_logit: f32| {
        let (rule, k) = parameters.rule_and_k(best_logit);
        FilterRule::new(rule, k, params.max_k, params.keeps_ties != 0)
    };

    let logits = RowLogits::<K>::for_group(&params.logit_rows, params.is_bf16);
    let extremes = logits.find_extremes(extremes_slot);
    let best_logit = extremes.row_range.max_logit;
    // No search is needed if top-k and top-p keep either all tokens or none.
    let cutoff = rule_for(best_logit).trivial_cutoff(logits.length()).unwrap_or_else(|| {
        let filters = || {
            let FilterRule { sampling, k, .. } = rule_for(best_logit);
            RowFilters { rule: sampling, k, is_top_p_over_vocabulary: params.is_top_p_over_vocabulary != 0 }
        };
        let mut search =
            CutoffSearch::new(&logits, &mut memory, filters(), extremes, CountedTokens::AboveNegInfinity);
        let first_step = search.begin(filters(), extremes);
        search_cutoff(&mut search, filters, first_step, || rule_for(best_logit).keeps_ties)
    });
    let rule = rule_for(best_logit);
    let address = params.out + u64::from(group::row()) * params.out_pitch * u64::from(K::BYTES);
    let out = Global::new(address, logits.length().into());
    logits.write_filtered(out, K::truncate(params.neg_infinity_bits.into()), |logit, token| {
        rule.keeps(logit, token, cutoff)
    });
}

/// Runs the [filter steps](super::steps), starting with `step`, and returns the row's cutoff. `keeps_ties`
/// returns whether top-k also keeps the tokens that tie with the k-th token.
///
/// # Safety
///
/// The conditions of [`CutoffSearch::find_cutoff`] apply.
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
        let cutoff = search.find_cutoff(|totals| filters().limit(step, totals));
        // Only top-k can keep the tokens that tie with its cutoff token.
        let keeps_ties = step != FilterStep::TopP && keeps_ties();
        step = filters().step_after(step, keeps_ties);
        if step == FilterStep::Done {
            return if keeps_ties { FilterRule::cutoff_including_ties(cutoff) } else { cutoff };
        }
        let kept_ties = if keeps_ties { search.count_ties_after(cutoff) } else { 0 };
        search.apply_cutoff(kept_ties);
    }
}
