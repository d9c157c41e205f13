//! Keys that something outside the launch overwrites while it runs: the caller's data race.
//!
//! No answer is right then, and none is looked at. But every kernel must end, access nothing outside its buffers and its shared memory,
//! and write nothing but the output slots of its segments.

use crate::agents::{agents, configure};
use crate::cluster::{self, Emulated, Family, PAIRS, Shape};
use crate::held_tile::Holder;
use crate::params::{Prepared, output_widths, prepare};
use crate::runner::Configured;
use crate::some;
use crate::{cluster_filter, cluster_tile, grid, grid_prefilter, grid_tile, ordered, subwarp};
use cluster_topk_abi::params::{Flags, KernelParams, OrderParams};
use cluster_topk_abi::policy::{OrderMemory, Subwarps, Workspace};
use cluster_topk_emulate::{Launch, Memory, Options, Schedule, Use, launch};
use cluster_topk_tests::generators::{Case, Distribution, case, keys, pick, rng, short_segments};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::Layout;
use cluster_topk_tests::oracle;
use cluster_topk_tests::request::{Direction, IndexType, Order, Request, Requirement, Tie, Written};
use cluster_topk_tests::runner::{Inputs, Outputs, values_for};
use rand::RngExt;
use rand::rngs::StdRng;

/// More operations than any launch here takes by far: one that takes more hangs.
const HANGS: u64 = 30_000_000;

/// One segment of up to 1,000 keys: enough for several passes, lists that are too short, and ties on every block.
fn long<K: TestKey>(rng: &mut StdRng, seed: u64) -> Case<K> {
    let len = rng.random_range(100..1000);
    let distribution = Distribution::random(rng);
    let requirement = Requirement::of(pick(rng, &PAIRS), pick(rng, &[Order::Unsorted, Order::StableSorted]));
    let request = Request {
        requirement,
        direction: pick(rng, &[Direction::Largest, Direction::Smallest]),
        written: pick(rng, &[Written::KeysAndIndices(IndexType::U32), Written::Pairs(4)]),
        seed,
        ..Request::single(pick(rng, &[1, 2, 20, len / 10, len / 3, len - 1, len]))
    };
    Case { keys: keys(rng, distribution, len), request, distribution }
}

/// What the library's GPU engine would make of the case, but for the keys, which change from one distribution to others.
fn prepared<K: TestKey>(rng: &mut StdRng, case: &Case<K>) -> (Prepared, Outputs<K>) {
    let Case { request, keys: first, .. } = case;
    let out = Outputs::canaries(request, Layout::of(request, first.len()).elements);
    let inputs = Inputs { keys: first, values: &values_for(request, first.len()) };
    let mut prepared = prepare(request, inputs, &out);
    let distribution = Distribution::random(rng);
    let second: Vec<K> = keys(rng, distribution, first.len());
    // One that differs from the first in some keys only.
    let mixed: Vec<K> =
        first.iter().zip(&second).map(|(a, b)| if rng.random_bool(0.9) { *a } else { *b }).collect();
    // And one in which every key ties at what was the boundary.
    let k = request.k.upper().clamp(1, first.len().max(1));
    let boundary =
        oracle::selected(first, k, request.direction, Tie::Smaller).last().map(|&last| first[last]);
    let tied: Vec<K> = boundary.into_iter().cycle().take(first.len()).collect();
    let versions = [first, &second, &mixed, &tied].map(|keys| bytemuck::cast_slice(keys));
    let buffer = prepared.memory.add_changing("changing keys", &versions, prepared.params.keys_in % 4096);
    prepared.params.keys_in = prepared.memory.address(buffer);
    (prepared, out)
}

fn options(seed: u64) -> Options {
    Options { max_operations: HANGS, ..Schedule::nth(seed).into() }
}

/// Runs a kernel to its end.
fn run<P: Copy + 'static>(
    memory: &mut Memory,
    shape: Launch,
    options: Options,
    kernel: unsafe fn(&P),
    params: P,
    context: &dyn std::fmt::Debug,
) {
    // SAFETY: the launch has the agent's shape, and the parameters describe buffers that live as long.
    if let Err(fault) = launch(memory, shape, options, move || unsafe { kernel(&params) }) {
        panic!("{fault}\n  {context:?}");
    }
}

/// Checks that nothing but slots of the segments' rows was written.
fn check_rows<K: TestKey>(case: &Case<K>, prepared: &Prepared, out: &Outputs<K>) {
    let layout = Layout::of(&case.request, case.keys.len());
    let widths = output_widths(out);
    for (buffer, width) in [(prepared.keys_out, widths.0), (prepared.values_out, widths.1)] {
        let Some(buffer) = buffer else { continue };
        for (byte, _) in prepared.memory.written(buffer).iter().enumerate().filter(|(_, written)| **written) {
            let (row, slot) = (byte / width / layout.pitch.max(1), byte / width % layout.pitch.max(1));
            let segment = &layout.segments[row];
            let slots = if case.request.fill { segment.k } else { segment.k.min(segment.len) };
            assert!(slot < slots, "slot {slot} of row {row} was written: {:?}", case.request);
        }
    }
}

