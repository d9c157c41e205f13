//! Every selecting agent on [keys that mislead its estimate of the k-th](cluster_topk_tests::generators::skewed).

use crate::agents::agents;
use crate::held_tile::Holder;
use crate::{cluster, cluster_filter, cluster_tile, grid, grid_prefilter, grid_tile, runner, some};
use cluster_topk_abi::policy::{GridPolicy, OrderPolicy};
use cluster_topk_emulate::Schedule;
use cluster_topk_tests::generators::{Case, pick, rng, skewed};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Order, Request, Requirement};
use cluster_topk_tests::runner::Runner;
use core::ops::Range;
use rand::RngExt;

/// Runs the case of a seed, unsorted if it has more items than `order` sorts.
fn run<K: TestKey>(runner: &impl Runner, order: OrderPolicy, seed: u64, len: usize) {
    let Case { mut request, keys, .. } = skewed::<K>(seed, len);
    if request.k.upper() > order.capacity() as usize {
        let requirement = Requirement::of(request.requirement.membership(), Order::Unsorted);
        request = Request { requirement, ..request };
    }
    harness::run(runner, &request, &keys);
}

fn length(seed: u64, range: Range<usize>) -> usize {
    rng(seed ^ 0x1e47).random_range(range)
}

fn baseline<K: TestKey>(seed: u64) {
    let agent = pick(&mut rng(seed), &agents(K::TYPE.width(), 0).collect::<Vec<_>>());
    let capacity = agent.capacity as usize;
    let len = length(seed, capacity / 2..capacity + capacity / 4).min(capacity);
    let Case { request, keys, .. } = skewed::<K>(seed, len);
    harness::run(&runner::Emulated { agent, schedule: Schedule::nth(seed) }, &request, &keys);
}

fn clusters<K: TestKey>(seed: u64) {
    let (agent, shape) = (&cluster::AGENTS[cluster::any_agent(seed)], cluster::Shape::random(seed));
    let runner = cluster::Emulated { agent, shape, schedule: Schedule::nth(seed) };
    run::<K>(&runner, agent.policy.order(), seed, length(seed, 300..4000));
}

fn by_holder<R: Holder, K: TestKey>(seed: u64, lengths: Range<usize>) {
    let len = length(seed, lengths);
    let runner = R::random::<K>(seed, len as u64);
    run::<K>(&runner, runner.order::<K>(), seed, len);
}

fn cluster_tiles<K: TestKey>(seed: u64) {
    by_holder::<cluster_tile::Emulated, K>(seed, 300..4000);
}

fn grid_tiles<K: TestKey>(seed: u64) {
    by_holder::<grid_tile::Emulated, K>(seed, 300..4000);
}

fn grid_prefilters<K: TestKey>(seed: u64) {
    by_holder::<grid_prefilter::Emulated, K>(seed, 2000..12_000);
}

fn cluster_filters<K: TestKey>(seed: u64) {
    by_holder::<cluster_filter::Emulated, K>(seed, 2000..12_000);
}

fn grids<K: TestKey>(seed: u64) {
    let rng = &mut rng(seed);
    let (agent, mut shape) =
        (&grid::AGENTS[rng.random_range(0..grid::AGENTS.len())], grid::Shape::random(seed));
    let mut lengths = 2000..12_000;
    if rng.random_bool(0.1) {
        // These blocks take the sample together.
        (shape.members, lengths) = (2 * GridPolicy::SAMPLING_TOGETHER, 20_000..40_000);
    }
    let runner = grid::Emulated { agent, shape, schedule: Schedule::nth(seed) };
    run::<K>(&runner, agent.policy.order(), seed, length(seed, lengths));
}

macro_rules! tests {
    ($($name:ident: $case:ident),*) => {
        /// One case for each kind of agent.
        pub(crate) fn every_agent<K: TestKey>(seed: u64) {
            $($case::<K>(seed);)*
        }

        $(#[test]
        fn $name() {
            for seed in (0..some(40)).map(|nth| 4 * nth) {
                $case::<u8>(seed);
                $case::<half::bf16>(seed + 1);
                $case::<f32>(seed + 2);
                $case::<i64>(seed + 3);
            }
        })*
    };
}
tests! {
    by_the_baseline: baseline,
    by_clusters: clusters,
    by_cluster_tiles: cluster_tiles,
    by_grid_tiles: grid_tiles,
    by_grid_prefilters: grid_prefilters,
    by_cluster_filters: cluster_filters,
    by_grids: grids
}
