//! Sampling from logits in host memory.

use super::best::Best;
use super::{Sampling, Shape, Survivors};
use crate::cpu::{Search, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::params::{DrawRule, Mass};
use std::sync::OnceLock;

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
    /// Those of `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.checked()?;
        self.best(shape, &self.rule.ks(shape.rows, shape.max_k)?)?.plan(&env.engine, self.candidates)
    }

    /// Selects on the engine of `env`, and draws on the CPU. The requirement, target architectures and
    /// backend of `env` are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NotRows`], [`Error::BadParameter`], and those of [`Request::run`](crate::Request::run).
    /// Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, .. } = self.checked()?;
        let ks = self.rule.ks(rows, max_k)?;
        let best = self.best(shape, &ks)?.selected(&env.engine, self.candidates)?;

        let reads_all = self.wants_log_softmax() || self.rule.needs_vocabulary();
        let work = if reads_all { (rows * length) as u64 } else { best.work(&ks, length) };
        let (cpu, mut drawn, refused) = (env.engine.cpu(), filled(Drawn::NOTHING, rows)?, OnceLock::new());
        cpu.share(&mut drawn, work, rows.div_ceil(4 * cpu.threads()), |first, drawn| {
            let mut scratch = Scratch::default();
            for (row, drawn) in (first..).zip(drawn) {
                match self.draw((row, ks[row]), shape, &best, &mut scratch) {
                    Ok(own) => *drawn = own,
                    Err(error) => return drop(refused.set(error)),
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
                let rule = self.rule.of_row(row, best.logit(row));
                let (logits, candidates) = best.sorted(row, count as u32).expect("survivors are sorted");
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

    /// Where a GPU sorts, a row with min-p is sorted here, too: see [`ends_clearly`].
    fn best(&self, Shape { length, is_sorted, .. }: Shape, ks: &[usize]) -> Result<Best<K>, Error> {
        Best::new(&self.rule, (ks, length), |rule| self.survivors.is_some() || is_sorted && rule.min_p > 0.0)
    }

    fn draw(
        &self,
        (row, k): (usize, usize),
        shape: Shape,
        best: &Best<K>,
        Scratch { units, search }: &mut Scratch,
    ) -> Result<Drawn, Error> {
        let rule = self.rule.of_row(row, best.logit(row));
        let k = rule.candidates(k as i64, shape.max_k as u32);
        if k == 0 {
            return Ok(Drawn::NOTHING);
        }
        let seed = DrawRule::seed_of_row(self.seed.of(row), !self.seed.is_per_row(), row as u32);
        let random = DrawRule::random(seed, self.position.of(row));
        let vocabulary = || self.candidates.row(row, shape.length);
        let weighs_vocabulary = self.rule.needs_vocabulary() && rule.top_p < 1.0 && k > 1;
        let of_vocabulary = weighs_vocabulary.then(|| vocabulary().units(rule));
        let sorted = best.sorted(row, k).filter(|(logits, _)| shape.is_sorted || ends_clearly(rule, logits));
        let mut drawn = if let Some((logits, tokens)) = sorted {
            units.clear();
            units.try_reserve(logits.len()).map_err(|_| Error::OutOfMemory { bytes: 16 * u64::from(k) })?;
            let total = survive(rule, logits, of_vocabulary, units);
            let unit = total.share(random);
            let rank = units.partition_point(|&up_to| !up_to.exceeds(unit));
            let log_probability = rule.log_probability(logits[rank].into(), total);
            Drawn { token: tokens[rank], log_probability, survivors: (units.len(), total) }
        } else {
            let search = Search::kept_in(search, shape.length)?;
            let (token, log_probability) = search.draw(vocabulary(), (rule, k, of_vocabulary), random);
            Drawn { token: token as i32, log_probability, ..Drawn::NOTHING }
        };
        if self.wants_log_softmax() {
            drawn.log_probability = vocabulary().log_softmax(drawn.token as usize, rule.best);
        }
        Ok(drawn)
    }
}

/// That of a thread.
#[derive(Default)]
struct Scratch {
    units: Vec<Mass>,
    search: Option<Search>,
}

/// Whether a search would find the same survivors as these sorted candidates give. It keeps a token whose
/// rounded weight is above that of a better one that min-p removes, and a sort does not.
fn ends_clearly<K: Logit>(rule: DrawRule, logits: &[K]) -> bool {
    /// Far more than the error of a weight.
    const MARGIN: f32 = 1.0 / 1024.0;
    let doubtful = rule.min_p * (1.0 - MARGIN)..rule.min_p;
    rule.min_p == 0.0 || !logits.iter().any(|&logit| doubtful.contains(&rule.weight(logit.into())))
}

/// Adds to `units`, for each survivor, those of it and all before it, and returns the last of these sums.
/// Top-p is a share of the units of the `vocabulary`, if they are given.
fn survive<K: Logit>(rule: DrawRule, logits: &[K], vocabulary: Option<Mass>, units: &mut Vec<Mass>) -> Mass {
    let logits = (0..).zip(logits.iter().map(|&logit| logit.into()));
    let mut total = Mass::default();
    units.extend(logits.take_while(|&(rank, logit)| rule.admits(rank, logit)).map(|(_, logit)| {
        total = total.and(Mass::of(rule.units(logit)));
        total
    }));
    let limit = rule.nucleus(vocabulary.unwrap_or(total));
    units.truncate(1 + units.partition_point(|&up_to| !up_to.exceeds(limit)));
    units.last().copied().unwrap_or_default()
}
