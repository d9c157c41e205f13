//! Tracks the steps of the measuring process, and handles a step that fails.
//!
//! Under a [supervisor](super::supervisor), the process announces each step before it starts. The supervisor
//! then knows which step to blame, even if the process crashes or hangs.

use super::suspects::has_all;
use cluster_topk::cudarc::driver::DriverError;
use cluster_topk::cudarc::driver::sys::CUresult;
use cluster_topk_benches::programs::STEP_PREFIX;
use std::error::Error;
use std::fmt::{self, Display};
use std::str::FromStr;
use std::{io, process, thread};

/// The start of the line that names a launch's kernels, which is printed before they are loaded.
pub(crate) const KERNELS_PREFIX: &str = "# runs ";
/// The line that starts a launch's time limit.
pub(crate) const CLOCK_STARTS: &str = "# the time limit begins";
/// The line that follows the last launch of a call.
pub(crate) const CALL_ENDS: &str = "# end of the call";
/// Marks the message about a launch that gave a wrong result, had an error or hung. `release.sh` and
/// `cargo xtask results` search for it.
pub(crate) const FAILED: &str = ": FAILED: ";
/// The exit code of a process that has already reported its failure with [`FAILED`].
pub(crate) const EXIT_CODE_REPORTED: i32 = 3;

/// A position in a run. Processes with the same arguments number their steps in the same way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Step {
    call: usize,
    /// The launch within the call, starting at 1. Step 0 allocates the call's buffers.
    launch: usize,
}

impl Step {
    /// Returns the step at which a run continues if this step fails.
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

/// The hidden arguments that a supervisor passes to its child process.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SupervisorOrders {
    /// The step to start at.
    #[arg(long, hide = true)]
    pub(crate) from_step: Option<Step>,
    /// Kernel names joined by `+`. Launches that use all of these kernels are skipped.
    #[arg(long, hide = true)]
    without: Vec<String>,
}

impl SupervisorOrders {
    /// Tells the supervisor to start a launch's time limit. Call this after creating the inputs and loading
    /// the kernels, which can take longer than the limit.
    pub(crate) fn start_clock(&self) {
        self.announce(CLOCK_STARTS);
    }

    fn announce(&self, line: impl Display) {
        if self.from_step.is_some() {
            println!("{line}");
        }
    }
}

/// The current step of the measuring process.
pub(crate) struct Progress {
    pub(crate) orders: SupervisorOrders,
    step: Step,
    /// The number of steps that have failed so far.
    failures: usize,
}

impl Progress {
    pub(crate) fn new(orders: SupervisorOrders) -> Self {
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

    /// Returns whether this is the first process of the run.
    pub(crate) fn is_fresh(&self) -> bool {
        self.orders.from_step.is_none_or(|first| first == Step::default())
    }

    /// Runs `measure` as the next call, unless an earlier process has completed that call. `case` names it in
    /// messages.
    pub(crate) fn call(&mut self, case: &str, measure: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>) {
        self.step = Step { call: self.step.call + 1, launch: 0 };
        if self.orders.from_step.is_none_or(|first| self.step.call >= first.call) {
            self.take_step(case, measure);
            self.orders.announce(CALL_ENDS);
        }
    }

    /// Runs `measure` as the current call's next launch, unless an earlier process has already tried that
    /// launch.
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

    /// Announces a launch's `kernels`, joined by `+`, and returns whether the supervisor allows them to run.
    pub(crate) fn may_run(&self, kernels: &str) -> bool {
        let is_left_out = self.orders.without.iter().any(|group| has_all(kernels, group));
        self.orders
            .announce(format_args!("{}{kernels}", if is_left_out { "# left out " } else { KERNELS_PREFIX }));
        !is_left_out
    }

    /// Ends the run. Returns an error if a step has failed, unless a supervisor is counting the failures.
    pub(crate) fn finish(self) -> Result<(), Box<dyn Error>> {
        match self.failures {
            failures @ 1.. if self.orders.from_step.is_none() => {
                Err(format!("launches that have failed: {failures}").into())
            }
            _ => Ok(()),
        }
    }

    /// Runs one step. If the library rejects the call, the GPU is out of memory or a kernel does not load, it
    /// prints a message and continues.
    ///
    /// Any other error ends the process, because later launches would otherwise get the blame. After a kernel
    /// faults, the driver fails all calls, and a kernel with a wrong result may have left the counters dirty.
    fn take_step(&mut self, case: &str, measure: impl FnOnce(&mut Self) -> Result<(), Box<dyn Error>>) {
        self.orders.announce(format_args!("{STEP_PREFIX}{} {case}", self.step));
        let Err(error) = measure(self) else { return };
        if is_refusal(&*error) {
            return println!("# skipped {case}: {error}");
        }
        println!("{}", failure(case, &error));
        if !error.downcast_ref().is_some_and(is_not_loaded) {
            process::exit(EXIT_CODE_REPORTED);
        }
        self.failures += 1;
    }
}

/// Returns the one-line message for a failed step.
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
