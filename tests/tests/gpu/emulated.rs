//! Without a GPU the tests run on the emulated driver. The lists here are the exceptions.

use super::sanitizers::FOR_RACECHECK;
use cluster_topk::{Error, Gpu};
use cluster_topk_tests::runner::gpu::{REHEARSAL_VARIABLE, is_rehearsal};
use emulated_driver::{LIBRARY_VARIABLE, library, place};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, io};

/// The environment variable that marks the process whose driver is the emulated one.
const MARK: &str = "CLUSTER_TOPK_EMULATED_DRIVER";

/// The tests that cannot run there, each with its reason.
const NEED_A_GPU: &[(&str, &str)] = &[
    ("images::a_gpu_runs_its_cubins", "the emulated driver runs no machine code"),
    ("tuning::on_a_gpu_every_variant_is_right", "the emulated driver measures no time"),
];

/// The tests whose kernels would take too long there. They are [rehearsed](rehearse), and count as long.
const TOO_LARGE: &[&str] = &[
    "ascending::in_every_kernel",
    "clusters::every_width_of_every_kernel",
    "clusters::many_segments",
    "clusters::short_segments_at_every_start",
    "clusters::ties_across_blocks",
    "clusters::trivial_segments_beside_long_ones",
    "columns::of_any_size",
    "contracts_",
    "dependent::an_indexer_reads_what_the_call_before_has_written",
    "fuzz::ascending",
    "fuzz::cases",
    "fuzz::fast",
    "fuzz::indexer",
    "fuzz::network",
    "fuzz::prefill",
    "graphs::replay_",
    "graphs::two_graphs_replayed_at_once",
    "large_k::",
    "limits::a_billion_f32",
    "limits::a_million_planted_f32",
    "limits::every_",
    "limits::keys_apart",
    "limits::millions_",
    "limits::more_than_two_to_the_24_clusters",
    "limits::portable",
    "limits::sizes_beyond",
    "limits::sz5_",
    "limits::sz6_more_than_two_to_the_32_keys",
    "long_rows_",
    "matrix::",
    "options::",
    "order::a_k_of_each_segment",
    "order::around_",
    "order::few_items_of_long_segments",
    "order::many_items_of_long_segments",
    "order::normal_keys_of_many_segments",
    "order::through_stages",
    "order::ties_of_every_type",
    "prefill::many_rows",
    "prefill::starts_above_4_gib",
    "sanitized::all_candidates_are_ties",
    "sanitized::chunks_through_stages",
    "sanitized::every_tenth_case_",
    "sanitized::every_width_of_every_kernel",
    "sanitized::fuzz",
    "sanitized::large_k",
    "sanitized::long_rows",
    "sanitized::more_chunks_than_stages",
    "sanitized::portable",
    "sanitized::the_same_set_every_time",
    "sanitized::wrong_numbers",
    "serving::",
    "sets::",
    "sizes::al3_",
    "sizes::many_segments",
    "sizes::sz1_",
    "sizes::sz2_",
    "sizes::sz4_",
    "sizes::vl1_",
    "skewed::",
    "special::",
    "streams::four_streams_and_threads",
    "streams::the_first_calls_of_eight_threads",
    "ties::",
    "wrong_numbers::",
];

