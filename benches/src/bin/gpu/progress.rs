//! How far the process that measures has come, and what a failure costs it.
//!
//! Under a [supervisor](super::supervisor) it announces each step before it takes it, so that the one to
//! blame is known even if the process never says another word.

use super::suspects::has_all;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::cudarc::driver::sys::CUresult;
use cluster_topk_benches::programs::BEGINS;
use std::error::Error;
use std::fmt::{self, Display};
use std::str::FromStr;
use std::{io, process, thread};

/// How the line begins that names a launch's kernels, before they are loaded.
pub(crate) const RUNS: &str = "# runs ";
/// The line with which a launch's time limit begins.
pub(crate) const CLOCK_STARTS: &str = "# the time limit begins";
/// The line behind the last launch of a call.
pub(crate) const CALL_ENDS: &str = "# end of the call";
/// What marks the note of a launch that was wrong, had an error or hung. `release.sh` and `cargo xtask
/// results` look for it.
pub(crate) const FAILED: &str = ": FAILED: ";
/// The exit code of a process that has printed such a note and cannot go on.
pub(crate) const HAS_SAID_WHY: i32 = 3;

/// A place in a run, which is the same in each process with the same arguments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Step {
    call: usize,
    /// The launches of a call count from 1. Before them its buffers are made.
    launch: usize,
}

impl Step {
    /// Where a run goes on if this step has failed.
    pub(crate) const fn after_failure(self) -> Self {
        match self.launch {
            0 => Self { call: self.call + 1, launch: 0 },
            launch => Self { launch: launch + 1, ..self },
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.call, self.launch)
    }
}

impl FromStr for Step {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers =
            text.split_once('.').and_then(|(call, launch)| call.parse().ok().zip(launch.parse().ok()));
        numbers.map(|(call, launch)| Self { call, launch }).ok_or("a step is CALL.LAUNCH, such as 7.2")
    }
}

/// What a supervisor tells the process that it starts.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Orders {
    /// The first step that is taken.
    #[arg(long, hide = true)]
    pub(crate) from_step: Option<Step>,
    /// Kernels, joined by `+`. A launch that has them all is left out.
    #[arg(long, hide = true)]
    without: Vec<String>,
}

impl Orders {
    /// Starts a launch's time limit. Its inputs must be made and its kernels loaded, which can take longer.
    pub(crate) fn start_clock(&self) {
        self.announce(CLOCK_STARTS);
    }

    fn announce(&self, line: impl Display) {
        if self.from_step.is_some() {
            println!("{line}");
        }
    }
}

pub(crate) struct Progress {
    pub(crate) orders: Orders,
    step: Step,
    /// The number of steps that have failed so far.
    failures: usize,
}

impl Progress {
    pub(crate) fn new(orders: Orders) -> Self {
        if orders.from_step.is_some() {
            // The input closes if the supervisor is killed. A hung kernel must not keep the GPU from the next
            // program then, and the driver's handlers for an orderly exit might wait for it.
            thread::spawn(|| {
                drop(io::read_to_string(io::stdin()));
                process::abort()
            });
        }
        Self { orders, step: Step::default(), failures: 0 }
    }

    /// Whether no earlier process has begun this run.
    pub(crate) fn is_fresh(&self) -> bool {
        self.orders.from_step.is_none_or(|first| first == Step::default())
    }

    /// Measures a call, unless an earlier process has.
    pub(crate) fn call(&mut self, case: &str, measure: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>) {
        self.step = Step { call: self.step.call + 1, launch: 0 };
        if self.orders.from_step.is_none_or(|first| self.step.call >= first.call) {
            self.take_step(case, measure);
            self.orders.announce(CALL_ENDS);
        }
    }

    /// Likewise one of its launches.
    pub(crate) fn launch(
        &mut self,
        case: &str,
        measure: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>,
    ) {
        self.step.launch += 1;
        if self.orders.from_step.is_none_or(|first| self.step >= first) {
            self.take_step(case, measure);
        }
    }

    /// Whether the launch may run these kernels.
    pub(crate) fn may_run(&self, kernels: &str) -> bool {
        let is_left_out = self.orders.without.iter().any(|group| has_all(kernels, group));
        self.orders.announce(format_args!("{}{kernels}", if is_left_out { "# left out " } else { RUNS }));
        !is_left_out
    }

    /// An error if a step has failed, unless a supervisor has counted those.
    pub(crate) fn finish(self) -> Result<(), Box<dyn Error>> {
        match self.failures {
            failures @ 1.. if self.orders.from_step.is_none() => {
                Err(format!("launches that have failed: {failures}").into())
            }
            _ => Ok(()),
        }
    }

    /// Prints a note and goes on if the library has refused a call, if the GPU has no room for the buffers,
    /// or if the library cannot load a kernel. Anything else ends the process, or later launches would
    /// get the blame: after a kernel's fault the driver fails all calls, and a kernel with a wrong result
    /// may have left the counters dirty.
    fn take_step(&mut self, case: &str, measure: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>) {
        self.orders.announce(format_args!("{BEGINS}{} {case}", self.step));
        let Err(error) = measure(self) else { return };
        if is_refusal(&*error) {
            return println!("# skipped {case}: {error}");
        }
        println!("{}", failure(case, &error));
        if !error.downcast_ref().is_some_and(is_not_loaded) {
            process::exit(HAS_SAID_WHY);
        }
        self.failures += 1;
    }
}

/// The note of a step that has failed, in one line.
pub(crate) fn failure(case: &str, why: impl Display) -> String {
    format!("# skipped {case}{FAILED}{why}").replace('\n', " ")
}

/// Whether the library would serve the call, but lacks one of its kernels.
const fn is_not_loaded(error: &cluster_topk::Error) -> bool {
    use cluster_topk::Error::{DeviceCodeMissing, DriverTooOld, FaultyCompiler, Jit, NotPrepared};
    matches!(
        error,
        Jit { .. } | FaultyCompiler { .. } | DriverTooOld { .. } | DeviceCodeMissing { .. } | NotPrepared
    )
}

fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    let is_out_of_memory = |error: &DriverError| error.0 == CUresult::CUDA_ERROR_OUT_OF_MEMORY;
    match error.downcast_ref() {
        Some(cluster_topk::Error::Driver { source, .. }) => is_out_of_memory(source),
        Some(error) => !is_not_loaded(error),
        None => error.downcast_ref().is_some_and(is_out_of_memory),
    }
}
