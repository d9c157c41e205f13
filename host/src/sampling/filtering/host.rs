//! Filtering logits in host memory.

use super::{Filtering, FilteringShape, InputRows};
use crate::cpu::{
    HostCutoffSearch, HostLogitRow, SortedCandidates, keep_survivors, read_strided, replace_masked,
    try_collect_vec,
};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::job::impl_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::sampling::MaskedLogits;
use crate::sampling::filter_settings::RowFilterSettings;
use crate::sampling::top_tokens::TopTokens;
use crate::segments::Segments;
use cluster_topk_abi::logits::{is_above_neg_infinity, to_descending_key};
use cluster_topk_abi::sampling::{FilterRule, SamplingRule, WideSum};
use std::sync::OnceLock;

/// The rule of a row, and the place of its last survivor.
type RuleAndCutoff = (FilterRule, u64);

impl_job!(['o, K: Logit, E: Engine<HostMemory>, R, A, D, B] Filtering<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

/// Evaluates `$body` with the `$candidates` of a filtering. Those in place borrow it for a shorter time, and
/// so have another type.
macro_rules! with_masked_logits {
    ($filtering:expr, $shape:expr, $candidates:ident => $body:expr) => {
        match $filtering.logits {
            InputRows::OutOfPlace(logits) => {
                let $candidates = MaskedLogits { logits, mask: $filtering.mask };
                $body
            }
            InputRows::InPlace([rows, length]) => {
                let logits = Segments::rows(&*$filtering.out, rows, length).pitch($shape.pitch).unbounded();
                let $candidates = MaskedLogits { logits, mask: $filtering.mask.map(|mask| mask.shortened()) };
                $body
            }
        }
    };
}

impl<K: Logit> Filtering<'_, '_, K, HostMemory> {
    /// Returns the [plan](crate::Request::plan) for selecting the candidates.
    ///
    /// If the call does not sort its candidates, this is the plan for selecting the most likely token.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.validate()?;
        let best = in_default_float_mode(|| {
            TopTokens::new(&self.filters.per_row_settings(shape.rows, shape.max_k)?, shape.length, false)
        })?;
        with_masked_logits!(self, shape, all => best.plan(&env.engine, all))
    }

    /// Selects the candidates on the engine of `env`, and filters the logits on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::PitchTooSmall`], or an error of [`Sampling::run`](crate::sampling::Sampling::run). No
    /// output is written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        in_default_float_mode(|| self.run_on(&env.engine))
    }

    fn run_on(self, engine: &impl Engine<HostMemory>) -> Result<(), Error> {
        let shape @ FilteringShape { rows, length, pitch, output_len: written, .. } = self.validate()?;
        if written == 0 {
            return self.filters.check_buffer_values(rows);
        }
        let (best, ends) = with_masked_logits!(self, shape, all => self.find_cutoffs(engine, all, shape))?;
        let (cpu, logits) = (engine.cpu_engine(), self.logits);
        let mask = self.mask;
        let mut outs = try_collect_vec(self.out[..written].chunks_mut(pitch).map(|out| &mut out[..length]))?;
        cpu.for_each_part(
            &mut outs,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, outs| {
                for (row, out) in (first..).zip(outs) {
                    let (rule, last) = ends[row];
                    if let Some(SortedCandidates { logits, tokens }) =
                        best.sorted_candidates(row, rule.k).filter(|_| !rule.keeps_ties || rule.k == 0)
                    {
                        out.fill(K::NEG_INFINITY_LOGIT);
                        for (&logit, &token) in logits.iter().zip(tokens) {
                            if rule.keeps(logit.into(), token as u32, last) {
                                out[token as usize] = logit;
                            }
                        }
                        continue;
                    }
                    if let InputRows::OutOfPlace(logits) = logits {
                        match (MaskedLogits { logits, mask: None }).row(row, length) {
                            HostLogitRow { elements, stride: 1, .. } => {
                                out.copy_from_slice(&elements[..length])
                            }
                            HostLogitRow { elements, stride, .. } => {
                                read_strided(elements, stride, out, |logit| logit)
                            }
                        }
                    }
                    if let Some(words) = mask.and_then(|mask| mask.words_for_segment(row)) {
                        replace_masked(out, words, K::NEG_INFINITY_LOGIT);
                    }
                    keep_survivors(out, rule, last);
                }
            },
        );
        Ok(())
    }

    /// The best tokens of each row, and where its survivors end.
    fn find_cutoffs(
        &self,
        engine: &impl Engine<HostMemory>,
        all: MaskedLogits<'_, K, HostMemory>,
        FilteringShape { rows, length, max_k, .. }: FilteringShape,
    ) -> Result<(TopTokens<K>, Vec<RuleAndCutoff>), Error> {
        let rules = self.filters.per_row_settings(rows, max_k)?;
        let best = TopTokens::new(&rules, length, false)?.run_selection(engine, all, length)?;
        let needs_vocabulary = self.filters.needs_vocabulary_weight();
        let begun = |(row, &RowFilterSettings { sampling_rule: draw, k }): (usize, &RowFilterSettings)| {
            let draw = SamplingRule { best_logit: best.best_logit(row), ..draw };
            (FilterRule::new(draw, k.into(), max_k as u32, self.keeps_ties), FilterRule::REJECT_ALL_CUTOFF)
        };
        let (mut ends, cpu, refused) =
            (try_collect_vec(rules.iter().enumerate().map(begun))?, engine.cpu_engine(), OnceLock::new());
        cpu.for_each_part(
            &mut ends,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, ends| {
                let mut kept = None;
                let mut search = |row: usize, rule: FilterRule| {
                    let whole = all.row(row, length);
                    let vocabulary = (needs_vocabulary && rule.sampling.top_p < 1.0)
                        .then(|| whole.total_fixed_weight(rule.sampling));
                    match best.sorted_candidates(row, rule.k) {
                        Some(candidates) => Ok(cutoff_from_sorted((rule, vocabulary), candidates, whole)),
                        None => HostCutoffSearch::get_or_create(&mut kept, length)?
                            .find_filter_cutoff(whole, rule, vocabulary),
                    }
                };
                for (row, (rule, last)) in (first..).zip(ends) {
                    match rule.trivial_cutoff(length as u32).map_or_else(|| search(row, *rule), Ok) {
                        Ok(place) => *last = place,
                        Err(error) => return drop(refused.set(error)),
                    }
                }
            },
        );
        refused.into_inner().map_or(Ok((best, ends)), Err)
    }
}

