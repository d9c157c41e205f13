//! The best log-probabilities of logits in host memory.

use super::LogSoftmaxTopK;
use crate::cpu::{collected, filled};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::job::job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::payload::Index;
use crate::plan::Plan;
use crate::sampling::SPEC;
use crate::validate::filters::TEMPERATURES;
use cluster_topk_abi::logits::is_above_neg_infinity;

job!(
    ['o, K: Logit, I: Index, E: Engine<HostMemory>, R, A, D, B]
    LogSoftmaxTopK<'_, 'o, K, I, HostMemory>: 'o, HostMemory, Env<E, R, A, D, B>
);

impl<K: Logit, I: Index> LogSoftmaxTopK<'_, '_, K, I, HostMemory> {
    /// Returns the [plan](crate::Request::plan) for selecting the top `k` tokens.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    pub fn plan<E: Engine<HostMemory>, R, A, D, B>(&self, env: &Env<E, R, A, D, B>) -> Result<Plan, Error> {
        let [rows, _] = in_default_float_mode(|| self.checked_on_host())?;
        let mut tokens = filled(I::zeroed(), rows * self.k)?;
        env.engine.plan(&self.candidates.shortened().tokens(self.k, &mut tokens[..]), &SPEC)
    }

    /// Selects the top `k` tokens on the engine of `env`, and computes their log-probabilities on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::BadParameter`], or an error of
    /// [`Request::run`](crate::Request::run). No output is written in that case.
    pub fn run<E: Engine<HostMemory>, R, A, D, B>(self, env: &Env<E, R, A, D, B>) -> Result<(), Error> {
        in_default_float_mode(|| self.run_on(&env.engine))
    }

    /// The number and the length of the rows.
    fn checked_on_host(&self) -> Result<[usize; 2], Error> {
        let [rows, length] = self.checked()?;
        self.temperature.check_each(TEMPERATURES, rows)?;
        // The log-sum-exp reads the rows even then.
        if self.k == 0 {
            self.candidates.check_every_row(rows)?;
        }
        Ok([rows, length])
    }

    fn run_on(self, engine: &impl Engine<HostMemory>) -> Result<(), Error> {
        let [rows, length] = self.checked_on_host()?;
        let Self { candidates, k, temperature, log_probabilities, indices, log_sum_exps, .. } = self;
        // Allocated first, since nothing may fail once the selection has written its indices.
        let mut outputs = collected((0..rows).map(|_| RowOutputs::<I>::default()))?;
        engine.run(candidates.shortened().tokens(k, &mut *indices), &SPEC)?;

        let items = log_probabilities.chunks_mut(k.max(1)).zip(indices.chunks_mut(k.max(1)));
        for (out, (log_probabilities, tokens)) in outputs.iter_mut().zip(items) {
            (out.log_probabilities, out.tokens) = (&mut log_probabilities[..k], &mut tokens[..k]);
        }
        let cpu = engine.cpu();
        cpu.share(
            &mut outputs,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, outputs| {
                for (number, out) in (first..).zip(outputs) {
                    let row = candidates.row(number, length);
                    for (logit, token) in out.log_probabilities.iter_mut().zip(&mut *out.tokens) {
                        *logit = row.possible_logit(token.widen() as usize);
                        if !is_above_neg_infinity(*logit) {
                            bytemuck::bytes_of_mut(token).fill(u8::MAX);
                        }
                    }
                    let best = out.log_probabilities.first().copied();
                    out.log_sum_exp = row.log_softmax(best, temperature.of(number), out.log_probabilities);
                }
            },
        );
        for (to, out) in log_sum_exps.into_iter().flatten().zip(&outputs) {
            *to = out.log_sum_exp;
        }
        Ok(())
    }
}

struct RowOutputs<'o, I> {
    log_probabilities: &'o mut [f32],
    tokens: &'o mut [I],
    log_sum_exp: f32,
}

impl<I> Default for RowOutputs<'_, I> {
    fn default() -> Self {
        Self { log_probabilities: &mut [], tokens: &mut [], log_sum_exp: 0.0 }
    }
}
