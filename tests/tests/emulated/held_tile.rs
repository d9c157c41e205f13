//! What the tests of the agents whose blocks hold all keys in registers have in common.

use crate::cluster::{PAIRS, orders};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::policy::{OrderPolicy, SegmentLines};
use cluster_topk_emulate::{Report, Schedule};
use cluster_topk_test_kernels::held_tile::Agent;
use cluster_topk_tests::generators::{Distribution, case, keys, pick, rng};
use cluster_topk_tests::harness;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Request, Requirement};
use cluster_topk_tests::runner::Runner;
use core::ops::Range;
use rand::RngExt;

/// A runner whose blocks hold all keys.
pub(crate) trait Holder: Runner {
    /// One at random that holds segments of `len` keys.
    fn random<K>(seed: u64, len: u64) -> Self;

    /// How it sorts.
    fn order<K>(&self) -> OrderPolicy;
}

pub(crate) fn width_of<K>() -> KeyWidth {
    KeyWidth::ALL[size_of::<K>().trailing_zeros() as usize]
}

/// How the block sorts that selects from the candidates of all.
pub(crate) fn order<K, P>(agent: &Agent<P>) -> OrderPolicy {
    agent.tile(width_of::<K>()).selection().order()
}

/// Cases of `seeds`, of up to `max_keys` keys, each by one runner.
pub(crate) fn cases<R: Holder, K: TestKey>(seeds: Range<u64>, max_keys: usize) {
    for seed in seeds {
        let case = case::<K>(seed, max_keys);
        let runner = R::random::<K>(seed, case.keys.len() as u64);
        let orders = orders(&case.request, runner.order::<K>());
        let requirement =
            Requirement::of(PAIRS[seed as usize % 5], orders[seed as usize / 15 % orders.len()]);
        let request = Request { requirement, ..case.request };
        harness::run(&runner, &request, &case.keys);
    }
}

/// One segment that fills the blocks more or less, with every distribution, and ties across blocks. For large k the blocks have too little room for
/// their candidates.
pub(crate) fn long<R: Holder, K: TestKey>(seeds: Range<u64>) {
    for seed in seeds {
        let rng = &mut rng(seed);
        let len = rng.random_range(300..4000);
        let runner = R::random::<K>(seed, len as u64);
        let distribution = Distribution::ALL[seed as usize % Distribution::ALL.len()];
        let keys: Vec<K> = keys(rng, distribution, len);
        let k = pick(rng, &[1, 2, 20, len / 100, len / 10, len / 3, len - 1]);
        let direction = pick(rng, &[Direction::Largest, Direction::Smallest]);
        let request = Request { direction, seed, ..Request::single(k) };
        let order = pick(rng, orders(&request, runner.order::<K>()));
        let requirement = Requirement::of(PAIRS[seed as usize % 5], order);
        harness::run(&runner, &Request { requirement, ..request }, &keys);
    }
}

/// Clusters of each agent pass two barriers, over one segment of `len` keys. `run` judges a launch by an agent, of clusters of so many blocks.
pub(crate) fn cluster_barriers<A>(
    barriers: u64,
    agents: &'static [A],
    len: usize,
    run: impl Fn(&'static A, u32, Schedule, &Request, &[f32]) -> Result<Report, String>,
) {
    for agent in agents {
        for width in [2, 4] {
            for k in [1, 20, 60] {
                let keys: Vec<f32> = keys(&mut rng(7), Distribution::ALL[k % 10], len);
                let report = run(agent, width, Schedule::nth(k as u64), &Request::single(k), &keys);
                assert_eq!(report.unwrap().cluster_barriers, barriers);
            }
        }
    }
}

/// `len` different keys, of which one block gets the largest. `lines_of` deals them out, by their number and a rank.
pub(crate) fn largest_in_one_block(
    seed: u64,
    len: usize,
    lines_of: impl Fn(u32, u32) -> SegmentLines,
) -> Vec<f32> {
    let blocks = lines_of(0, 0).blocks;
    let of_block = |rank| {
        let lines = lines_of(len as u32, rank);
        (0..lines.keys).map(move |key| lines.index(key) as usize)
    };
    let first = seed as u32 % blocks;
    let mut keys = vec![0.0; len];
    for (nth, index) in (0..blocks).flat_map(|rank| of_block((first + rank) % blocks)).enumerate() {
        keys[index] = -(nth as f32);
    }
    keys
}
