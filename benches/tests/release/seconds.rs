//! Tests that the time limit of each part of `release.sh` is long enough on an H200.

use cluster_topk_abi::plan::Costs;
use cluster_topk_benches::fit::FixedCalls;
use std::fs;
use std::path::Path;

/// Machines differ, and so do the launches.
const MARGIN: f64 = 1.15;

fn seconds_of(part: &str) -> f64 {
    let script = include_str!("../../../xtask/src/gather/release.sh");
    let plans = script.lines().filter(|line| line.trim_start().starts_with("plan"));
    let mut words = plans.flat_map(|line| line.split([' ', '(', ')']));
    words.find_map(|word| word.strip_prefix(part)?.strip_prefix('=')?.parse().ok()).expect(part)
}

#[test]
fn the_fit_has_time_for_its_launches() {
    // The seconds of each part and its launches in the run of 3d7d2f87. Most of that time is the host's.
    for (part, calls, of_a_launch) in
        [("fit", FixedCalls::Plain, 126.0 / 3423.0), ("fit-options", FixedCalls::Options, 118.0 / 4951.0)]
    {
        let of_shape = |shape| calls.calls_per_shape().into_iter().map(move |call| call.case(shape));
        let cases = calls.shapes(0).into_iter().flat_map(of_shape);
        let launches: usize = cases.map(|case| case.timed_by(Costs::H200).measured.len()).sum();
        let needed = MARGIN * of_a_launch * launches as f64;
        assert!(needed <= seconds_of(part), "{part} needs {needed:.0} s for {launches} launches");
    }
}

#[test]
fn a_part_has_the_time_that_it_took_in_the_recorded_runs() {
    let runs = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("runs")).unwrap();
    let summaries = String::from_iter(
        runs.filter_map(|run| fs::read_to_string(run.unwrap().path().join("summaries.txt")).ok()),
    );
    let passed = Vec::from_iter(summaries.lines().filter_map(|line| line.split_once(": passed after ")));
    assert!(!passed.is_empty());
    for (part, rest) in passed {
        let took: f64 = rest.split(' ').next().unwrap().parse().unwrap();
        // It runs for as long as it may.
        if part != "fit-random" && part != "anywhere" {
            assert!(MARGIN * took <= seconds_of(part), "{part} has taken {took} s");
        }
    }
}
