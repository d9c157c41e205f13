//! Sampling from logits in host memory.

use super::filter_settings::RowFilterSettings;
use super::top_tokens::TopTokens;
use super::{Among, MaskedLogits, Sampling, SamplingShape, SurvivorOutputs};
use crate::cpu::{RaceWinner, RowRace, RowSampler, SamplingScratch, SortedCandidates, try_filled_vec};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::ids::IdMask;
use crate::job::impl_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};
use std::sync::OnceLock;

/// What a row has drawn.
#[derive(Clone, Copy)]
struct SampledToken {
    token: i32,
    log_probability: f32,
    /// The number of survivors and their units, if the candidates are sorted.
    survivor_count_and_weight: (usize, WideSum),
}

impl SampledToken {
    const NONE: Self = Self {
        token: -1,
        log_probability: f32::NEG_INFINITY,
        survivor_count_and_weight: (0, WideSum::from_u64(0)),
    };
}

/// The marks of a draw whose ids leave some places empty.
struct SamplingIdMasks {
    /// Those of the selection and the draw.
    with_caller_mask: IdMask<Vec<u32>>,
    /// Those of a log-softmax that must ignore the caller's mask.
    without_caller_mask: Option<IdMask<Vec<u32>>>,
}

impl_job!(['o, K: Logit, E: Engine<HostMemory>, R, A, D, B] Sampling<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

impl<'i, K: Logit> Sampling<'i, '_, K, HostMemory> {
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
            self.allocate_top_tokens(shape, &self.filters.per_row_settings(shape.rows, shape.max_k)?)
        })?;
        best.plan(&env.engine, self.inputs_with_id_masks(self.build_id_masks(shape)?.as_ref())[0])
    }

    /// Selects the candidates on the engine of `env`, and samples from them on the CPU.
    ///
    /// The environment's contract, target architectures and backend are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::BadParameter`], [`Error::OutOfBounds`] for an invalid `k` or id,
    /// or an error of [`Request::run`](crate::Request::run). No output is written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        in_default_float_mode(|| self.run_on(&env.engine))
    }

    fn run_on(mut self, engine: &impl Engine<HostMemory>) -> Result<(), Error> {
        let shape @ SamplingShape { rows, length, max_k, .. } = self.validate()?;
        let rules = self.filters.per_row_settings(rows, max_k)?;
        let marks = self.build_id_masks(shape)?;
        let [allowed, all] = self.inputs_with_id_masks(marks.as_ref());
        let best = self.allocate_top_tokens(shape, &rules)?.run_selection(engine, allowed, length)?;
        // The log-softmax also reads the rows that the selection has skipped.
        if self.needs_log_softmax() && rules.iter().any(|rule| rule.k == 0) {
            all.check_every_row(rows)?;
        }

        let reads_all = self.needs_log_softmax() || self.filters.needs_vocabulary_weight();
        let work = if reads_all { (rows * length) as u64 } else { best.estimate_logits_read(&rules, length) };
        let (cpu, mut drawn, refused) =
            (engine.cpu_engine(), try_filled_vec(SampledToken::NONE, rows)?, OnceLock::new());
        cpu.for_each_part(&mut drawn, work, rows.div_ceil(4 * cpu.threads()), |first, drawn| {
            let mut scratch = SamplingScratch::default();
            for (row, drawn) in (first..).zip(drawn) {
                match self.sample_row((row, rules[row]), shape, ([allowed, all], &best), &mut scratch) {
                    Ok(own) => *drawn = own,
                    Err(error) => return drop(refused.set(error)),
                }
            }
        });
        refused.into_inner().map_or(Ok(()), Err)?;

        for (row, &SampledToken { token, log_probability, survivor_count_and_weight: (count, total) }) in
            drawn.iter().enumerate()
        {
            self.tokens[row] = token;
            if let Some((_, out)) = &mut self.log_probabilities {
                out[row] = log_probability;
            }
            if let Some(SurvivorOutputs { tokens, probabilities }) = &mut self.survivors {
                let rule = SamplingRule { best_logit: best.best_logit(row), ..rules[row].sampling_rule };
                let SortedCandidates { logits, tokens: candidates } =
                    best.sorted_candidates(row, count as u32).expect("survivors are sorted");
                for rank in 0..max_k {
                    (tokens[row * max_k + rank], probabilities[row * max_k + rank]) = match rank < count {
                        true => (
                            self.ids.token_id(row, candidates[rank] as u32),
                            rule.probability(logits[rank].into(), total),
                        ),
                        false => (-1, 0.0),
                    };
                }
            }
        }
        Ok(())
    }

    fn allocate_top_tokens(
        &self,
        SamplingShape { length, .. }: SamplingShape,
        rules: &[RowFilterSettings],
    ) -> Result<TopTokens<K>, Error> {
        TopTokens::new(rules, length, self.must_sort())
    }

    /// Checks the ids, and gives their marks if some places are empty.
    fn build_id_masks(
        &self,
        SamplingShape { rows, length, .. }: SamplingShape,
    ) -> Result<Option<SamplingIdMasks>, Error> {
        let dimensions = [rows, length];
        let has_empty_places = self.ids.check_ids_and_detect_empty(dimensions)?;
        let Some(ids) = self.ids.column_ids.filter(|_| has_empty_places) else {
            return Ok(None);
        };
        self.input.check_every_row(rows)?;
        let mask = self.input.mask;
        let with_caller_mask = ids.build_id_mask(mask, dimensions)?;
        let needs_both = mask.is_some() && self.needs_log_softmax();
        let without_caller_mask = needs_both.then(|| ids.build_id_mask(None, dimensions)).transpose()?;
        Ok(Some(SamplingIdMasks { with_caller_mask, without_caller_mask }))
    }

    /// The rows that are drawn from, and those of a log-softmax.
    fn inputs_with_id_masks<'s>(
        &self,
        marks: Option<&'s SamplingIdMasks>,
    ) -> [MaskedLogits<'s, K, HostMemory>; 2]
    where
        'i: 's,
    {
        let MaskedLogits { logits, mask } = self.input.shorten_lifetime();
        let allowed = marks.map(|marks| marks.with_caller_mask.as_mask()).or(mask);
        let all = marks
            .map(|marks| marks.without_caller_mask.as_ref().unwrap_or(&marks.with_caller_mask).as_mask());
        [allowed, all].map(|mask| MaskedLogits { logits, mask })
    }

    fn sample_row(
        &self,
        (number, RowFilterSettings { sampling_rule, k }): (usize, RowFilterSettings),
        SamplingShape { length, max_k, .. }: SamplingShape,
        ([allowed, all], best): ([MaskedLogits<'_, K, HostMemory>; 2], &TopTokens<K>),
        scratch: &mut SamplingScratch,
    ) -> Result<SampledToken, Error> {
        let rule = SamplingRule { best_logit: best.best_logit(number), ..sampling_rule };
        let k = rule.candidate_count(k.into(), max_k as u32);
        let among = self.log_probabilities.as_ref().map(|&(among, _)| among);
        let race = || {
            let (seed, position) = (self.seed.value_for_row(number), self.position.value_for_row(number));
            let race = ExponentialRace::new(seed, position, number as u32, !self.seed.is_per_row());
            let ids = self.ids.column_ids.map(|ids| ids.row(number, length));
            RowRace { race: ExponentialRace { first_id: self.ids.offset as u32, ..race }, ids }
        };
        let needs_vocabulary_weight = self.filters.needs_vocabulary_weight() && rule.top_p < 1.0;
        let in_vocabulary = |logit: f32| {
            let best = self.input.mask.is_none().then_some(rule.best_logit);
            let mut log_probability = [logit];
            all.row(number, length).log_softmax(best, 1.0, &mut log_probability);
            log_probability[0]
        };
        let RaceWinner { token, logit, survivor_count_and_weight } =
            match (k, best.sorted_candidates(number, k)) {
                // A row without a token can still have NaNs, which its log-probability must show.
                (0, _) if among == Some(Among::Vocabulary) => {
                    return Ok(SampledToken {
                        log_probability: in_vocabulary(f32::NEG_INFINITY),
                        ..SampledToken::NONE
                    });
                }
                (0, _) => return Ok(SampledToken::NONE),
                (1, _) => RaceWinner::from_only_survivor(best.best_sort_key(number)),
                (_, Some(sorted)) if !needs_vocabulary_weight => {
                    RaceWinner::sample_from_sorted(sorted, (rule, None), race(), scratch)?
                }
                (_, sorted) => {
                    let needs_survivor_weight = self.must_sort() || among == Some(Among::Survivors);
                    let (whole, best_sort_key, race) =
                        (allowed.row(number, length), best.best_sort_key(number), race());
                    RowSampler {
                        logits: whole,
                        sorted,
                        best_sort_key,
                        rule,
                        k,
                        needs_vocabulary_weight,
                        needs_survivor_weight,
                        race,
                    }
                    .sample(scratch)?
                }
            };
        let log_probability = match among {
            Some(Among::Survivors) => rule.log_probability(logit, survivor_count_and_weight.1),
            Some(Among::Vocabulary) => in_vocabulary(logit),
            None => 0.0,
        };
        Ok(SampledToken {
            token: self.ids.token_id(number, token),
            log_probability,
            survivor_count_and_weight,
        })
    }
}
