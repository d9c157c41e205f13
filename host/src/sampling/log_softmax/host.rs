//! `log_softmax_topk` in host memory. A selection writes the best tokens, and then the CPU engine's threads
//! sum the exponentials of each row and write the log-probabilities.

use super::LogSoftmaxTopK;
use crate::cpu::{LogSoftmaxOutputs, try_filled_vec, try_reserve};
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
        let cpu = engine.cpu_engine();
        // A single thread takes all rows at once, so that even a few short rows can be processed together as
        // one batch.
        let task_count = if cpu.is_parallel_for((rows * length) as u64) { cpu.task_count() } else { 1 };
        let rows_per_task = rows.div_ceil(task_count).max(1);
        // Allocate first, because nothing may fail after the selection has written the caller's indices.
        let mut tasks = Vec::new();
        try_reserve(&mut tasks, task_count)?;
        engine.run(input.shorten_lifetime().index_selection_call(k, &mut *indices), &SELECTION_SPEC)?;

        let mut remaining = LogSoftmaxOutputs {
            rows: 0..rows,
            k,
            tokens: indices,
            log_probabilities,
            log_sum_exps: log_sum_exps.unwrap_or_default(),
        };
        tasks.extend((0..rows.div_ceil(rows_per_task)).map(|_| remaining.split_off(rows_per_task)));
        cpu.for_each_part(&mut tasks, (rows * length) as u64, 1, |_, tasks| {
            for out in tasks {
                out.write(
                    length,
                    #[inline(always)]
                    |row| (input.row(row, length), temperature.value_for_row(row)),
                );
            }
        });
        Ok(())
    }
}
