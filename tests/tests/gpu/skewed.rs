//! Tests keys that mislead a kernel's estimate of the k-th key, on every backend.

use super::device::Device;
use super::emulated;
use super::harness::Tests;
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::generators::{log_uniform, rng, skewed, some};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Number, Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::gpu::GpuRunner;
use core::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// From one of the overlapping rows to the next.
const PITCH: usize = 37;
/// How often the ties are tried on a GPU.
const ROUNDS: u64 = 20;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("skewed::segments", |device| every_width(device, 0..50, 1 << 20)).rehearsed().lengthy();
    tests.add("sanitized::skewed_segments", |device| every_width(device, 0..2, 1 << 16)).long();
    tests.add("small::skewed_segments", by_every_estimate);
    tests
        .add("skewed::a_run_of_ties_at_many_positions", |device| {
            for (rows, len) in [(40, 1 << 21), (64, 1 << 19), (300, 1 << 18)] {
                moving_run(&device.runner, rows, len, 2000 + rows * PITCH);
            }
        })
        .rehearsed()
        .lengthy();
    tests.add("small::a_run_of_ties_at_many_positions", |device| {
        moving_run(&device.runner, 16, 1 << 18, 2000 + 16 * PITCH)
    });
    // An abandoned convergence barrier can leave slots of such a row unwritten, in most rounds but not in
    // all.
    tests
        .add("sanitized::all_candidates_are_ties", |device| {
            let round = || all_candidates_are_ties(device);
            let rounds = emulated::rounds(ROUNDS);
            let failed = (0..rounds).filter(|_| catch_unwind(AssertUnwindSafe(&round)).is_err()).count();
            assert_eq!(failed, 0, "of {rounds} rounds");
        })
        .rehearsed();
    // So can a race, which racecheck and the emulated driver find in one.
    tests.add("sanitized::a_round_of_ties", all_candidates_are_ties);
}

/// They are in row 5.
fn all_candidates_are_ties(device: &Device) {
    let runner = device.runner.with(device.runner.gpu().clone().with_variant(Family::SampledCooperative));
    moving_run(&runner, 8, 1 << 18, 2000 + 300 * PITCH);
}

fn every_width(device: &Device, seeds: Range<u64>, max_len: usize) {
    for seed in seeds.map(|nth| 4 * nth) {
        segment::<u8>(device, seed, max_len);
        segment::<half::bf16>(device, seed + 1, max_len);
        segment::<f32>(device, seed + 2, max_len);
        segment::<i64>(device, seed + 3, max_len);
    }
}

fn segment<K: TestKey>(device: &Device, seed: u64, max_len: usize) {
    let case = skewed::<K>(seed, max_len / (1 + log_uniform(&mut rng(seed), 255)));
    for (runner, _) in device.runners(&case.request, case.keys.len()) {
        run(runner, &case.request, &case.keys);
    }
}

/// On each family that estimates the k-th key, as far as it serves the case.
fn by_every_estimate(device: &Device) {
    use Family::*;
    let long = [SampledCluster, SampledCooperative, ClusterRadix].map(|family| (family, 20_000));
    for (nth, (family, len)) in (0..).zip(long.into_iter().chain([(Warp, 1000), (Block, 4000)])) {
        let runner = device.runner.with(device.runner.gpu().clone().with_variant(family));
        for case in (0..some(16)).map(|seed| skewed::<f32>(16 * nth + seed, len)) {
            run(&runner, &case.request, &case.keys);
        }
    }
}

/// Overlapping rows that all hold one run of the best keys, each at another position. In some of them the
/// sample has the end of the run.
fn moving_run(runner: &GpuRunner, rows: usize, len: usize, start: usize) {
    let mut keys = vec![0f32; len + rows * PITCH];
    keys[start..][..200].fill(1.0);
    for pair in [Pair::Smaller, Pair::Larger] {
        let request = Request {
            requirement: Requirement::of(pair, Order::Unsorted),
            form: Form::Rows { count: rows, size: Number::plain(len), pitch: Some(PITCH) },
            ..Request::single(64)
        };
        run(runner, &request, &keys);
    }
}
