//! Sampling from logits in host memory. A call has three steps:
//!
//! 1. [`TopTokens`] selects the sorted candidates of each row, or only the best token of a row that will be
//!    [searched](super#sorting-or-searching).
//! 2. The CPU engine's threads sample one token from each row, into a temporary buffer.
//! 3. The results are copied to the outputs, and the survivors are listed if the caller has asked for them.

use super::filter_settings::RowFilterSettings;
use super::top_tokens::TopTokens;
use super::{Among, MaskedLogits, Sampling, SamplingShape, SurvivorOutputs};
use crate::cpu::{RaceWinner, RowRace, RowSampler, SamplingScratch, SortedCandidates, try_filled_vec};
use crate::env::Engine;
use crate::error::Error;
use crate::ids::IdMask;
use crate::job::impl_host_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use crate::requirement::Contract;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};
use std::sync::OnceLock;

/// The result of sampling one row.
#[derive(Clone, Copy)]
struct SampledToken {
    token: i32,
    log_probability: f32,
    /// The number of survivors, and the sum of their [weights](SamplingRule::fixed_weight). Both are needed
    /// to list the survivors, and are only used for that purpose.
    survivor_count_and_weight: (usize, WideSum),
}

impl SampledToken {
    /// The result for a row that has no token to sample.
    const NONE: Self = Self {
        token: -1,
        log_probability: f32::NEG_INFINITY,
        survivor_count_and_weight: (0, WideSum::from_u64(0)),
    };
}

/// The masks that exclude the empty columns, for a call in which some id is −1.
struct SamplingIdMasks {
    /// Excludes the empty columns and the tokens that the caller has masked.
    with_caller_mask: IdMask<Vec<u32>>,
    /// Excludes only the empty columns. It is built only if the caller has a mask and the call needs a
    /// log-softmax, which must ignore that mask.
    without_caller_mask: Option<IdMask<Vec<u32>>>,
}

/// The logits of a call, with the mask that each step must use.
#[derive(Clone, Copy)]
struct SamplingInputs<'i, K: Logit> {
    /// Excludes the empty columns (id −1) and the tokens that the caller has masked.
    for_sampling: MaskedLogits<'i, K, HostMemory>,
    /// Ignores the caller's mask, but still excludes the empty columns.
    for_log_softmax: MaskedLogits<'i, K, HostMemory>,
}

