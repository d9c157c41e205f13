//! The variants of one call compete: each is judged and timed, and the winner then writes the outputs.
#![allow(unsafe_code, reason = "the tuner works on addresses")]

use super::ends;
use super::judge::{Judge, Sample};
use super::rehearsal::Rehearsal;
use super::runner::Runner;
use super::scratch::OnDevice;
use crate::call::Spec;
use crate::error::Error;
use crate::gpu::Gpu;
use crate::gpu::driver::embedded::MODULES_HASH;
use crate::gpu::driver::{self, failed};
use crate::gpu::launch::planned::Planned;
use crate::gpu::tuning::{Class, Outcome, Report, Scope, Trial};
use cluster_topk_abi::plan::Choice;
use cluster_topk_abi::selector::BackendOverride;
use std::time::{Duration, Instant};

pub(super) struct Tournament<'c> {
    pub(super) gpu: &'c Gpu,
    pub(super) spec: &'c Spec,
    pub(super) planned: &'c Planned,
    /// The first is the planner's choice.
    pub(super) entrants: &'c [Choice],
    /// The caller's workspace in bytes, or more than any.
    pub(super) workspace: u64,
    /// No entrant is begun later.
    pub(super) time: Duration,
}

impl Tournament<'_> {
    /// # Safety
    ///
    /// The buffers of the call are live, and ordered with the engine's stream.
    pub(super) unsafe fn decide(&self) -> Result<Report, Error> {
        // SAFETY: the caller's promise.
        let (trials, sample) = unsafe { self.trials() }?;
        let unreached = trials.iter().filter(|trial| trial.outcome == Outcome::NotReached);
        let untried = unreached.map(|trial| trial.name.clone()).collect();
        let mut report = Report { scope: self.scope(), trials, untried, has_untimed_end: false };
        ends::object_to_losers(self, &sample, &mut report)?;

        let winner = report.winner();
        let winner = report.trials.iter().position(|trial| Some(trial) == winner).unwrap_or(0);
        let mut runner = Runner::new(self.gpu, self.spec, self.workspace);
        // SAFETY: the caller's promise.
        unsafe { runner.run(self.entrants[winner].variant, self.planned.numbers) }?;
        driver::wait_for(&self.gpu.stream)?;
        self.gpu.stream.context().check_err().map_err(failed("cuEventRecord"))?;
        Ok(report)
    }

    /// Judges and times the entrants on the caller's inputs, of which it also returns a sample.
    ///
    /// # Safety
    ///
    /// As for [`decide`](Self::decide).
    unsafe fn trials(&self) -> Result<(Vec<Trial>, Sample), Error> {
        let Planned { numbers, shape, .. } = self.planned;
        // SAFETY: the caller's promise.
        let mut rehearsal = unsafe { Rehearsal::of(*numbers, &self.gpu.stream) }?;
        // SAFETY: the judge reads only within the buffers of the rehearsal, which outlives it.
        let memory = unsafe { OnDevice::new(&self.gpu.stream) };
        let (judge, sample) = Judge::of(rehearsal.call(), shape, &memory)?;
        rehearsal.copy_keys(sample.mean_length().saturating_mul(shape.num_segments))?;

        let mut runner = Runner::new(self.gpu, self.spec, self.workspace);
        let mut trials = Vec::from_iter(self.entrants.iter().map(unreached_trial));
        let mut first_round = Vec::new();
        // The second round will take as long as the timing in the first.
        let mut second_round = Duration::ZERO;
        let started = Instant::now();
        for (nth, entrant) in self.entrants.iter().enumerate() {
            // The caller needs one right variant, however long that takes.
            if !first_round.is_empty() && started.elapsed() + second_round >= self.time {
                break;
            }
            match runner.rehearse(entrant.variant, &rehearsal) {
                Ok(()) if judge.accepts(&memory)? => {
                    let replay = runner.record(entrant.variant, &rehearsal, self.entrants[0].time_ns)?;
                    let begin = Instant::now();
                    first_round.push((nth, replay.microseconds()?, replay));
                    second_round += begin.elapsed();
                }
                Ok(()) => {
                    trials[nth].outcome = Outcome::Wrong;
                    runner.clear_counters()?;
                }
                Err(error) if nth > 0 && (error.is_of_compiler() || error.is_out_of_memory()) => {
                    trials[nth].outcome = Outcome::Failed(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        for (nth, first, replay) in first_round {
            trials[nth].outcome = Outcome::Timed([first, replay.microseconds()?]);
        }
        Ok((trials, sample))
    }

    /// None with a forced backend, whose winner need not be that of the class.
    fn scope(&self) -> Option<Scope> {
        (self.spec.backend == BackendOverride::Automatic).then(|| Scope {
            gpu: self.gpu.model.to_string(),
            multiprocessors: self.gpu.planner.limits.sm_count.into(),
            modules: MODULES_HASH.into(),
            class: Class::of(&self.planned.demand),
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
