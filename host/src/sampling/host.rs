//! Sampling from logits in host memory.

use super::best::Best;
use super::rule::RowRule;
use super::{Among, Sampling, Shape, Survivors};
use crate::cpu::{Row, Scratch, Sorted, Winner, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::params::{DrawRule, Mass, Race};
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
        self.best(shape, &self.rule.of_rows(shape.rows, shape.max_k)?)?.plan(&env.engine, self.candidates)
    }

    /// Selects on the engine of `env`, and draws on the CPU. The requirement, target architectures and
    /// backend of `env` are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NotRows`], [`Error::BadParameter`], [`Error::OutOfBounds`] for a `k`, and those of
    /// [`Request::run`](crate::Request::run). Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let shape @ Shape { rows, length, max_k, .. } = self.checked()?;
        let rules = self.rule.of_rows(rows, max_k)?;
        let best = self.best(shape, &rules)?.selected(&env.engine, self.candidates, length)?;

        let reads_all = self.wants_log_softmax() || self.rule.needs_vocabulary();
        let work = if reads_all { (rows * length) as u64 } else { best.work(&rules, length) };
        let (cpu, mut drawn, refused) = (env.engine.cpu(), filled(Drawn::NOTHING, rows)?, OnceLock::new());
        cpu.share(&mut drawn, work, rows.div_ceil(4 * cpu.threads()), |first, drawn| {
            let mut scratch = Scratch::default();
            for (row, drawn) in (first..).zip(drawn) {
                match self.draw((row, rules[row]), shape, &best, &mut scratch) {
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
                let rule = DrawRule { best: best.logit(row), ..rules[row].draw };
                let Sorted { logits, tokens: candidates } =
                    best.sorted(row, count as u32).expect("survivors are sorted");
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

    fn best(&self, Shape { length, .. }: Shape, rules: &[RowRule]) -> Result<Best<K>, Error> {
        Best::new(rules, length, self.survivors.is_some())
    }

    fn draw(
        &self,
        (number, RowRule { draw, k }): (usize, RowRule),
        Shape { length, max_k, .. }: Shape,
        best: &Best<K>,
        scratch: &mut Scratch,
    ) -> Result<Drawn, Error> {
        let rule = DrawRule { best: best.logit(number), ..draw };
        let k = rule.candidates(k.into(), max_k as u32);
        let among = self.log_probabilities.as_ref().map(|&(among, _)| among);
        let whole = || self.candidates.row(number, length);
        let race = || {
            let (seed, position) = (self.seed.of(number), self.position.of(number));
            Race::new(seed, position, number as u32, !self.seed.is_per_row())
        };
        let needs_vocabulary = self.rule.needs_vocabulary() && rule.top_p < 1.0;
        let Winner { token, logit, survivors } = match (k, best.sorted(number, k)) {
            (0, _) => return Ok(Drawn::NOTHING),
            (1, _) => Winner::best(best.place(number)),
            (_, Some(sorted)) if !needs_vocabulary => Winner::among(sorted, (rule, None), race(), scratch)?,
            (_, sorted) => {
                let needs_survivors = self.survivors.is_some() || among == Some(Among::Survivors);
                let (whole, best, race) = (whole(), best.place(number), race());
                Row { whole, sorted, best, rule, k, needs_vocabulary, needs_survivors, race }
                    .winner(scratch)?
            }
        };
        let log_probability = match among {
            Some(Among::Survivors) => rule.log_probability(logit, survivors.1),
            Some(Among::Vocabulary) => whole().log_softmax(token as usize, rule.best),
            None => 0.0,
        };
        Ok(Drawn { token: token as i32, log_probability, survivors })
    }
}
