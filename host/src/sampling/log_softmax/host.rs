//! `log_softmax_topk` in host memory. A selection writes the best tokens, and then the CPU engine's threads
//! sum the exponentials of each row and write the log-probabilities.

use super::LogSoftmaxTopK;
use crate::cpu::{try_collect_vec, try_filled_vec};
use crate::env::Engine;
use crate::error::Error;
use crate::job::impl_host_job;
use crate::logit::Logit;
use crate::memory::HostMemory;
use crate::payload::Index;
use crate::plan::Plan;
use crate::requirement::Contract;
use crate::sampling::SELECTION_SPEC;
use crate::validate::filters::TEMPERATURE_RANGE;
use cluster_topk_abi::logits::is_above_neg_infinity;

impl_host_job! {
    ['o, K: Logit, I: Index] LogSoftmaxTopK<'_, 'o, K, I, HostMemory>: 'o;

    /// Returns the [plan](crate::Request::plan) for selecting the top `k` tokens.
    ///
    /// # Errors
    ///
    /// Returns the same errors as `run`.
    fn plan;

    /// Selects the top `k` tokens on the engine of `env`, and computes their log-probabilities on the CPU.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotRows`], [`Error::BadParameter`], or an error of
    /// [`Request::run`](crate::Request::run). No output is written in that case.
    fn run;
}

impl<K: Logit, I: Index> LogSoftmaxTopK<'_, '_, K, I, HostMemory> {
    fn plan_on(&self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<Plan, Error> {
        let [rows, _] = self.validate_on_host()?;
        let mut tokens = try_filled_vec(I::zeroed(), rows * self.k)?;
        engine.plan(
            &self.input.shorten_lifetime().index_selection_call(self.k, &mut tokens[..]),
            &SELECTION_SPEC,
        )
    }

    /// Validates the call, including the temperatures in a buffer, and returns `[rows, length]`.
    fn validate_on_host(&self) -> Result<[usize; 2], Error> {
        let [rows, length] = self.validate()?;
        self.temperature.check_buffer_values(TEMPERATURE_RANGE, rows)?;
        // With a `k` of 0 the selection validates no row, but the log-sum-exp still reads them all.
        if self.k == 0 {
            self.input.check_every_row(rows)?;
        }
        Ok([rows, length])
    }

    fn run_on(self, engine: &impl Engine<HostMemory>, _: Contract) -> Result<(), Error> {
        let [rows, length] = self.validate_on_host()?;
        let Self { input, k, temperature, log_probabilities, indices, log_sum_exps, .. } = self;
        // Allocate first, because nothing may fail after the selection has written the caller's indices.
        let mut outputs = try_collect_vec((0..rows).map(|_| LogSoftmaxRowOutputs::<I>::default()))?;
        engine.run(input.shorten_lifetime().index_selection_call(k, &mut *indices), &SELECTION_SPEC)?;

        // `chunks_mut` rejects a size of 0. If `k` is 0, each chunk is cut to an empty slice below.
        let output_rows = log_probabilities.chunks_mut(k.max(1)).zip(indices.chunks_mut(k.max(1)));
        for (out, (log_probabilities, tokens)) in outputs.iter_mut().zip(output_rows) {
            (out.log_probabilities, out.tokens) = (&mut log_probabilities[..k], &mut tokens[..k]);
        }
        let cpu = engine.cpu_engine();
        // Four tasks per thread balance the load when some rows take longer than others.
        let rows_per_task = rows.div_ceil(4 * cpu.threads());
        cpu.for_each_part(&mut outputs, (rows * length) as u64, rows_per_task, |first_row, outputs| {
            for (row_index, out) in (first_row..).zip(outputs) {
                let row = input.row(row_index, length);
                // Store the tokens' logits in the output, where `log_softmax` converts them in place.
                for (logit, token) in out.log_probabilities.iter_mut().zip(&mut *out.tokens) {
                    *logit = row.logit_or_neg_infinity(token.widen() as usize);
                    if !is_above_neg_infinity(*logit) {
                        // Replace the token with the padding index, which has all bits set.
                        bytemuck::bytes_of_mut(token).fill(u8::MAX);
                    }
                }
                // The tokens are sorted, so the first logit is the largest.
                let max_logit = out.log_probabilities.first().copied();
                out.log_sum_exp =
                    row.log_softmax(max_logit, temperature.value_for_row(row_index), out.log_probabilities);
            }
        });
        for (log_sum_exp, out) in log_sum_exps.into_iter().flatten().zip(&outputs) {
            *log_sum_exp = out.log_sum_exp;
        }
        Ok(())
    }
}

/// The outputs of one row, grouped so that the rows can be distributed among threads.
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
