//! Without a GPU the tests run on the emulated driver.

use cluster_topk::{Error, Gpu};
use cluster_topk_tests::runner::gpu::{REHEARSAL_VARIABLE, is_rehearsal};
use emulated_driver::{LIBRARY_VARIABLE, library, place};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, io};

/// The environment variable that marks the process whose driver is the emulated one.
const MARK: &str = "CLUSTER_TOPK_EMULATED_DRIVER";

/// Makes the process of a test a [rehearsal](is_rehearsal). Unless the environment describes another GPU, it
/// has the plans of an H200.
pub(crate) fn rehearse(command: &mut Command) {
    command.env(REHEARSAL_VARIABLE, "1").env("EMULATED_RUNS_KERNELS", "0");
    // Memory that nothing writes costs nothing, but Linux refuses a buffer larger than the machine's.
    for (variable, usual) in [("EMULATED_GPU", "H200"), ("EMULATED_GIB", "8")] {
        command.env(variable, env::var_os(variable).unwrap_or_else(|| usual.into()));
    }
}

static HAS_LEFT_OUT_CHECKS: AtomicBool = AtomicBool::new(false);

/// Whether a test must leave out the check of an answer that only a kernel can give. The test is then reported
/// as skipped, and needs a small twin that runs the kernel.
pub(crate) fn leaves_out_check() -> bool {
    HAS_LEFT_OUT_CHECKS.fetch_or(is_rehearsal(), Ordering::Relaxed);
    is_rehearsal()
}

/// Whether the test of this process has [left out a check](leaves_out_check).
pub(crate) fn has_left_out_checks() -> bool {
    HAS_LEFT_OUT_CHECKS.load(Ordering::Relaxed)
}

/// Whether a call on so many keys has an answer to check. A rehearsal copies no gigabytes to the CPU engine.
pub(crate) fn is_answered(keys: usize) -> bool {
    keys <= 1 << 24 || !leaves_out_check()
}

/// How often a test repeats what may go wrong only now and then on a GPU. The emulated driver finds a race
/// the first time.
pub(crate) fn rounds(on_a_gpu: u64) -> u64 {
    if is_used() { on_a_gpu.min(2) } else { on_a_gpu }
}

/// Whether the driver of this process is the emulated one.
pub(crate) fn is_used() -> bool {
    env::var_os(MARK).is_some()
}

/// The variables that describe a GPU for the emulated driver.
pub(crate) const GPU_VARIABLES: [&str; 4] =
    ["EMULATED_GPU", "EMULATED_CAPABILITY", "EMULATED_MULTIPROCESSORS", "EMULATED_CLUSTER_WIDTH"];

/// Whether this process should hand over to one that uses the emulated driver.
pub(crate) fn is_wanted(forced: bool) -> bool {
    let no_gpu = || matches!(Gpu::new(0), Err(Error::NoDriver | Error::NoDevice { .. }));
    !is_used() && (forced || no_gpu())
}

/// This program with the emulated driver in place of CUDA's.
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

/// Runs this program again with the emulated driver.
pub(crate) fn run(arguments: &[String]) -> io::Result<ExitCode> {
    let status = command()?.args(arguments.get(1..).unwrap_or_default()).status()?;
    Ok(status.code().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8)))
}