/// The case of a seed: a long segment, or segments of any form.
fn any_case<K: TestKey>(seed: u64) -> Case<K> {
    if seed.is_multiple_of(2) { long(&mut rng(seed ^ 0xc4a), seed) } else { case(seed, 300) }
}

/// A warp, or a block, for each segment.
fn by_warps_and_blocks<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let (rng, case) = (&mut rng(seed), any_case::<K>(seed));
        let (mut prepared, out) = prepared(rng, &case);
        let mut params = prepared.params;
        let fitting: Vec<_> = agents(K::TYPE.width(), prepared.max_size as usize)
            .filter(|agent| agent.threads <= 256)
            .collect();
        if params.num_segments == 0 || fitting.is_empty() {
            continue;
        }
        let agent = pick(rng, &fitting);
        let selected = prepared.max_k.min(prepared.max_size) as u32;
        let shape = configure(agent, &mut params, selected);
        run(&mut prepared.memory, shape, options(seed), agent.run, params, &(agent.name, &case.request));
        check_rows(&case, &prepared, &out);
    }
}

/// A cluster for each segment; where it does not sort its output itself, the order kernel does.
fn by_clusters<K: TestKey>(family: Family, seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let (rng, case) = (&mut rng(seed), any_case::<K>(seed));
        let (mut prepared, out) = prepared(rng, &case);
        if prepared.params.num_segments == 0 {
            continue;
        }
        let agent = &cluster::AGENTS[cluster::any_agent(seed)];
        let shape = Shape { family, ..Shape::random(seed) };
        let cluster = Emulated { agent, shape, schedule: Schedule::nth(seed) };
        let context = &(agent.name, shape, &case.request);
        let (word_bytes, items) = (size_of::<K>().max(4) as u32, prepared.max_k.min(prepared.max_size));
        if !prepared.params.flags.contains(Flags::SORTED) || items <= agent.policy.order().capacity().into() {
            let mut params = prepared.params;
            let (kernel, mut shape) = cluster.configure::<K>(&mut params);
            if params.flags.contains(Flags::SORTED) {
                params.launch.listed = items as u32;
                shape.shared_bytes += OrderMemory::of(agent.policy.order(), word_bytes, items as u32).bytes;
            }
            run(&mut prepared.memory, shape, options(seed), kernel, params, context);
        } else {
            let by = &ordered::AGENTS[seed as usize / 2 % 3];
            let workspace = Workspace::of(by.policy, word_bytes, items);
            let bytes = vec![0xEE; workspace.bytes(prepared.params.num_segments.into()) as usize];
            let room = prepared.memory.add("workspace", Use::Scratch, &bytes);
            let order = OrderParams::of(prepared.params, workspace, prepared.memory.address(room));
            let mut params = order.selection();
            let (kernel, shape) = cluster.configure::<K>(&mut params);
            run(&mut prepared.memory, shape, options(seed), kernel, params, context);
            let shape = Launch {
                blocks: params.num_segments,
                threads: by.policy.threads,
                cluster_width: 1,
                shared_bytes: OrderMemory::of(by.policy, word_bytes, workspace.items).bytes,
            };
            run(&mut prepared.memory, shape, options(seed), by.kernel::<K>(), order, context);
        }
        check_rows(&case, &prepared, &out);
    }
}

/// Any number of blocks for each segment.
fn by_groups<K: TestKey>(seeds: core::ops::Range<u64>) {
    for seed in seeds {
        let (rng, case) = (&mut rng(seed), any_case::<K>(seed));
        let (mut prepared, out) = prepared(rng, &case);
        let agent = &grid::AGENTS[seed as usize / 2 % grid::AGENTS.len()];
        let items = prepared.max_k.min(prepared.max_size);
        let is_sorted = prepared.params.flags.contains(Flags::SORTED);
        if prepared.params.num_segments == 0 || is_sorted && items > agent.policy.order().capacity().into() {
            continue;
        }
        let shape = grid::Shape::random(seed);
        let grid = grid::Emulated { agent, shape, schedule: Schedule::nth(seed) };
        let (kernel, launch, params) = grid.configure::<K>(&mut prepared);
        let options = Options { cooperative: true, ..options(seed) };
        let context = &(agent.policy, shape, &case.request);
        run(&mut prepared.memory, launch, options, kernel, params, context);
        check_rows(&case, &prepared, &out);
    }
}

/// A cluster for each segment, whose blocks hold all keys.
fn by_cluster_tiles<K: TestKey>(seeds: core::ops::Range<u64>) {
    by_rows::<K, cluster_tile::Emulated>(seeds, cluster_tile::Emulated::configure::<K>);
}

/// A cluster for each segment, whose blocks read the keys once.
fn by_cluster_filters<K: TestKey>(seeds: core::ops::Range<u64>) {
    by_rows::<K, cluster_filter::Emulated>(seeds, cluster_filter::Emulated::configure::<K>);
}