/// The last place of a row whose `k` best logits and tokens are known. The best is possible. Top-p is a
/// share of the units of the `vocabulary`, if they are given.
fn cutoff_from_sorted<K: Logit>(
    (rule, vocabulary): (FilterRule, Option<WideSum>),
    SortedCandidates { logits, tokens }: SortedCandidates<'_, K>,
    row: HostLogitRow<'_, K>,
) -> u64 {
    let possible = logits.partition_point(|&logit| is_above_neg_infinity(logit.into()));
    let candidates = logits[..possible].iter().zip(tokens);
    let candidates = candidates.map(|(&logit, &token)| SamplingRule::sort_key(logit.into(), token as u32));
    let kth = candidates.clone().next_back().unwrap_or(FilterRule::REJECT_ALL_CUTOFF);
    let last_candidate = if rule.keeps_ties { FilterRule::cutoff_including_ties(kth) } else { kth };
    if rule.sampling.top_p >= 1.0 {
        return last_candidate;
    }
    let behind = kth as u32 as usize + 1..if rule.keeps_ties { row.length } else { 0 };
    let ties = behind.filter(|&token| u64::from(to_descending_key(row.logit(token))) == kth >> 32);
    let units = |place: u64| WideSum::from_u64(rule.fixed_weight_at(place));
    let total = vocabulary.unwrap_or_else(|| {
        candidates.clone().map(units).fold(units(kth).times(ties.clone().count() as u32), WideSum::plus)
    });
    let (limit, mut through) = (rule.sampling.top_p_limit(total), WideSum::default());
    let completes = |place: &u64| {
        through = through.plus(units(*place));
        through.exceeds(limit)
    };
    let of_tie = |token: usize| kth >> 32 << 32 | token as u64;
    candidates.chain(ties.map(of_tie)).find(completes).unwrap_or(last_candidate)
}
