//! The best log-probabilities of logits in host memory.

use super::LogSoftmaxTopK;
use crate::cpu::{try_collect_vec, try_filled_vec};
use crate::env::{Engine, Env};
use crate::error::Error;
use crate::float_mode::in_default_float_mode;
use crate::job::impl_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::payload::Index;
use crate::plan::Plan;
use crate::sampling::SELECTION_SPEC;
use crate::validate::filters::TEMPERATURE_RANGE;
use cluster_topk_abi::logits::is_above_neg_infinity;

impl_job!(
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
        let [rows, _] = in_default_float_mode(|| self.validate_on_host())?;
        let mut tokens = try_filled_vec(I::zeroed(), rows * self.k)?;
        env.engine.plan(
            &self.input.shorten_lifetime().index_selection_call(self.k, &mut tokens[..]),
            &SELECTION_SPEC,
        )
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
    fn validate_on_host(&self) -> Result<[usize; 2], Error> {
        let [rows, length] = self.validate()?;
        self.temperature.check_buffer_values(TEMPERATURE_RANGE, rows)?;
        // The log-sum-exp reads the rows even then.
        if self.k == 0 {
            self.input.check_every_row(rows)?;
        }
        Ok([rows, length])
    }

    fn run_on(self, engine: &impl Engine<HostMemory>) -> Result<(), Error> {
        let [rows, length] = self.validate_on_host()?;
        let Self { input, k, temperature, log_probabilities, indices, log_sum_exps, .. } = self;
        // Allocated first, since nothing may fail once the selection has written its indices.
        let mut outputs = try_collect_vec((0..rows).map(|_| LogSoftmaxRowOutputs::<I>::default()))?;
        engine.run(input.shorten_lifetime().index_selection_call(k, &mut *indices), &SELECTION_SPEC)?;

        let items = log_probabilities.chunks_mut(k.max(1)).zip(indices.chunks_mut(k.max(1)));
        for (out, (log_probabilities, tokens)) in outputs.iter_mut().zip(items) {
            (out.log_probabilities, out.tokens) = (&mut log_probabilities[..k], &mut tokens[..k]);
        }
        let cpu = engine.cpu_engine();
        cpu.for_each_part(
            &mut outputs,
            (rows * length) as u64,
            rows.div_ceil(4 * cpu.threads()),
            |first, outputs| {
                for (number, out) in (first..).zip(outputs) {
                    let row = input.row(number, length);
                    for (logit, token) in out.log_probabilities.iter_mut().zip(&mut *out.tokens) {
                        *logit = row.logit_or_neg_infinity(token.widen() as usize);
                        if !is_above_neg_infinity(*logit) {
                            bytemuck::bytes_of_mut(token).fill(u8::MAX);
                        }
                    }
                    let best = out.log_probabilities.first().copied();
                    out.log_sum_exp =
                        row.log_softmax(best, temperature.value_for_row(number), out.log_probabilities);
                }
            },
        );
        for (to, out) in log_sum_exps.into_iter().flatten().zip(&outputs) {
            *to = out.log_sum_exp;
        }
        Ok(())
    }
}

struct LogSoftmaxRowOutputs<'o, I> {
    log_probabilities: &'o mut [f32],
    tokens: &'o mut [I],
    log_sum_exp: f32,
}

impl<I> Default for LogSoftmaxRowOutputs<'_, I> {
    fn default() -> Self {
        Self { log_probabilities: &mut [], tokens: &mut [], log_sum_exp: 0.0 }
    }
}
