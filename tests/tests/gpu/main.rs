//! The tests of the GPU engine. If there is no GPU, they run on the emulated driver. That driver only
//! *rehearses* the large tests: it accepts their launches, but the CPU engine computes the results.
//!
//! ```text
//! gpu                              all tests, one after the other
//! gpu small::                      the tests that are sized for the emulated driver (they also run on a GPU)
//! gpu sanitized::                  the tests for compute-sanitizer (each tool should take under two minutes)
//! gpu --for-racecheck              the subset of `sanitized::` for racecheck
//! gpu --ignored                    the tests that take long on the emulated driver
//! gpu --lengthy                    only the tests that take even longer there
//! gpu --require-gpu                fails if there is no GPU
//! gpu --emulated                   uses the emulated driver even if there is a GPU
//! gpu --sanitizer-canary=oob       launches a faulty kernel that memcheck must report;
//!                                  race, uninit and sync are for racecheck, initcheck and synccheck
//! ```
//!
//! The usual arguments of Rust's test programs work too. `--test-threads` has an effect only on the emulated
//! driver, where each test runs in its own process.

mod ascending;
mod beyond;
mod cases;
mod clusters;
mod column_kernel;
mod columns;
mod contracts;
mod cooperative_limit;
mod dependent;
mod derived_lengths;
mod device;
mod eligible;
mod emulated;
mod errors;
mod every_kernel;
mod fast_path;
mod faults;
mod fuzz;
mod gpus;
mod graphs;
mod grid_options;
mod hard_keys;
mod harness;
mod host_memory;
mod hostile;
mod images;
mod jobs;
mod kernels;
mod large_k;
mod large_sorts;
mod least_workspace;
mod lifetimes;
mod limits;
mod long;
mod long_rows;
mod machines;
mod matrix;
mod mutated;
mod nccl;
mod network;
mod options;
mod order;
mod partition;
mod prefill;
mod roll_call;
mod routing;
mod sanitizers;
mod serving;
mod sets;
mod sharded;
mod skewed;
mod slow;
mod sparse;
mod split_rows;
mod streamed;
mod streams;
mod tuning;
mod wide_numbers;
mod work;
mod workspace;
mod wrong_numbers;

use harness::{Options, Tests};
use libtest_mimic::Arguments;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments: Vec<String> = std::env::args().collect();
    if let Some(name) = arguments.iter().find_map(|argument| argument.strip_prefix("--sanitizer-canary=")) {
        return faults::launch(name);
    }
    let (require_gpu, forced) = (take(&mut arguments, "--require-gpu"), take(&mut arguments, "--emulated"));
    if take(&mut arguments, "--for-racecheck") {
        arguments.push("--exact".into());
        arguments.extend(sanitizers::FOR_RACECHECK.iter().map(|&name| name.into()));
    }
    if !require_gpu && emulated::is_wanted(forced) {
        return emulated::run(&arguments).unwrap_or_else(|error| {
            eprintln!("the tests cannot emulate a GPU: {error}");
            ExitCode::FAILURE
        });
    }
    let only_lengthy = take(&mut arguments, "--lengthy");
    let mut tests = Tests::default();
    sanitizers::add(&mut tests);
    matrix::add(&mut tests);
    every_kernel::add(&mut tests);
    contracts::add(&mut tests);
    cases::add(&mut tests);
    sparse::add(&mut tests);
    skewed::add(&mut tests);
    partition::add(&mut tests);
    grid_options::add(&mut tests);
    clusters::add(&mut tests);
    order::add(&mut tests);
    eligible::add(&mut tests);
    columns::add(&mut tests);
    column_kernel::add(&mut tests);
    options::add(&mut tests);
    derived_lengths::add(&mut tests);
    serving::add(&mut tests);
    long_rows::add(&mut tests);
    split_rows::add(&mut tests);
    ascending::add(&mut tests);
    prefill::add(&mut tests);
    fuzz::add(&mut tests);
    hostile::add(&mut tests);
    hard_keys::add(&mut tests);
    work::add(&mut tests);
    streamed::add(&mut tests);
    sets::add(&mut tests);
    large_k::add(&mut tests);
    large_sorts::add(&mut tests);
    limits::add(&mut tests);
    beyond::add(&mut tests);
    wide_numbers::add(&mut tests);
    wrong_numbers::add(&mut tests);
    graphs::add(&mut tests);
    dependent::add(&mut tests);
    errors::add(&mut tests);
    workspace::add(&mut tests);
    tuning::add(&mut tests);
    streams::add(&mut tests);
    lifetimes::add(&mut tests);
    host_memory::add(&mut tests);
    routing::add(&mut tests);
    jobs::add(&mut tests);
    sharded::add(&mut tests);
    gpus::add(&mut tests);
    machines::add(&mut tests);
    cooperative_limit::add(&mut tests);
    roll_call::add(&mut tests);
    least_workspace::add(&mut tests);
    images::add(&mut tests);
    fast_path::add(&mut tests);
    nccl::add(&mut tests);
    network::add(&mut tests);

    let filters = take_filters(&mut arguments);
    let mut arguments = Arguments::from_iter(arguments);
    if !harness::spawns_process_per_test() {
        arguments.test_threads = Some(1);
    }
    let mut trials = tests.into_trials(Options { require_gpu, only_lengthy });
    arguments.include_ignored |= only_lengthy;
    let matches =
        |name: &str, filter: &str| if arguments.exact { name == filter } else { name.contains(filter) };
    trials.retain(|trial| filters.is_empty() || filters.iter().any(|filter| matches(trial.name(), filter)));
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// Removes a flag from a command line, and tells whether it was there.
fn take(arguments: &mut Vec<String>, flag: &str) -> bool {
    arguments.extract_if(.., |argument| argument == flag).count() > 0
}

/// Removes the names of tests from a command line. libtest-mimic takes only one, Rust's own test programs any
/// number.
fn take_filters(arguments: &mut Vec<String>) -> Vec<String> {
    const WITH_VALUE: [&str; 6] = ["--skip", "--test-threads", "--color", "--format", "--logfile", "-Z"];
    let mut is_value = false;
    let is_filter = |argument: &mut String| {
        let is_filter = !is_value && !argument.starts_with('-');
        is_value = WITH_VALUE.contains(&argument.as_str());
        is_filter
    };
    arguments.extract_if(1.., is_filter).collect()
}
