//! Runs the competition between the variants of one call. Each variant is verified and timed, and the winner
//! then runs once more to write the caller's outputs.
#![allow(unsafe_code, reason = "the tuner launches kernels on raw device addresses")]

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

/// A call to be tuned, and the variants that compete for it.
pub(super) struct Tournament<'c> {
    pub(super) gpu: &'c Gpu,
    pub(super) spec: &'c EnvSpec,
    pub(super) planned: &'c PlannedCall,
    /// The competing variants, in the order in which they are tried. The first is the planner's choice.
    pub(super) entrants: &'c [Choice],
    /// The size of the caller's workspace in bytes, or `u64::MAX` if the caller gave none.
    pub(super) workspace_limit: u64,
    /// The time budget for both rounds of timing. Once it is used up or reserved for the second round, no
    /// further entrant is started, provided that one has given a correct result. The corners of the class are
    /// timed afterwards, outside this budget.
    pub(super) time_limit: Duration,
}

impl Tournament<'_> {
    /// Tunes the call, runs it with the winner, and waits for the result. If there is no winner, the
    /// planner's choice runs.
    ///
    /// # Safety
    ///
    /// The buffers of `self.planned` must be live until this method returns, and all other accesses to them
    /// must be ordered with the engine's stream.
    pub(super) unsafe fn run(&self) -> Result<Report, Error> {
        // SAFETY: the caller guarantees that the call's buffers are live, and ordered with the engine's
        // stream.
        let (trials, sample) = unsafe { self.run_trials() }?;
        let unreached = trials.iter().filter(|trial| trial.outcome == Outcome::NotReached);
        let untried = unreached.map(|trial| trial.name.clone()).collect();
        let mut report = Report { scope: self.entry_scope(), trials, untried, has_untimed_corner: false };
        corners::check_class_corners(self, &sample, &mut report)?;

        let winner = report.winner();
        let winner_index = report.trials.iter().position(|trial| Some(trial) == winner).unwrap_or(0);
        let mut runner = VariantRunner::new(self.gpu, self.spec, self.workspace_limit);
        // SAFETY: the caller guarantees that the call's buffers are live, and ordered with the engine's
        // stream.
        unsafe { runner.run(self.entrants[winner_index].variant, self.planned.call) }?;
        driver::synchronize(&self.gpu.stream)?;
        // cudarc stores some errors in the context instead of returning them.
        self.gpu.stream.context().check_err().map_err(driver_error("cuEventRecord"))?;
        Ok(report)
    }

    /// Verifies and times the entrants on the caller's inputs. Each correct entrant is timed twice, in two
    /// *rounds* over all entrants. Returns a trial for each entrant, and a sample of the inputs.
    ///
    /// # Safety
    ///
    /// The conditions of [`run`](Self::run) apply.
    unsafe fn run_trials(&self) -> Result<(Vec<Trial>, InputSample), Error> {
        let PlannedCall { call, shape, .. } = self.planned;
        // SAFETY: the caller guarantees that the inputs are live and ordered with the stream until this
        // method returns, and `trial_call` is dropped before then.
        let mut trial_call = unsafe { TrialCall::new(*call, &self.gpu.stream) }?;
        // SAFETY: only the verifier uses this reader, and it reads only within the buffers of `trial_call`.
        // Those are ordered with the stream, and outlive the reader.
        let memory = unsafe { DeviceReader::new(&self.gpu.stream) };
        let (verifier, sample) = Verifier::new(trial_call.call(), shape, &memory)?;
        trial_call.make_key_copies(sample.mean_length().saturating_mul(shape.num_segments))?;

        let mut runner = VariantRunner::new(self.gpu, self.spec, self.workspace_limit);
        let mut trials = Vec::from_iter(self.entrants.iter().map(unreached_trial));
        // For each entrant with a correct result: its index, its time, and the graph for timing it again.
        let mut first_round = Vec::new();
        // The second round will repeat each timing of the first round, so the time limit must allow for it.
        let mut second_round_time = Duration::ZERO;
        let started = Instant::now();
        for (i, entrant) in self.entrants.iter().enumerate() {
            // The caller needs at least one correct variant, so the time limit applies only once there is
            // one.
            if !first_round.is_empty() && started.elapsed() + second_round_time >= self.time_limit {
                break;
            }
            match runner.run_trial(entrant.variant, &trial_call) {
                Ok(()) if verifier.accepts_outputs(&memory)? => {
                    let graph =
                        runner.capture_graph(entrant.variant, &trial_call, self.entrants[0].time_ns)?;
                    let timing_started = Instant::now();
                    first_round.push((i, graph.time_per_call_us()?, graph));
                    second_round_time += timing_started.elapsed();
                }
                Ok(()) => {
                    trials[i].outcome = Outcome::Wrong;
                    runner.clear_counters()?;
                }
                // An entrant that cannot be compiled or runs out of memory just drops out, unless it is
                // entrant 0, the planner's choice.
                Err(error) if i > 0 && (error.is_jit_error() || error.is_out_of_memory()) => {
                    trials[i].outcome = Outcome::Failed(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        for (i, first_time, graph) in first_round {
            trials[i].outcome = Outcome::Timed([first_time, graph.time_per_call_us()?]);
        }
        Ok((trials, sample))
    }

    /// Returns the scope of the table entry that the result may be stored in. Returns `None` if the backend
    /// is forced, because the best variant of one backend need not be the best for the class.
    fn entry_scope(&self) -> Option<EntryScope> {
        (self.spec.backend == BackendOverride::Automatic).then(|| EntryScope {
            device_name: self.gpu.device_name.to_string(),
            sm_count: self.gpu.planner.limits.sm_count.into(),
            modules_hash: MODULES_HASH.into(),
            class: CallClass::from_problem(&self.planned.problem),
        })
    }
}

/// Returns the trial of an entrant that has not been tried yet.
fn unreached_trial(entrant: &Choice) -> Trial {
    Trial {
        name: entrant.variant.to_string(),
        estimate: entrant.time_ns as f64 / 1e3,
        outcome: Outcome::NotReached,
        objection: None,
    }
}