/// The tests that take long there. They are marked as ignored, so `--ignored` runs them.
const LONG: &[&str] = &[
    "dependent::calls_",
    "every_kernel::",
    "fuzz::",
    "gpus::",
    "graphs::prepare_all_serves_every_call_of_its_type",
    "hard_keys::",
    "hostile::",
    "order::host_buffers",
    "routing::many_routers",
    "routing::many_routers_by_blocks",
    "sanitized::every_kernel",
    "sanitized::fast_rows",
    "sanitized::long_rows_of_servers",
    "sanitized::prefill",
    "sanitized::rows_sorted_whole",
    "sanitized::skewed_segments",
    "sanitized::sorted_",
    "sizes::al1_",
    "small::ascending_in_every_kernel",
    "small::draws_without_a_sort",
    "small::fast_rows",
    "small::grid_options_of_every_key",
    "small::many_filters",
    "small::many_short_segments",
    "small::many_split_rows_in_trouble",
    "small::options_in_every_kernel",
    "small::partitions_",
    "small::rows_by_length",
    "small::sorts_in_two_launches",
    "small::sparse_and_packed_rows",
    "small::sparse_and_packed_rows_under_a_mask",
    "small::whole_rows_with_",
    "small::wrong_numbers_of_each_kind",
    "streamed::",
    "streams::buffers_dropped_after_the_call",
    "streams::la1_on_two_emulated_gpus",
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

/// The tests that take too long even for `--ignored`. `--lengthy` runs them.
const LENGTHY: &[&str] = &[
    "ascending::in_every_kernel",
    "clusters::every_width_of_every_kernel",
    "clusters::ties_across_blocks",
    "columns::of_any_size",
    "contracts_1::ties_at_every_tile",
    "contracts_2::as_many_items_as_there_are_keys",
    "contracts_2::many_long_segments",
    "fuzz::ascending",
    "fuzz::cases",
    "fuzz::fast",
    "fuzz::indexer",
    "graphs::replay_with_new_keys_sizes_and_k",
    "large_k::",
    "limits::every_start",
    "limits::keys_apart",
    "limits::millions_",
    "limits::portable",
    "long_rows_",
    "matrix::cover",
    "matrix::cover_on_clusters",
    "options::",
    "order::many_items_of_long_segments",
    "order::ties_of_every_type",
    "prefill::many_rows",
    "routing::many_routers",
    "routing::many_routers_by_blocks",
    "serving::fast_rows",
    "skewed::",
    "special::boundary_keys",
    "special::sf1_signed_zeros_among_others",
    "special::sf5_rows_mostly_nan",
    "special::sf8_every_16_bit_pattern_in_rows",
];

/// An entry of a list is a test's name. One that ends in `:` or `_` stands for all that begin so.
fn names(entry: &str, test: &str) -> bool {
    if entry.ends_with([':', '_']) { test.starts_with(entry) } else { test == entry }
}

/// The entries of these lists, and of racecheck's, that name none of `tests`.
pub(crate) fn unknown_names(tests: &[&str]) -> Vec<&'static str> {
    let is_unknown = |entry: &&str| !tests.iter().any(|name| names(entry, name));
    let lists = [TOO_LARGE, LONG, SAMPLES_OF_LONG, LENGTHY, FOR_RACECHECK].concat();
    lists.into_iter().chain(NEED_A_GPU.iter().map(|&(name, _)| name)).filter(is_unknown).collect()
}

/// Whether a test takes long on the emulated driver.
pub(crate) fn is_long(name: &str) -> bool {
    LONG.iter().any(|entry| names(entry, name)) && !SAMPLES_OF_LONG.contains(&name)
}

/// Whether only `--lengthy` runs a test there.
pub(crate) fn is_lengthy(name: &str) -> bool {
    LENGTHY.iter().any(|entry| names(entry, name))
}

/// Why a test cannot run on the emulated driver.
pub(crate) fn obstacle(name: &str) -> Option<&'static str> {
    NEED_A_GPU.iter().find(|&&(listed, _)| listed == name).map(|&(_, reason)| reason)
}

/// Whether the emulated driver only rehearses a test.
pub(crate) fn is_too_large(name: &str) -> bool {
    TOO_LARGE.iter().any(|entry| names(entry, name))
}

/// Makes the process of a test a [rehearsal](is_rehearsal). Unless the environment describes another GPU, it
/// has the plans of an H200.
pub(crate) fn rehearse(command: &mut Command) {
    command.env(REHEARSAL_VARIABLE, "1").env("EMULATED_RUNS_KERNELS", "0");
    // Memory that nothing writes costs nothing, but Linux refuses a buffer larger than the machine's.
    for (variable, usual) in [("EMULATED_GPU", "H200"), ("EMULATED_GIB", "8")] {
        command.env(variable, env::var_os(variable).unwrap_or_else(|| usual.into()));
    }
}

/// Whether a call on so many keys has an answer to check. A rehearsal copies no gigabytes to the CPU engine,
/// so such a test needs a small twin.
pub(crate) fn is_answered(keys: usize) -> bool {
    !is_rehearsal() || keys <= 1 << 24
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
