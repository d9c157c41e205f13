//! Runs of equal keys. A sample that hits a short run overestimates how many keys it has, so its bound is too tight and lies among the ties.
//! Random keys almost never take this path.

use crate::held_tile::Holder;
use crate::{cluster_filter, cluster_tile, grid, grid_prefilter, grid_tile};
use cluster_topk_emulate::Schedule;
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Order, Pair, Request, Requirement};
use cluster_topk_tests::runner::Runner;

const K: usize = 40;

/// Moves a run of the best keys across an eighth of a segment of `len` keys. That is at least one stratum of every sample, so some positions
/// have sampled keys near each end of the run.
fn moving_run<T: TestKey, R: Runner>(len: usize, runner: impl Fn(u64) -> R) {
    for (seed, start) in (0..).zip((len / 2..len / 2 + len / 8).step_by(13)) {
        let mut keys = vec![T::from_bits64(1); len];
        keys[start..][..3 * K].fill(T::from_bits64(2));
        for pair in [Pair::Smaller, Pair::Larger] {
            let requirement = Requirement::of(pair, Order::Unsorted);
            harness::run(&runner(seed), &Request { requirement, seed, ..Request::single(K) }, &keys);
        }
    }
}

fn every_width<R: Runner>(len: usize, runner: impl Fn(u64) -> R) {
    moving_run::<u8, R>(len, &runner);
    moving_run::<half::bf16, R>(len, &runner);
    moving_run::<f32, R>(len, &runner);
    moving_run::<i64, R>(len, &runner);
}

#[test]
fn clusters_that_read_once() {
    let agent = &cluster_filter::AGENTS[0];
    every_width(8000, |seed| cluster_filter::Emulated {
        agent,
        width: 1 << (seed % 2),
        spare: 1000,
        schedule: Schedule::nth(seed),
    });
}

#[test]
fn grids() {
    every_width(8000, |seed| grid::Emulated {
        agent: &grid::AGENTS[0],
        shape: grid::Shape { members: 1 + seed as u32 % 3, candidates: 1000 },
        schedule: Schedule::nth(seed),
    });
}

#[test]
fn grids_that_prefilter() {
    every_width(4000, |seed| grid_prefilter::Emulated::random::<f32>(seed, 4000));
}

#[test]
fn blocks_that_hold_all_keys() {
    const LEN: usize = 2000;
    moving_run::<f32, _>(LEN, |seed| cluster_tile::Emulated::random::<f32>(seed, LEN as u64));
    moving_run::<f32, _>(LEN, |seed| grid_tile::Emulated::random::<f32>(seed, LEN as u64));
}
