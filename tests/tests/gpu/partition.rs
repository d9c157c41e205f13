//! Tests the grid kernel's partition, which handles a large `k`, and is also the fallback if the filter
//! fails.

use super::eligible::run_case;
use super::harness::Tests;
use super::jobs::captured;
use super::kernels::plain;
use cluster_topk::Direction::Largest;
use cluster_topk::gpu::ClusterCaps;
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify_in_place;
use cluster_topk::{Error, Gpu};
use cluster_topk_abi::hash_u32;
use cluster_topk_abi::plan::{Family, LaunchStyle, Variant};
use cluster_topk_tests::cover::PAIRS;
use cluster_topk_tests::generators::{Case, Distribution, Shape, key_from_score, keys, normal, rng};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Options, Order, Pair, Request, Requirement, Written};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::{bf16, f16};
use std::assert_matches;
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::partition_of_floats", |device| much_of_a_row::<f32>(device.runner.gpu(), 0..6));
    tests
        .add("small::partitions_of_every_key", |device| {
            let gpu = device.runner.gpu();
            much_of_a_row::<f32>(gpu, 6..22);
            much_of_a_row::<bf16>(gpu, 22..33);
            much_of_a_row::<i8>(gpu, 33..44);
            much_of_a_row::<f64>(gpu, 44..55);
            much_of_a_row::<i64>(gpu, 55..66);
        })
        .long();
    tests.add("small::partitions_and_filters_of_any_k", |device| either_form(device.runner.gpu())).long();
    tests
        .add("small::partitions_after_wrong_samples", |device| {
            wrong_guesses(device.runner.gpu());
            wrong_bounds::<f32>(device.runner.gpu());
            wrong_bounds::<f16>(device.runner.gpu());
        })
        .long();
    tests.add_skippable("workspace::a_job_takes_kernels_that_fit", |device| {
        device.has_clusters()?;
        a_job_with_less_workspace(device.runner.gpu());
        Ok(())
    });
}

/// Returns the engine with the grid kernel forced, and limited to `multiprocessors` SMs.
pub(crate) fn grid(gpu: &Gpu, multiprocessors: u32) -> Gpu {
    gpu.clone().with_max_multiprocessors(multiprocessors).unwrap().with_variant(Family::SampledCooperative)
}

/// Returns the variant of the grid kernel that partitions at once, without trying the filter.
pub(crate) fn partition() -> Variant {
    Variant::for_family(Family::SampledCooperative)
        .find(|variant| variant.style == LaunchStyle::Partition)
        .unwrap()
}

/// The planner may give any call to the filter, or to the partition.
fn either_form(gpu: &Gpu) {
    let shapes = [(2, 1), (33, 32), (1500, 7), (9000, 9000), (40_001, 1), (40_001, 2048), (40_001, 4096)];
    let shapes = shapes.into_iter().chain([(70_000, 35_000), (70_000, 70_000)]);
    for (seed, (row, k)) in (0..).step_by(4).zip(shapes) {
        for variant in Variant::for_family(Family::SampledCooperative) {
            // Even seeds are unsorted, and odd ones sorted.
            for seed in seed..seed + if k <= 4096 { 4 } else { 1 } {
                let case = plain::<f32>(seed, Shape { segments: 1, row, k });
                let gpu = grid(gpu, 1 + seed as u32 / 2 % 3).with_variant(variant);
                assert_eq!(run_case(&gpu, &case), "sampled_cooperative_32");
            }
        }
    }
}

/// Selects a large fraction of a row with the partition. Each block has more keys than its buffer holds, so
/// ties need additional counting passes.
pub(crate) fn much_of_a_row<K: TestKey>(gpu: &Gpu, seeds: Range<u64>) {
    for seed in seeds {
        let nth = seed as usize;
        let blocks = [2, 1, 2, 3][nth % 4];
        let row = 33_001 * blocks + nth;
        let k = [row / 2, row / 5, row - 1, row, row / 2, 2 * row / 3, row + 9][nth % 7];
        let mut case = plain::<K>(seed, Shape { segments: 1, row, k });
        let distribution = Distribution::ALL[nth % Distribution::ALL.len()];
        case.keys = keys(&mut rng(seed), distribution, case.keys.len());
        case.request.requirement = Requirement::of(PAIRS[nth % PAIRS.len()], Order::Unsorted);
        if nth % 21 == 1 {
            case.request.requirement = Requirement::of(Pair::Larger, Order::StableSorted);
        }
        // Only calls for keys and indices of 32 bits can have options, such as the order of NaNs.
        if !nth.is_multiple_of(3) {
            case.request.options = Options::NONE;
            case.request.written = Written::ALL[5 * nth % Written::ALL.len()];
        }
        if nth % 9 == 4 {
            case.request.stride = 2;
            case.keys = keys(&mut rng(seed), distribution, 2 * case.keys.len());
        }
        let gpu = grid(gpu, blocks as u32).with_variant(partition());
        assert!(run_case(&gpu, &case).starts_with("sampled_cooperative"));
    }
}

