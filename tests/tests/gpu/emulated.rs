//! Without a GPU the small tests run on the emulated driver.

use super::sanitizers::FOR_RACECHECK;
use cluster_topk::{Error, Gpu};
use emulated_driver::{LIBRARY_VARIABLE, library, place};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, io};

/// The environment variable that marks the process whose driver is the emulated one.
const MARK: &str = "CLUSTER_TOPK_EMULATED_DRIVER";

/// The tests that run there, by the beginnings of their names. The others would take too long.
const SMALL: &[&str] = &[
    "clusters::what_a_plan_says",
    "errors::",
    "small::",
    "graphs::a",
    "graphs::prepare_all",
    "host_memory::",
    "lifetimes::",
    "order::what_a_plan_says",
    "sanitized::a_round_of_ties",
    "sanitized::dependent_launches",
    "sanitized::dependent_long_rows",
    "sanitized::graph",
    "sanitized::long_rows_of_servers",
    "sanitized::the_worked_example",
    "routing::captured_and_refused",
    "routing::few_tokens",
    "routing::vanishing_sums",
    "sharded::keys_and_indices",
    "sharded::long_shards",
    "sharded::narrow_keys_with_values",
    "sharded::one_rank_of_nccl",
    "sharded::other_memory",
    "sharded::refused_before_the_exchange",
    "sharded::samples",
    "sharded::samples_out_of_order",
    "sharded::workspaces",
    "streams::buffers_of_another_stream",
    "streams::four_threads_on_one_engine",
    "workspace::",
];

/// The tests that take long there, by the beginnings of their names. They are marked as ignored, so
/// `--ignored` runs them.
const LONG: &[&str] = &[
    "every_kernel::",
    "fuzz::",
    "gpus::",
    "graphs::prepare_all",
    "hard_keys::",
    "hostile::",
    "sanitized::long_rows_of_servers",
    "small::ascending_in_every_kernel",
    "small::draws_without_a_sort",
    "small::fast_rows",
    "small::grid_options_of_every_key",
    "small::many_filters",
    "small::many_short_segments",
    "small::many_split_rows",
    "small::options_in_every_kernel",
    "small::partitions_",
    "small::rows_by_length",
    "small::sorts_in_two_launches",
    "small::sparse_and_packed_rows",
    "small::whole_rows_with_",
    "streamed::",
    "tuning::",
    "work::",
];

/// Some of these that are short, so that each kind of test runs without `--ignored`.
const SAMPLES_OF_LONG: &[&str] = &[
    "fuzz::ascending_on_GB10",
    "fuzz::on_L4",
    "gpus::A100_answers_the_indexer",
    "hostile::keys_change_in_each_family",
    "tuning::the_fastest_wins",
    "work::the_fast_path",
];

/// The entries of these lists, and of racecheck's, with which none of `tests` begins.
pub(crate) fn unknown_names(tests: &[&str]) -> Vec<&'static str> {
    let is_unknown = |begin: &&str| !tests.iter().any(|name| name.starts_with(begin));
    [SMALL, LONG, SAMPLES_OF_LONG, FOR_RACECHECK].concat().into_iter().filter(is_unknown).collect()
}

/// Whether a test takes long on the emulated driver.
pub(crate) fn is_long(name: &str) -> bool {
    LONG.iter().any(|begin| name.starts_with(begin)) && !SAMPLES_OF_LONG.contains(&name)
}

/// Whether a test runs on the emulated driver.
pub(crate) fn runs(name: &str) -> bool {
    SMALL.iter().any(|begin| name.starts_with(begin))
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
