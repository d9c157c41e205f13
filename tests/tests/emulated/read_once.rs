//! Sorted and equal keys must not make a planned launch read all keys again. Its results would be right, but take ten times as long.

use crate::held_tile::width_of;
use crate::runner::judge;
use crate::{cluster_filter, grid};
use cluster_topk_abi::plan::{Demand, Family, Loads, Planner};
use cluster_topk_abi::policy::{ClusterFilter, GridPolicy};
use cluster_topk_emulate::{Report, Schedule};
use cluster_topk_tests::generators::{Distribution, keys, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Order, Pair, Request, Requirement};

/// Checks that `run` takes less than twice as many operations for sorted or equal keys as for random ones. Each further pass over all keys would
/// add about as many as the filter takes.
fn reads_once<K: TestKey>(len: usize, k: usize, run: impl Fn(&Request, &[K]) -> Result<Report, String>) {
    let random: Vec<K> = keys(&mut rng(1), Distribution::Bits, len);
    let mut sorted = random.clone();
    sorted.sort_unstable_by(|one, other| one.key_cmp(*other));
    let operations = |keys: &[K], direction, pair| {
        let requirement = Requirement::of(pair, Order::StableSorted);
        run(&Request { direction, requirement, ..Request::single(k) }, keys).unwrap().operations
    };
    let limit = 2 * operations(&random, Direction::Largest, Pair::Smaller);
    let equal = vec![random[0]; len];
    for (name, keys, direction, pair) in [
        ("best last", &sorted, Direction::Largest, Pair::Smaller),
        ("best first", &sorted, Direction::Smallest, Pair::Smaller),
        ("equal", &equal, Direction::Largest, Pair::Smaller),
        ("equal, larger indices", &equal, Direction::Largest, Pair::Larger),
    ] {
        let operations = operations(keys, direction, pair);
        assert!(operations < limit, "{k} of {len} keys of {} bits, {name}: {operations} of {limit}", K::BITS);
    }
}

fn by_clusters<K: TestKey>(len: usize, k: usize) {
    let (agent, width, schedule) = (&cluster_filter::DEFAULT, 2, Schedule::nth(1));
    let row_len = ClusterFilter::row_len(width_of::<K>(), k as u32, len as u32, width);
    let runner = cluster_filter::Emulated { agent, width, spare: row_len - agent.threads / width, schedule };
    reads_once::<K>(len, k, |request, keys| {
        judge(request, keys, |inputs, out| runner.launch(schedule.into(), request, inputs, out))
    });
}

fn by_small_blocks<K: TestKey>(len: usize, k: usize) {
    let demand = Demand {
        key_width: width_of::<K>(),
        max_segment_size: len as u64,
        num_segments: 1000,
        loads: Loads::Bulk,
        max_k: k as u64,
        sorts: true,
        mean_length: None,
        lengths_vary: false,
        has_options: false,
        by_index: false,
        has_absent_keys: false,
        around: cluster_topk_abi::plan::Around::Nothing,
        is_known: true,
    };
    let plan = Family::SampledBlock.launch(&Planner::H200, &demand).unwrap();
    let shape = grid::Shape { members: 1, candidates: plan.block_keys - plan.shape.threads };
    let runner = grid::Emulated { agent: &grid::BATCH, shape, schedule: Schedule::nth(1) };
    reads_once::<K>(len, k, |request, keys| {
        judge(request, keys, |inputs, out| runner.launch(runner.schedule.into(), request, inputs, out))
    });
}

#[test]
fn clusters() {
    by_clusters::<f32>(1 << 20, 1024);
    by_clusters::<half::bf16>(1 << 20, 50);
}

#[test]
fn small_blocks() {
    for k in [1, 50, 500] {
        by_small_blocks::<half::bf16>(1 << 18, k);
        by_small_blocks::<f32>(1 << 18, k);
    }
}

/// So many blocks take the sample together.
#[test]
fn many_blocks() {
    let shape = grid::Shape { members: GridPolicy::SAMPLING_TOGETHER, candidates: 8000 };
    let runner = grid::Emulated { agent: &grid::AGENTS[1], shape, schedule: Schedule::nth(1) };
    reads_once::<f32>(1 << 18, 3, |request, keys| {
        let options = grid::cooperative(runner.schedule);
        judge(request, keys, |inputs, out| runner.launch(options, request, inputs, out))
    });
}
