//! Sampling from logits in host memory.

use super::parameter::Place;
use super::{SPEC, Sampling, Survivors, within};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::plan::Plan;
use cluster_topk_abi::params::DrawRule;

impl<K: Logit> Sampling<'_, '_, K, HostMemory> {
    /// The [plan](crate::Request::plan) of the selection of the candidates.
    ///
    /// # Errors
    ///
    /// Those of `run`, except those about parameters in buffers.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let [rows, pitch] = self.checked()?;
        let (mut logits, mut candidates) = (vec![K::zeroed(); rows * pitch], vec![0; rows * pitch]);
        env.engine.plan(&self.candidates.selection(pitch, &mut logits, &mut candidates), &SPEC)
    }

    /// Selects on the engine of `env`, and draws on the calling thread. The requirement, target architectures and backend of `env` are ignored.
    ///
    /// # Errors
    ///
    /// [`Error::NotRows`], [`Error::BadParameter`], and those of [`Request::run`](crate::Request::run). Nothing is written then.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(mut self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        let [rows, pitch] = self.checked()?;
        for (parameter, _, range) in self.floats() {
            let is_each = matches!(parameter.0, Place::Rows(_));
            (0..rows).try_for_each(|row| within(range, is_each.then_some(row), parameter.of(row)))?;
        }
        // A row with a smaller `k` is filled only so far, and ends where the impossible logits begin.
        let (mut logits, mut candidates) = (vec![K::IMPOSSIBLE; rows * pitch], vec![-1; rows * pitch]);
        env.engine.run(self.candidates.selection(pitch, &mut logits, &mut candidates), &SPEC)?;

        let mut units = Vec::new();
        for row in 0..rows {
            let of_row = row * pitch..(row + 1) * pitch;
            let (logits, candidates) = (&logits[of_row.clone()], &candidates[of_row.clone()]);
            let rule = DrawRule {
                best: logits.first().map_or(0.0, |&best| best.into()),
                temperature: self.temperature.of(row),
                min_p: self.min_p.of(row),
                top_p: self.top_p.of(row),
            };
            let total = survive(rule, logits, &mut units);
            let drawn = DrawRule::drawn(total, self.seed.of(row), self.position.of(row));
            let rank = units.partition_point(|&up_to| up_to <= drawn);
            self.tokens[row] = if units.is_empty() { -1 } else { candidates[rank] };
            if let Some(Survivors { tokens, probabilities }) = &mut self.survivors {
                for (rank, at) in of_row.enumerate() {
                    (tokens[at], probabilities[at]) = match rank < units.len() {
                        true => (candidates[rank], rule.probability(logits[rank].into(), total)),
                        false => (-1, 0.0),
                    };
                }
            }
        }
        Ok(())
    }
}

/// Leaves in `units`, for each survivor, those of it and all before it, and returns the last of these sums.
fn survive<K: Logit>(rule: DrawRule, logits: &[K], units: &mut Vec<u64>) -> u64 {
    let logits = (0..).zip(logits.iter().map(|&logit| logit.into()));
    let mut total = 0;
    units.clear();
    units.extend(logits.take_while(|&(rank, logit)| rule.admits(rank, logit)).map(|(_, logit)| {
        total += rule.units(logit);
        total
    }));
    let limit = rule.nucleus(total);
    units.truncate(1 + units.partition_point(|&up_to| up_to < limit));
    units.last().copied().unwrap_or(0)
}
