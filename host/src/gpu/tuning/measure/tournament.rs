//! The variants of one call compete: each is judged and timed, and the winner then writes the outputs.
#![allow(unsafe_code, reason = "the tuner works on addresses")]

use super::corners;
use super::runner::VariantRunner;
use super::scratch::DeviceReader;
use super::trial_call::TrialCall;
use super::verify::{InputSample, Verifier};
use crate::call::EnvSpec;
use crate::error::Error;
use crate::gpu::Gpu;
use crate::gpu::driver::embedded::MODULES_HASH;
use crate::gpu::driver::{self, driver_error};
use crate::gpu::launch::planned::PlannedCall;
use crate::gpu::tuning::{CallClass, EntryScope, Outcome, Report, Trial};
use cluster_topk_abi::plan::Choice;
use cluster_topk_abi::selector::BackendOverride;
use std::time::{Duration, Instant};

pub(super) struct Tournament<'c> {
    pub(super) gpu: &'c Gpu,
    pub(super) spec: &'c EnvSpec,
    pub(super) planned: &'c PlannedCall,
    /// The first is the planner's choice.
    pub(super) entrants: &'c [Choice],
    /// The caller's workspace in bytes, or more than any.
    pub(super) workspace_limit: u64,
    /// No entrant is begun later.
    pub(super) time_limit: Duration,
}

impl Tournament<'_> {
    /// # Safety
    ///
    /// The buffers of the call are live, and ordered with the engine's stream.
    pub(super) unsafe fn run(&self) -> Result<Report, Error> {
        // SAFETY: the caller's promise.
        let (trials, sample) = unsafe { self.run_trials() }?;
        let unreached = trials.iter().filter(|trial| trial.outcome == Outcome::NotReached);
        let untried = unreached.map(|trial| trial.name.clone()).collect();
        let mut report = Report { scope: self.entry_scope(), trials, untried, has_untimed_corner: false };
        corners::check_class_corners(self, &sample, &mut report)?;

        let winner = report.winner();
        let winner = report.trials.iter().position(|trial| Some(trial) == winner).unwrap_or(0);
        let mut runner = VariantRunner::new(self.gpu, self.spec, self.workspace_limit);
        // SAFETY: the caller's promise.
        unsafe { runner.run(self.entrants[winner].variant, self.planned.call) }?;
        driver::synchronize(&self.gpu.stream)?;
        self.gpu.stream.context().check_err().map_err(driver_error("cuEventRecord"))?;
        Ok(report)
    }

    /// Judges and times the entrants on the caller's inputs, of which it also returns a sample.
    ///
    /// # Safety
    ///
    /// As for [`run`](Self::run).
    unsafe fn run_trials(&self) -> Result<(Vec<Trial>, InputSample), Error> {
        let PlannedCall { call, shape, .. } = self.planned;
        // SAFETY: the caller's promise.
        let mut rehearsal = unsafe { TrialCall::new(*call, &self.gpu.stream) }?;
        // SAFETY: the judge reads only within the buffers of the rehearsal, which outlives it.
        let memory = unsafe { DeviceReader::new(&self.gpu.stream) };
        let (judge, sample) = Verifier::new(rehearsal.call(), shape, &memory)?;
        rehearsal.make_key_copies(sample.mean_length().saturating_mul(shape.num_segments))?;

        let mut runner = VariantRunner::new(self.gpu, self.spec, self.workspace_limit);
        let mut trials = Vec::from_iter(self.entrants.iter().map(unreached_trial));
        let mut first_round = Vec::new();
        // The second round will take as long as the timing in the first.
        let mut second_round = Duration::ZERO;
        let started = Instant::now();
        for (nth, entrant) in self.entrants.iter().enumerate() {
            // The caller needs one right variant, however long that takes.
            if !first_round.is_empty() && started.elapsed() + second_round >= self.time_limit {
                break;
            }
            match runner.run_trial(entrant.variant, &rehearsal) {
                Ok(()) if judge.accepts_outputs(&memory)? => {
                    let replay =
                        runner.capture_graph(entrant.variant, &rehearsal, self.entrants[0].time_ns)?;
                    let begin = Instant::now();
                    first_round.push((nth, replay.time_per_call_us()?, replay));
                    second_round += begin.elapsed();
                }
                Ok(()) => {
                    trials[nth].outcome = Outcome::Wrong;
                    runner.clear_counters()?;
                }
                Err(error) if nth > 0 && (error.is_jit_error() || error.is_out_of_memory()) => {
                    trials[nth].outcome = Outcome::Failed(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        for (nth, first, replay) in first_round {
            trials[nth].outcome = Outcome::Timed([first, replay.time_per_call_us()?]);
        }
        Ok((trials, sample))
    }

    /// None with a forced backend, whose winner need not be that of the class.
    fn entry_scope(&self) -> Option<EntryScope> {
        (self.spec.backend == BackendOverride::Automatic).then(|| EntryScope {
            device_name: self.gpu.device_name.to_string(),
            sm_count: self.gpu.planner.limits.sm_count.into(),
            modules_hash: MODULES_HASH.into(),
            class: CallClass::from_problem(&self.planned.problem),
        })
    }
}

fn unreached_trial(entrant: &Choice) -> Trial {
    Trial {
        name: entrant.variant.to_string(),
        estimate: entrant.time_ns as f64 / 1e3,
        outcome: Outcome::NotReached,
        objection: None,
    }
}
