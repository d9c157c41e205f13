//! Keys that mislead a kernel's estimate of the k-th, on every backend.

use super::device::Device;
use super::harness::Tests;
use cluster_topk_tests::generators::{log_uniform, rng, skewed};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Form, Number, Order, Pair, Request, Requirement};
use core::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("skewed::segments", |device| every_width(device, 0..50, 1 << 20));
    tests.add("quick::skewed_segments", |device| every_width(device, 0..2, 1 << 16));
    tests.add("skewed::a_run_of_ties_at_many_positions", |device| {
        for (rows, len) in [(40, 1 << 21), (64, 1 << 19), (300, 1 << 18)] {
            moving_run(device, rows, len);
        }
    });
    tests.add("few::a_run_of_ties_at_many_positions", |device| moving_run(device, 16, 1 << 18));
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

/// Overlapping rows that all hold one run of the best keys, each at another position. In some of them the sample has the end of the run.
fn moving_run(device: &Device, rows: usize, len: usize) {
    const PITCH: usize = 37;
    let mut keys = vec![0f32; len + rows * PITCH];
    keys[2000 + rows * PITCH..][..200].fill(1.0);
    for pair in [Pair::Smaller, Pair::Larger] {
        let request = Request {
            requirement: Requirement::of(pair, Order::Unsorted),
            form: Form::Rows { count: rows, size: Number::plain(len), pitch: Some(PITCH) },
            ..Request::single(64)
        };
        run(&device.runner, &request, &keys);
    }
}