/// The keys that the partition samples are the best of all, or the worst.
fn wrong_guesses(gpu: &Gpu) {
    const LEN: usize = 1 << 16;
    let mut keys = normal(1, LEN);
    for thread in 0..1024 {
        keys[thread as usize * 64 + (hash_u32(thread) >> 26) as usize] += 100.0;
    }
    for direction in [Direction::Largest, Direction::Smallest] {
        let case = Case { request: Request { direction, ..Request::single(LEN / 2) }, keys: keys.clone() };
        run_case(&grid(gpu, 2).with_variant(partition()), &case);
    }
}

/// The best keys lie in the lines that the filter samples, so that too few are within its bound. Items that
/// the kernel sorts must then all become candidates.
fn wrong_bounds<K: TestKey>(gpu: &Gpu) {
    const LEN: usize = 1 << 15;
    let is_sampled = |index: usize| index / 32 % 2 == (index / 64 + 1) * 0x9e37_79b9 / (1 << 31) % 2;
    for seed in 0..6 {
        let shape = Shape { segments: 1, row: LEN, k: 2000 };
        let mut case = plain::<K>(seed, shape);
        case.request.options.writes_kth_keys = seed >= 2;
        let score = |(index, normal): (usize, f32)| normal + if is_sampled(index) { 20.0 } else { 0.0 };
        case.keys = Vec::from_iter(normal(seed, LEN).into_iter().enumerate().map(score).map(key_from_score));
        case.request.direction = Direction::Largest;
        let filter = Variant::for_family(Family::SampledCooperative).next().unwrap();
        run_case(&grid(gpu, [2, 2, 1][seed as usize % 3]).with_variant(filter), &case);
    }
}

/// The engine prefers the grid, but a workspace with room for the items alone suffices for clusters.
fn a_job_with_less_workspace(gpu: &Gpu) {
    const LEN: usize = 1 << 17;
    const ITEM_BYTES: usize = 8 * LEN / 2;
    let narrow = ClusterCaps { max_cluster_width: Some(1), ..ClusterCaps::NONE };
    let gpu = gpu.clone().with_max_multiprocessors(4).unwrap().with_cluster_caps(narrow).unwrap();
    let gpu = gpu.with_variant(partition());
    let (env, stream) = (Env::gpu(gpu.clone()), gpu.stream());
    let shuffled = Vec::from_iter((0..LEN).map(|index| (index * 7919 % LEN) as u32));
    let mut keys = stream.clone_htod(&shuffled).unwrap();
    let mut workspace = stream.alloc_zeros::<u8>(ITEM_BYTES).unwrap();
    macro_rules! job {
        () => {
            sparsify_in_place(Largest, &mut keys, [1, LEN], LEN / 2)
        };
    }
    let plan = job!().plan(&env).unwrap();
    assert!(
        expect_gpu_plan(&plan).grid.is_some() && job!().workspace_bytes(&env).unwrap() > ITEM_BYTES,
        "{plan}"
    );
    let refused = job!().workspace(&mut workspace.slice_mut(16..)).run(&env);
    assert_matches!(refused, Err(Error::BufferTooShort { .. }));

    job!().workspace(&mut workspace).prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(&gpu, || unsafe { job!().workspace(&mut workspace).capture(&env) }.unwrap());
    graph.launch().unwrap();
    let expected = shuffled.iter().map(|&key| if key as usize >= LEN / 2 { key } else { 0 });
    assert!(stream.clone_dtoh(&keys).unwrap().into_iter().eq(expected));
}