/// A cluster for each segment, whose first block selects from the candidates of all.
fn by_rows<K: TestKey, R: Holder>(
    seeds: core::ops::Range<u64>,
    configure: impl Fn(&R, &mut Prepared) -> (unsafe fn(&KernelParams), Launch),
) {
    for seed in seeds {
        let (rng, case) = (&mut rng(seed), any_case::<K>(seed));
        let (mut prepared, out) = prepared(rng, &case);
        let runner = R::random::<K>(seed, prepared.max_size);
        let items = prepared.max_k.min(prepared.max_size);
        if prepared.params.num_segments == 0 || items > u64::from(runner.order::<K>().capacity()).min(512) {
            continue;
        }
        let (kernel, shape) = configure(&runner, &mut prepared);
        let params = prepared.params;
        run(&mut prepared.memory, shape, options(seed), kernel, params, &(shape, &case.request));
        check_rows(&case, &prepared, &out);
    }
}

/// Several blocks for each segment, which hold all keys.
fn by_grid_tiles<K: TestKey>(seeds: core::ops::Range<u64>) {
    by_two_launches::<K, grid_tile::Emulated>(seeds, grid_tile::Emulated::configure::<K>, options);
}

/// Several blocks for each segment, which prefilter their keys and load some of them again.
fn by_prefilters<K: TestKey>(seeds: core::ops::Range<u64>) {
    let options = |seed| Options { cooperative: true, ..options(seed) };
    by_two_launches::<K, grid_prefilter::Emulated>(seeds, grid_prefilter::Emulated::configure::<K>, options);
}

/// Several blocks for each segment, from whose candidates a second launch selects.
fn by_two_launches<K: TestKey, R: Holder>(
    seeds: core::ops::Range<u64>,
    configure: impl Fn(&R, &mut Prepared) -> [Configured; 2],
    options: impl Fn(u64) -> Options,
) {
    for seed in seeds {
        let (rng, case) = (&mut rng(seed), any_case::<K>(seed));
        let (mut prepared, out) = prepared(rng, &case);
        let runner = R::random::<K>(seed, prepared.max_size);
        let items = prepared.max_k.min(prepared.max_size);
        let is_sorted = prepared.params.flags.contains(Flags::SORTED);
        if prepared.params.num_segments == 0 || is_sorted && items > u64::from(runner.order::<K>().capacity())
        {
            continue;
        }
        for (kernel, shape, params) in configure(&runner, &mut prepared) {
            run(&mut prepared.memory, shape, options(seed), kernel, params, &(shape, &case.request));
        }
        check_rows(&case, &prepared, &out);
    }
}

#[test]
fn blocks_that_prefilter() {
    by_prefilters::<u8>(0..some(100));
    by_prefilters::<f32>(0..some(200));
    by_prefilters::<i64>(0..some(100));
}

#[test]
fn blocks_that_hold_all_keys() {
    by_grid_tiles::<u8>(0..some(100));
    by_grid_tiles::<f32>(0..some(200));
    by_grid_tiles::<i64>(0..some(100));
}

#[test]
fn clusters_that_hold_all_keys() {
    by_cluster_tiles::<u8>(0..some(100));
    by_cluster_tiles::<f32>(0..some(200));
    by_cluster_tiles::<i64>(0..some(100));
}

#[test]
fn clusters_that_read_once() {
    by_cluster_filters::<u8>(0..some(100));
    by_cluster_filters::<f32>(0..some(200));
    by_cluster_filters::<i64>(0..some(100));
}

#[test]
fn groups_of_blocks() {
    by_groups::<u8>(0..some(100));
    by_groups::<f32>(0..some(200));
    by_groups::<i64>(0..some(100));
}

#[test]
fn warps_and_blocks() {
    by_warps_and_blocks::<u8>(0..some(100));
    by_warps_and_blocks::<f32>(0..some(100));
    by_warps_and_blocks::<i64>(0..some(100));
}

#[test]
fn clusters_of_resident_keys() {
    by_clusters::<u8>(Family::Resident, 0..some(60));
    by_clusters::<f32>(Family::Resident, 0..some(120));
    by_clusters::<i64>(Family::Resident, 0..some(60));
}

#[test]
fn clusters_that_stream() {
    by_clusters::<u8>(Family::Streaming, 0..some(60));
    by_clusters::<f32>(Family::Streaming, 0..some(120));
    by_clusters::<i64>(Family::Streaming, 0..some(60));
}

#[test]
fn clusters_for_large_k() {
    by_clusters::<u8>(Family::LargeK, 0..some(60));
    by_clusters::<f32>(Family::LargeK, 0..some(120));
    by_clusters::<i64>(Family::LargeK, 0..some(60));
}

#[test]
fn subwarps() {
    for agent in subwarp::agents::<f32>() {
        for seed in 0..some(60) {
            let case = short_segments::<f32>(seed, 9, agent.capacity as usize, 8);
            let (mut prepared, out) = prepared(&mut rng(seed), &case);
            let mut params = prepared.params;
            let shape = configure(agent, &mut params, Subwarps::MAX_K);
            run(&mut prepared.memory, shape, options(seed), agent.run, params, &(agent.name, &case.request));
            check_rows(&case, &prepared, &out);
        }
    }
}