impl_host_job! {
    ['o, K: Logit] Sampling<'_, 'o, K, HostMemory>: 'o;

    /// Returns the [plan](crate::Request::plan) for selecting the candidates.
    ///
    /// If the call does not sort its candidates, this is the plan for selecting the most likely token.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects the candidates on the engine of `env`, and samples from them on the CPU.
    ///
    /// The environment's contract, target architectures and backend are ignored.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::BadParameter`], [`Error::OutOfBounds`] for an invalid `k` or id,
    /// or an error of [`Request::run`](crate::Request::run). No output is written in that case.
    fn run;
}

impl<'i, K: Logit> Sampling<'i, '_, K, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<Plan, Error> {
        let shape @ SamplingShape { rows, length, max_k } = self.validate()?;
        let settings = self.filters.per_row_settings(rows, max_k)?;
        let top_tokens = TopTokens::new(&settings, length, self.must_sort())?;
        let id_masks = self.build_id_masks(shape)?;
        top_tokens.plan(engine, self.inputs_with_id_masks(id_masks.as_ref()).for_sampling)
    }

    fn run_on(mut self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<(), Error> {
        let shape @ SamplingShape { rows, length, max_k } = self.validate()?;
        let settings = self.filters.per_row_settings(rows, max_k)?;
        let id_masks = self.build_id_masks(shape)?;
        let inputs = self.inputs_with_id_masks(id_masks.as_ref());
        let top_tokens = TopTokens::new(&settings, length, self.must_sort())?;
        let top_tokens = top_tokens.run_selection(engine, inputs.for_sampling, length)?;
        // A selection does not validate the rows whose `k` is 0, but the log-softmax visits every row. Here
        // `k` is 0 only if the rows are empty.
        if self.needs_log_softmax() && settings.iter().any(|row| row.k == 0) {
            inputs.for_log_softmax.check_every_row(rows)?;
        }

        // Sample into a temporary buffer, so that no output is written if a row fails.
        let reads_whole_rows = self.needs_log_softmax() || self.filters.needs_vocabulary_weight();
        let logits_read = if reads_whole_rows {
            (rows * length) as u64
        } else {
            top_tokens.estimate_logits_read(&settings, length)
        };
        let cpu = engine.cpu_engine();
        let rows_per_task = rows.div_ceil(cpu.task_count());
        let mut results = try_filled_vec(SampledToken::NONE, rows)?;
        let first_error = OnceLock::new();
        cpu.for_each_part(&mut results, logits_read, rows_per_task, |first_row, results| {
            let mut scratch = SamplingScratch::default();
            for (row, result) in (first_row..).zip(results) {
                match self.sample_row(row, settings[row], shape, inputs, &top_tokens, &mut scratch) {
                    Ok(sampled) => *result = sampled,
                    // End this task. `set` fails harmlessly if another task has already stored an error.
                    Err(error) => return drop(first_error.set(error)),
                }
            }
        });
        first_error.into_inner().map_or(Ok(()), Err)?;

        for (row, result) in results.iter().enumerate() {
            self.tokens[row] = result.token;
            if let Some((_, out)) = &mut self.log_probabilities {
                out[row] = result.log_probability;
            }
            if let Some(SurvivorOutputs { tokens, probabilities }) = &mut self.survivors {
                let (survivor_count, total_weight) = result.survivor_count_and_weight;
                let rule =
                    SamplingRule { best_logit: top_tokens.best_logit(row), ..settings[row].sampling_rule };
                let SortedCandidates { logits, tokens: columns } = top_tokens
                    .sorted_candidates(row, survivor_count as u32)
                    .expect("a call that lists its survivors sorts all candidates");
                for rank in 0..max_k {
                    let slot = row * max_k + rank;
                    (tokens[slot], probabilities[slot]) = match rank < survivor_count {
                        true => (
                            self.ids.token_id(row, columns[rank] as u32),
                            rule.probability(logits[rank].into(), total_weight),
                        ),
                        false => (-1, 0.0),
                    };
                }
            }
        }
        Ok(())
    }

    /// Checks the ids, and builds the masks that exclude the *empty* columns, whose id is −1. Returns `None`
    /// if no column is empty.
    fn build_id_masks(
        &self,
        SamplingShape { rows, length, .. }: SamplingShape,
    ) -> Result<Option<SamplingIdMasks>, Error> {
        let dimensions = [rows, length];
        let has_empty_columns = self.ids.check_ids_and_detect_empty(dimensions)?;
        let Some(ids) = self.ids.column_ids.filter(|_| has_empty_columns) else {
            return Ok(None);
        };
        self.input.check_every_row(rows)?;
        let mask = self.input.mask;
        let with_caller_mask = ids.build_id_mask(mask, dimensions)?;
        let needs_both = mask.is_some() && self.needs_log_softmax();
        let without_caller_mask = needs_both.then(|| ids.build_id_mask(None, dimensions)).transpose()?;
        Ok(Some(SamplingIdMasks { with_caller_mask, without_caller_mask }))
    }

    /// Pairs the logits with the masks from [`build_id_masks`](Self::build_id_masks). If there are none,
    /// sampling uses the caller's mask, and the log-softmax uses no mask.
    fn inputs_with_id_masks<'s>(&self, id_masks: Option<&'s SamplingIdMasks>) -> SamplingInputs<'s, K>
    where
        'i: 's,
    {
        let MaskedLogits { logits, mask } = self.input.shorten_lifetime();
        let sampling_mask = id_masks.map(|masks| masks.with_caller_mask.as_mask()).or(mask);
        let log_softmax_mask = id_masks
            .map(|masks| masks.without_caller_mask.as_ref().unwrap_or(&masks.with_caller_mask).as_mask());
        SamplingInputs {
            for_sampling: MaskedLogits { logits, mask: sampling_mask },
            for_log_softmax: MaskedLogits { logits, mask: log_softmax_mask },
        }
    }

    /// Samples the token of one row, and computes its log-probability if the call writes one.
    ///
    /// With several candidates, sampling reads the whole row unless `top_tokens` has all of them, and top-p
    /// does not apply to the whole vocabulary. A log-probability over the vocabulary also reads the whole
    /// row.
    fn sample_row(
        &self,
        row: usize,
        RowFilterSettings { sampling_rule, k }: RowFilterSettings,
        SamplingShape { length, max_k, .. }: SamplingShape,
        inputs: SamplingInputs<'_, K>,
        top_tokens: &TopTokens<K>,
        scratch: &mut SamplingScratch,
    ) -> Result<SampledToken, Error> {
        let rule = SamplingRule { best_logit: top_tokens.best_logit(row), ..sampling_rule };
        let k = rule.candidate_count(k.into(), max_k as u32);
        let among = self.log_probabilities.as_ref().map(|&(among, _)| among);
        // The *race* generates the row's random numbers for Gumbel-max sampling.
        let make_race = || {
            let (seed, position) = (self.seed.value_for_row(row), self.position.value_for_row(row));
            let is_seed_shared = !self.seed.is_per_row();
            let race = ExponentialRace::new(seed, position, row as u32, is_seed_shared);
            let ids = self.ids.column_ids.map(|ids| ids.row(row, length));
            RowRace { race: ExponentialRace { first_id: self.ids.offset as u32, ..race }, ids }
        };
        let needs_vocabulary_weight = self.filters.needs_vocabulary_weight() && rule.top_p < 1.0;
        let vocabulary_log_probability = |logit: f32| {
            // Pass the row's largest logit to save the log-softmax a pass. With a mask it is unknown, because
            // the mask may have hidden it from the selection.
            let max_logit = self.input.mask.is_none().then_some(rule.best_logit);
            let temperature = 1.0;
            let mut log_probability = [logit];
            inputs.for_log_softmax.row(row, length).log_softmax(max_logit, temperature, &mut log_probability);
            log_probability[0]
        };
        let RaceWinner { token: column, logit, survivor_count_and_weight } =
            match (k, top_tokens.sorted_candidates(row, k)) {
                // A row without a token may still contain NaNs, which make its log-probability NaN.
                (0, _) if among == Some(Among::Vocabulary) => {
                    return Ok(SampledToken {
                        log_probability: vocabulary_log_probability(f32::NEG_INFINITY),
                        ..SampledToken::NONE
                    });
                }
                (0, _) => return Ok(SampledToken::NONE),
                (1, _) => RaceWinner::from_only_survivor(top_tokens.best_sort_key(row)),
                (_, Some(sorted)) if !needs_vocabulary_weight => {
                    let vocabulary_weight = None;
                    RaceWinner::sample_from_sorted(sorted, (rule, vocabulary_weight), make_race(), scratch)?
                }
                (_, sorted) => RowSampler {
                    logits: inputs.for_sampling.row(row, length),
                    sorted,
                    best_sort_key: top_tokens.best_sort_key(row),
                    rule,
                    k,
                    needs_vocabulary_weight,
                    needs_survivor_weight: self.must_sort() || among == Some(Among::Survivors),
                    race: make_race(),
                }
                .sample(scratch)?,
            };
        let (_, survivor_weight) = survivor_count_and_weight;
        let log_probability = match among {
            Some(Among::Survivors) => rule.log_probability(logit, survivor_weight),
            Some(Among::Vocabulary) => vocabulary_log_probability(logit),
            // The call writes no log-probability, so this value is not used.
            None => 0.0,
        };
        Ok(SampledToken { token: self.ids.token_id(row, column), log_probability, survivor_count_and_weight })
    }
}
