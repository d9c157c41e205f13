//! Sampling from logits in host memory.

use super::best::Best;
use super::rule::RowRule;
use super::{Among, Candidates, Sampling, Shape, Survivors};
use crate::cpu::{Row, RowRace, Scratch, Sorted, Winner, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::ids::Marks;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::sampling::{ExponentialRace, SamplingRule, WideSum};
use std::sync::OnceLock;

/// What a row has drawn.
#[derive(Clone, Copy)]
struct Drawn {
    token: i32,
    log_probability: f32,
    /// The number of survivors and their units, if the candidates are sorted.
    survivors: (usize, WideSum),
}

impl Drawn {
    const NOTHING: Self =
        Self { token: -1, log_probability: f32::NEG_INFINITY, survivors: (0, WideSum::from_u64(0)) };
}

/// The marks of a draw whose ids leave some places empty.
struct DrawMarks {
    /// Those of the selection and the draw.
    allowed: Marks<Vec<u32>>,
    /// Those of a log-softmax that must ignore the caller's mask.
    unmasked: Option<Marks<Vec<u32>>>,
}

job!(['o, K: Logit, E: Engine<HostMemory>, R, A, D, B] Sampling<'_, 'o, K, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>);

impl<'i, K: Logit> Sampling<'i, '_, K, HostMemory> {
    /// Returns the [plan](crate::Request::plan) for selecting the candidates.
    ///
    /// If the call does not sort its candidates, this is the plan for selecting the most likely token.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let shape = self.checked()?;
        let best = in_default_float_mode(|| self.best(shape, &self.rule.of_rows(shape.rows, shape.max_k)?))?;
        best.plan(&env.engine, self.with_marks(self.marks(shape)?.as_ref())[0])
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
        let shape @ Shape { rows, length, max_k, .. } = self.checked()?;
        let rules = self.rule.of_rows(rows, max_k)?;
        let marks = self.marks(shape)?;
        let [allowed, all] = self.with_marks(marks.as_ref());
        let best = self.best(shape, &rules)?.selected(engine, allowed, length)?;
        // The log-softmax also reads the rows that the selection has skipped.
        if self.wants_log_softmax() && rules.iter().any(|rule| rule.k == 0) {
            all.check_every_row(rows)?;
        }

        let reads_all = self.wants_log_softmax() || self.rule.needs_vocabulary();
        let work = if reads_all { (rows * length) as u64 } else { best.work(&rules, length) };
        let (cpu, mut drawn, refused) = (engine.cpu(), filled(Drawn::NOTHING, rows)?, OnceLock::new());
        cpu.share(&mut drawn, work, rows.div_ceil(4 * cpu.threads()), |first, drawn| {
            let mut scratch = Scratch::default();
            for (row, drawn) in (first..).zip(drawn) {
                match self.draw((row, rules[row]), shape, ([allowed, all], &best), &mut scratch) {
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
                let rule = SamplingRule { best_logit: best.logit(row), ..rules[row].draw };
                let Sorted { logits, tokens: candidates } =
                    best.sorted(row, count as u32).expect("survivors are sorted");
                for rank in 0..max_k {
                    (tokens[row * max_k + rank], probabilities[row * max_k + rank]) = match rank < count {
                        true => (
                            self.ids.of(row, candidates[rank] as u32),
                            rule.probability(logits[rank].into(), total),
                        ),
                        false => (-1, 0.0),
                    };
                }
            }
        }
        Ok(())
    }

    fn best(&self, Shape { length, .. }: Shape, rules: &[RowRule]) -> Result<Best<K>, Error> {
        Best::new(rules, length, self.must_sort())
    }

    /// Checks the ids, and gives their marks if some places are empty.
    fn marks(&self, Shape { rows, length, .. }: Shape) -> Result<Option<DrawMarks>, Error> {
        let dimensions = [rows, length];
        let has_empty_places = self.ids.check_each(dimensions)?;
        let Some(ids) = self.ids.of_columns.filter(|_| has_empty_places) else {
            return Ok(None);
        };
        self.candidates.check_every_row(rows)?;
        let mask = self.candidates.mask;
        let allowed = ids.marks(mask, dimensions)?;
        let needs_both = mask.is_some() && self.wants_log_softmax();
        let unmasked = needs_both.then(|| ids.marks(None, dimensions)).transpose()?;
        Ok(Some(DrawMarks { allowed, unmasked }))
    }

    /// The rows that are drawn from, and those of a log-softmax.
    fn with_marks<'s>(&self, marks: Option<&'s DrawMarks>) -> [Candidates<'s, K, HostMemory>; 2]
    where
        'i: 's,
    {
        let Candidates { logits, mask } = self.candidates.shortened();
        let allowed = marks.map(|marks| marks.allowed.mask()).or(mask);
        let all = marks.map(|marks| marks.unmasked.as_ref().unwrap_or(&marks.allowed).mask());
        [allowed, all].map(|mask| Candidates { logits, mask })
    }

    fn draw(
        &self,
        (number, RowRule { draw, k }): (usize, RowRule),
        Shape { length, max_k, .. }: Shape,
        ([allowed, all], best): ([Candidates<'_, K, HostMemory>; 2], &Best<K>),
        scratch: &mut Scratch,
    ) -> Result<Drawn, Error> {
        let rule = SamplingRule { best_logit: best.logit(number), ..draw };
        let k = rule.candidate_count(k.into(), max_k as u32);
        let among = self.log_probabilities.as_ref().map(|&(among, _)| among);
        let race = || {
            let (seed, position) = (self.seed.of(number), self.position.of(number));
            let race = ExponentialRace::new(seed, position, number as u32, !self.seed.is_per_row());
            let ids = self.ids.of_columns.map(|ids| ids.of(number, length));
            RowRace { race: ExponentialRace { first_id: self.ids.offset as u32, ..race }, ids }
        };
        let needs_vocabulary = self.rule.needs_vocabulary() && rule.top_p < 1.0;
        let in_vocabulary = |logit: f32| {
            let best = self.candidates.mask.is_none().then_some(rule.best_logit);
            let mut log_probability = [logit];
            all.row(number, length).log_softmax(best, 1.0, &mut log_probability);
            log_probability[0]
        };
        let Winner { token, logit, survivors } = match (k, best.sorted(number, k)) {
            // A row without a token can still have NaNs, which its log-probability must show.
            (0, _) if among == Some(Among::Vocabulary) => {
                return Ok(Drawn { log_probability: in_vocabulary(f32::NEG_INFINITY), ..Drawn::NOTHING });
            }
            (0, _) => return Ok(Drawn::NOTHING),
            (1, _) => Winner::best(best.place(number)),
            (_, Some(sorted)) if !needs_vocabulary => Winner::among(sorted, (rule, None), race(), scratch)?,
            (_, sorted) => {
                let needs_survivors = self.must_sort() || among == Some(Among::Survivors);
                let (whole, best, race) = (allowed.row(number, length), best.place(number), race());
                Row { whole, sorted, best, rule, k, needs_vocabulary, needs_survivors, race }
                    .winner(scratch)?
            }
        };
        let log_probability = match among {
            Some(Among::Survivors) => rule.log_probability(logit, survivors.1),
            Some(Among::Vocabulary) => in_vocabulary(logit),
            None => 0.0,
        };
        Ok(Drawn { token: self.ids.of(number, token), log_probability, survivors })
    }
}
