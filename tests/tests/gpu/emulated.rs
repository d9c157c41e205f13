//! Runs the tests on the emulated driver if there is no GPU, and lets a test adapt to that driver.

use cluster_topk::{Error, Gpu};
use cluster_topk_tests::runner::gpu::{REHEARSAL_VARIABLE, is_rehearsal};
use emulated_driver::{LIBRARY_VARIABLE, library, place};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, io};

/// The environment variable that marks the process whose driver is the emulated one.
const MARK: &str = "CLUSTER_TOPK_EMULATED_DRIVER";

/// Makes `command` run its test as a [rehearsal](is_rehearsal). The emulated GPU is an H200, unless the
/// environment names another.
pub(crate) fn rehearse(command: &mut Command) {
    command.env(REHEARSAL_VARIABLE, "1").env("EMULATED_RUNS_KERNELS", "0");
    // Memory that nothing writes costs nothing, but Linux refuses a buffer larger than the machine's.
    for (variable, usual) in [("EMULATED_GPU", "H200"), ("EMULATED_GIB", "8")] {
        command.env(variable, env::var_os(variable).unwrap_or_else(|| usual.into()));
    }
}

static HAS_LEFT_OUT_CHECKS: AtomicBool = AtomicBool::new(false);

/// Returns whether the caller must skip checking a result that only a real kernel run can produce, which is
/// the case in a rehearsal. The test is then reported as skipped, so it needs a small version that does run
/// the kernel.
pub(crate) fn leaves_out_check() -> bool {
    HAS_LEFT_OUT_CHECKS.fetch_or(is_rehearsal(), Ordering::Relaxed);
    is_rehearsal()
}

/// Returns whether the test in this process has [skipped a check](leaves_out_check).
pub(crate) fn has_left_out_checks() -> bool {
    HAS_LEFT_OUT_CHECKS.load(Ordering::Relaxed)
}

/// Returns whether a call on `keys` keys produces a result that can be checked. A rehearsal does not copy
/// very large inputs to the CPU engine.
pub(crate) fn has_checkable_result(keys: usize) -> bool {
    keys <= 1 << 24 || !leaves_out_check()
}

/// Returns how often to repeat a test for an intermittent failure: `on_a_gpu` times on a GPU, but at most
/// twice on the emulated driver, which detects a race in the first run.
pub(crate) fn rounds(on_a_gpu: u64) -> u64 {
    if is_used() { on_a_gpu.min(2) } else { on_a_gpu }
}

/// Returns whether this process uses the emulated driver.
pub(crate) fn is_used() -> bool {
    env::var_os(MARK).is_some()
}

/// The environment variables that configure which GPU the emulated driver models.
pub(crate) const GPU_VARIABLES: [&str; 4] =
    ["EMULATED_GPU", "EMULATED_CAPABILITY", "EMULATED_MULTIPROCESSORS", "EMULATED_CLUSTER_WIDTH"];

/// Returns whether this process should restart itself on the emulated driver, because that is `forced` or
/// because there is no GPU.
pub(crate) fn is_wanted(forced: bool) -> bool {
    let no_gpu = || matches!(Gpu::new(0), Err(Error::NoDriver | Error::NoDevice { .. }));
    !is_used() && (forced || no_gpu())
}

/// Returns a command that runs this program with the emulated driver in place of CUDA's.
pub(crate) fn command() -> io::Result<Command> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("emulated-driver");
    place(&folder)?;
    let before = env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
    let folders = env::join_paths(std::iter::once(folder).chain(env::split_paths(&before)));
    let mut command = Command::new(env::current_exe()?);
    command.env("LD_LIBRARY_PATH", folders.map_err(io::Error::other)?).env(MARK, "1");
    command.env(LIBRARY_VARIABLE, library()?);
    Ok(command)
}

/// Runs this program again with the emulated driver, and returns its exit code.
pub(crate) fn run(arguments: &[String]) -> io::Result<ExitCode> {
    let status = command()?.args(arguments.get(1..).unwrap_or_default()).status()?;
    Ok(status.code().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}
