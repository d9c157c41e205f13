//! Sampling from logits in host memory.

use super::{Candidates, SPEC, Sampling, Shape, Survivors};
use crate::args::Source;
use crate::call::Form;
use crate::cpu::{Vocabulary, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::params::{DrawRule, Mass};
use std::sync::OnceLock;

/// Whole rows of up to so many logits are sorted, many at a time.
const LONGEST_SORTED_ROW: usize = 12;

/// What a row has drawn.
#[derive(Clone, Copy)]
struct Drawn {
    token: i32,
    log_probability: f32,
    /// The number of survivors and their units, if the candidates are sorted.
    survivors: (usize, Mass),
}

impl Drawn {
    const NOTHING: Self = Self { token: -1, log_probability: f32::NEG_INFINITY, survivors: (0, Mass::of(0)) };
}

job!(['o, K: Logit, E: Engine<HostMemory>, R, A, D, B] Sampling<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

impl<K: Logit> Sampling<'_, '_, K, HostMemory> {
    /// The [plan](crate::Request::plan) of the selection of the candidates, or of the best one where they are
    /// not sorted.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about parameters in buffers.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.checked_for_host()?;
        let all = shape.rows * shape.selected();
        let (mut logits, mut candidates) = (filled(K::zeroed(), all)?, filled(0, all)?);
        env.engine.plan(&self.candidates.selection(shape.selected(), &mut logits, &mut candidates), &SPEC)
    }

    /// Selects on the engine of `env`, and draws on the CPU. The requirement, target architectures and
    /// backend of `env` are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NotRows`], [`Error::BadParameter`], and those of [`Request::run`](crate::Request::run).
    /// Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, is_sorted } = self.checked_for_host()?;
        let ks = self.rule.ks(rows, max_k)?;
        let selected = shape.selected().min(ks.iter().copied().max().unwrap_or(0));
        let (mut logits, mut candidates) =
            (filled(K::IMPOSSIBLE, rows * selected)?, filled(-1, rows * selected)?);
        env.engine.run(self.candidates.selection(selected, &mut logits, &mut candidates), &SPEC)?;

        let of_row =
            |row: usize| (&logits[row * selected..][..selected], &candidates[row * selected..][..selected]);
        let rule_of = |row: usize| self.rule.of_row(row, of_row(row).0);
        let (mut drawn, wants_log_softmax) = (filled(Drawn::NOTHING, rows)?, self.wants_log_softmax());
        let needs_vocabulary = self.rule.needs_vocabulary();
        let copied = if is_sorted && !wants_log_softmax && !needs_vocabulary { 0 } else { length };
        let (cpu, read, refused) = (env.engine.cpu(), copied.max(selected), OnceLock::new());
        cpu.share(&mut drawn, (rows * read) as u64, rows.div_ceil(4 * cpu.threads()), |first, drawn| {
            let (mut units, mut vocabulary) = match filled(Mass::default(), selected)
                .and_then(|units| Ok((units, Vocabulary::new(copied)?)))
            {
                Ok(scratch) => scratch,
                Err(error) => return drop(refused.set(error)),
            };
            for (row, drawn) in (first..).zip(drawn) {
                let (rule, (logits, candidates)) = (rule_of(row), of_row(row));
                let k = rule.candidates(ks[row] as i64, max_k as u32);
                let seed = DrawRule::seed_of_row(self.seed.of(row), !self.seed.is_per_row(), row as u32);
                let random = DrawRule::random(seed, self.position.of(row));
                if k == 0 {
                    continue;
                }
                let is_sorted = is_sorted || k == 1;
                let weighs_vocabulary = needs_vocabulary && rule.top_p < 1.0 && k > 1;
                if !is_sorted || wants_log_softmax || weighs_vocabulary {
                    vocabulary.load(self.candidates.row(row, length));
                }
                let mask = self.candidates.mask.and_then(|mask| mask.row(row));
                let of_vocabulary = weighs_vocabulary.then(|| vocabulary.units(rule, mask));
                if is_sorted {
                    let total = survive(rule, &logits[..k as usize], of_vocabulary, &mut units);
                    let unit = total.share(random);
                    let rank = units.partition_point(|&up_to| !up_to.exceeds(unit));
                    let log_probability = rule.log_probability(logits[rank].into(), total);
                    *drawn =
                        Drawn { token: candidates[rank], log_probability, survivors: (units.len(), total) };
                } else {
                    let (token, log_probability) = vocabulary.draw((rule, k, of_vocabulary), mask, random);
                    *drawn = Drawn { token: token as i32, log_probability, ..Drawn::NOTHING };
                }
                if wants_log_softmax {
                    drawn.log_probability = vocabulary.log_softmax(drawn.token as usize);
                }
            }
        });
        refused.into_inner().map_or(Ok(()), Err)?;

        for (row, &Drawn { token, log_probability, survivors: (count, total) }) in drawn.iter().enumerate() {
            self.tokens[row] = token;
            if let Some((_, out)) = &mut self.log_probabilities {
                out[row] = log_probability;
            }
            if let Some(Survivors { tokens, probabilities }) = &mut self.survivors {
                let (rule, (logits, candidates)) = (rule_of(row), of_row(row));
                for rank in 0..max_k {
                    (tokens[row * max_k + rank], probabilities[row * max_k + rank]) = match rank < count {
                        true => (candidates[rank], rule.probability(logits[rank].into(), total)),
                        false => (-1, 0.0),
                    };
                }
            }
        }
        Ok(())
    }

    /// The CPU searches a whole row faster than it sorts one, unless that is very short. With min-p it still
    /// sorts: a search would keep a token whose rounded weight is above that of a better one that is removed.
    fn checked_for_host(&self) -> Result<Shape, Error> {
        let shape = self.checked()?;
        let takes_all = shape.max_k == shape.length && matches!(self.rule.k.source, Source::Immediate(_));
        let is_searched = takes_all
            && shape.length > LONGEST_SORTED_ROW
            && self.rule.min_p.immediate() == Some(0.0)
            && self.survivors.is_none();
        Ok(Shape { is_sorted: shape.is_sorted && !is_searched, ..shape })
    }
}

impl<'i, K: Logit> Candidates<'i, K, HostMemory> {
    /// The elements from the first logit of a row on, and their stride. The selection has checked the row.
    pub(super) fn row(&self, row: usize, length: usize) -> (&'i [K], usize) {
        let (logits, Form::Rows { pitch, starts, .. }, stride) = self.logits.lower() else { return (&[], 1) };
        let start = starts.and_then(|starts| starts.get(row)).unwrap_or(0) as usize;
        (&logits[row * pitch.unwrap_or(length) + start * stride..], stride)
    }
}

/// Leaves in `units`, for each survivor, those of it and all before it, and returns the last of these sums.
/// Top-p is a share of the units of the `vocabulary`, if they are given.
fn survive<K: Logit>(rule: DrawRule, logits: &[K], vocabulary: Option<Mass>, units: &mut Vec<Mass>) -> Mass {
    let logits = (0..).zip(logits.iter().map(|&logit| logit.into()));
    let mut total = Mass::default();
    units.clear();
    units.extend(logits.take_while(|&(rank, logit)| rule.admits(rank, logit)).map(|(_, logit)| {
        total = total.and(Mass::of(rule.units(logit)));
        total
    }));
    let limit = rule.nucleus(vocabulary.unwrap_or(total));
    units.truncate(1 + units.partition_point(|&up_to| !up_to.exceeds(limit)));
    units.last().copied().unwrap_or_default()
}
