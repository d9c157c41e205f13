//! Filters logits in host memory, in two steps. The first finds the *cutoff* of each row, which identifies
//! the last token that top-k and top-p keep. The second writes the filtered rows.

use super::{Filtering, FilteringShape, InputRows};
use crate::cpu::{
    HostCutoffSearch, HostLogitRow, SortedCandidates, keep_survivors, read_strided, replace_masked,
    try_collect_vec,
};
use crate::env::Engine;
use crate::error::Error;
use crate::job::impl_host_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::requirement::Contract;
use crate::sampling::MaskedLogits;
use crate::sampling::filter_settings::RowFilterSettings;
use crate::sampling::top_tokens::TopTokens;
use crate::segments::Segments;
use cluster_topk_abi::logits::{is_above_neg_infinity, to_descending_key};
use cluster_topk_abi::sampling::{FilterRule, SamplingRule, WideSum};
use std::sync::OnceLock;

/// A row's filters, and its *cutoff*: the largest [sort key](SamplingRule::sort_key) that top-k and top-p
/// keep.
type RuleAndCutoff = (FilterRule, u64);

impl_host_job! {
    ['o, K: Logit] Filtering<'_, 'o, K, HostMemory>: 'o;

    /// Returns the [plan](crate::Request::plan) for selecting the candidates.
    ///
    /// If the call does not sort its candidates, this is the plan for selecting the most likely token.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects the candidates on the engine of `env`, and filters the logits on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::PitchTooSmall`], or an error of [`Sampling::run`](crate::sampling::Sampling::run). No
    /// output is written in that case.
    fn run;
}

/// Evaluates `$body` with `$input` bound to the call's [`MaskedLogits`].
///
/// This is a macro because the two cases have different types: in-place logits are borrowed from the output,
/// and so have a shorter lifetime.
macro_rules! with_masked_logits {
    ($filtering:expr, $shape:expr, $input:ident => $body:expr) => {
        match $filtering.logits {
            InputRows::OutOfPlace(logits) => {
                let $input = MaskedLogits { logits, mask: $filtering.mask };
                $body
            }
            InputRows::InPlace([rows, length]) => {
                let logits =
                    Segments::rows(&*$filtering.out, rows, length).pitch($shape.pitch).erase_static_bound();
                let $input =
                    MaskedLogits { logits, mask: $filtering.mask.map(|mask| mask.shorten_lifetime()) };
                $body
            }
        }
    };
}

impl<K: Logit> Filtering<'_, '_, K, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<Plan, Error> {
        let shape = self.validate()?;
        let settings = self.filters.per_row_settings(shape.rows, shape.max_k)?;
        let must_sort = false;
        let top_tokens = TopTokens::new(&settings, shape.length, must_sort)?;
        with_masked_logits!(self, shape, input => top_tokens.plan(engine, input))
    }

    fn run_on(self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<(), Error> {
        let shape @ FilteringShape { rows, length, pitch, output_len, .. } = self.validate()?;
        if output_len == 0 {
            // There is nothing to write, but invalid parameters are still reported.
            return self.filters.check_buffer_values(rows);
        }
        let (top_tokens, cutoffs) =
            with_masked_logits!(self, shape, input => self.find_cutoffs(engine, input, shape))?;
        let (input_rows, mask) = (self.logits, self.mask);
        let mut out_rows =
            try_collect_vec(self.out[..output_len].chunks_mut(pitch).map(|out| &mut out[..length]))?;
        let cpu = engine.cpu_engine();
        let rows_per_task = rows.div_ceil(cpu.task_count());
        cpu.for_each_part(&mut out_rows, (rows * length) as u64, rows_per_task, |first_row, out_rows| {
            for (row, out) in (first_row..).zip(out_rows) {
                let (rule, cutoff) = cutoffs[row];
                // If the sorted candidates include every survivor, the input need not be read again. With
                // `keeps_ties` they may not, because they lack the extra tokens that tie with the k-th token.
                // A `rule.k` of 0 means that the row has no token, and so no ties either.
                if let Some(SortedCandidates { logits, tokens }) =
                    top_tokens.sorted_candidates(row, rule.k).filter(|_| !rule.keeps_ties || rule.k == 0)
                {
                    out.fill(K::NEG_INFINITY_LOGIT);
                    for (&logit, &token) in logits.iter().zip(tokens) {
                        if rule.keeps(logit.into(), token as u32, cutoff) {
                            out[token as usize] = logit;
                        }
                    }
                    continue;
                }
                // Otherwise copy the row to the output, and filter it there.
                if let InputRows::OutOfPlace(logits) = input_rows {
                    match (MaskedLogits { logits, mask: None }).row(row, length) {
                        HostLogitRow { elements, stride: 1, .. } => out.copy_from_slice(&elements[..length]),
                        HostLogitRow { elements, stride, .. } => {
                            read_strided(elements, stride, out, |logit| logit)
                        }
                    }
                }
                if let Some(words) = mask.and_then(|mask| mask.words_for_segment(row)) {
                    replace_masked(out, words, K::NEG_INFINITY_LOGIT);
                }
                keep_survivors(out, rule, cutoff);
            }
        });
        Ok(())
    }

    /// Selects the best tokens of each row, and returns them together with each row's rule and cutoff.
    fn find_cutoffs(
        &self,
        engine: &impl Engine<HostMemory>,
        input: MaskedLogits<'_, K, HostMemory>,
        FilteringShape { rows, length, max_k, .. }: FilteringShape,
    ) -> Result<(TopTokens<K>, Vec<RuleAndCutoff>), Error> {
        let settings = self.filters.per_row_settings(rows, max_k)?;
        let must_sort = false;
        let top_tokens =
            TopTokens::new(&settings, length, must_sort)?.run_selection(engine, input, length)?;
        let needs_vocabulary_weight = self.filters.needs_vocabulary_weight();
        let initial_entry = |(row, &RowFilterSettings { sampling_rule, k }): (usize, &RowFilterSettings)| {
            let sampling_rule = SamplingRule { best_logit: top_tokens.best_logit(row), ..sampling_rule };
            let rule = FilterRule::new(sampling_rule, k.into(), max_k as u32, self.keeps_ties);
            // The cutoff is a placeholder, which the loop below replaces.
            (rule, FilterRule::REJECT_ALL_CUTOFF)
        };
        let mut cutoffs = try_collect_vec(settings.iter().enumerate().map(initial_entry))?;
        let cpu = engine.cpu_engine();
        let rows_per_task = rows.div_ceil(cpu.task_count());
        let first_error = OnceLock::new();
        cpu.for_each_part(&mut cutoffs, (rows * length) as u64, rows_per_task, |first_row, cutoffs| {
            // The search's buffers are allocated on first use, and reused for the task's later rows.
            let mut cached_search = None;
            let mut find_cutoff = |row: usize, rule: FilterRule| {
                let logits = input.row(row, length);
                let vocabulary_weight = (needs_vocabulary_weight && rule.sampling.top_p < 1.0)
                    .then(|| logits.total_fixed_weight(rule.sampling));
                match top_tokens.sorted_candidates(row, rule.k) {
                    Some(candidates) => Ok(cutoff_from_sorted(rule, vocabulary_weight, candidates, logits)),
                    None => HostCutoffSearch::get_or_create(&mut cached_search, length)?.find_filter_cutoff(
                        logits,
                        rule,
                        vocabulary_weight,
                    ),
                }
            };
            for (row, (rule, cutoff)) in (first_row..).zip(cutoffs) {
                match rule.trivial_cutoff(length as u32).map_or_else(|| find_cutoff(row, *rule), Ok) {
                    Ok(sort_key) => *cutoff = sort_key,
                    // End this task. `set` fails harmlessly if another task has already stored an error.
                    Err(error) => return drop(first_error.set(error)),
                }
            }
        });
        first_error.into_inner().map_or(Ok((top_tokens, cutoffs)), Err)
    }
}

/// Computes the cutoff of `row` from its `k` best logits and tokens. The best logit must be above −∞.
///
/// A token's *weight* is its probability before normalisation. Top-p is a fraction of `vocabulary_weight` if
/// that is given, and otherwise of the weight of the tokens that top-k and min-p keep.
fn cutoff_from_sorted<K: Logit>(
    rule: FilterRule,
    vocabulary_weight: Option<WideSum>,
    SortedCandidates { logits, tokens }: SortedCandidates<'_, K>,
    row: HostLogitRow<'_, K>,
) -> u64 {
    let candidate_count = logits.partition_point(|&logit| is_above_neg_infinity(logit.into()));
    let candidates = logits[..candidate_count].iter().zip(tokens);
    let sort_keys = candidates.map(|(&logit, &token)| SamplingRule::sort_key(logit.into(), token as u32));
    let kth_sort_key = sort_keys.clone().next_back().unwrap_or(FilterRule::REJECT_ALL_CUTOFF);
    let top_k_cutoff =
        if rule.keeps_ties { FilterRule::cutoff_including_ties(kth_sort_key) } else { kth_sort_key };
    if rule.sampling.top_p >= 1.0 {
        return top_k_cutoff;
    }

    // A sort key has the logit in its high half and the token in its low half. Ties go to the smaller token,
    // so the extra ties that `keeps_ties` adds all come after the k-th token. Without `keeps_ties`, the range
    // of later tokens is empty.
    let (kth_logit_bits, kth_token) = (kth_sort_key >> 32, kth_sort_key as u32 as usize);
    let later_tokens = kth_token + 1..if rule.keeps_ties { row.length } else { 0 };
    let extra_ties =
        later_tokens.filter(|&token| u64::from(to_descending_key(row.logit(token))) == kth_logit_bits);

    let weight = |sort_key: u64| WideSum::from_u64(rule.fixed_weight_at(sort_key));
    let total_weight = vocabulary_weight.unwrap_or_else(|| {
        let extra_tie_weight = weight(kth_sort_key).times(extra_ties.clone().count() as u32);
        sort_keys.clone().map(weight).fold(extra_tie_weight, WideSum::plus)
    });
    // The cutoff is the first token, from best to worst, at which the cumulative weight reaches top-p.
    let limit = rule.sampling.top_p_limit(total_weight);
    let mut cumulative_weight = WideSum::default();
    let reaches_top_p = |sort_key: &u64| {
        cumulative_weight = cumulative_weight.plus(weight(*sort_key));
        cumulative_weight.exceeds(limit)
    };
    let extra_tie_sort_keys = extra_ties.map(|token| kth_logit_bits << 32 | token as u64);
    sort_keys.chain(extra_tie_sort_keys).find(reaches_top_p).unwrap_or(top_k_cutoff)
}
