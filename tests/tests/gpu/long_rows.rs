//! Tests the results of the serving kernel's fast path for long rows. `work::fast` checks that such rows do
//! take that path.

use super::device::Device;
use super::eligible::run_case;
use super::harness::{Outcome, Tests, quietly};
use super::kernels::{divided, divided_if_any, forcing};
use cluster_topk::gpu::PlannerOverride;
use cluster_topk::{Gpu, NanOrder};
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::plan::ServingBlockSize::{T256, T512, T1024};
use cluster_topk_tests::generators::{Case, Shape, deferred_sizes, key_from_score, normal};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Direction, Order, Pair, Requirement};
use half::{bf16, f16};
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    tests.add("small::long_rows", |device| in_small_blocks(device.runner.gpu(), 0..KINDS));
    tests
        .add("sanitized::long_rows", |device| in_every_launch(device, device.runner.gpu(), 0..2))
        .rehearsed();
    // On a GPU each group has a process, and one group of all these would outlast the others by far.
    for (part, seeds) in (1..).zip([2..2 * KINDS, 2 * KINDS..4 * KINDS, 4 * KINDS..6 * KINDS]) {
        let name = format!("long_rows_{part}::in_every_launch");
        tests
            .add(name, move |device| in_every_launch(device, device.runner.gpu(), seeds.clone()))
            .rehearsed()
            .lengthy();
    }
    tests.add_skippable("long_rows_4::under_dependent_launch", under_dependent_launch).rehearsed().lengthy();
    tests.add("small::skewed_scores", |device| skewed(device.runner.gpu()));
    tests.add("small::a_nan_with_its_sign_behind_the_sample", nan_behind_the_sample);
    tests.add("small::a_nan_with_its_sign_is_lost_if_fma_keeps_it", nan_with_another_fma);
}

/// The number of kinds of keys that [`case`] generates.
pub(crate) const KINDS: u64 = 11;

/// Returns an indexer's call on full rows. `score` maps an index in the row and a standard normal number to a
/// score. The highest scores are always the best keys, because the scores are negated if the call selects the
/// smallest.
pub(crate) fn of_scores<K: TestKey>(seed: u64, shape: Shape, score: impl Fn(usize, f32) -> f32) -> Case<K> {
    let mut case = Case::<K>::of_full_rows(seed, shape);
    let sign = if case.request.direction == Direction::Largest { 1.0 } else { -1.0 };
    let normals = normal(seed, shape.segments * shape.row).into_iter().enumerate();
    case.keys = normals.map(|(at, normal)| key_from_score(sign * score(at % shape.row, normal))).collect();
    case
}

/// Returns an indexer's call whose kind of keys depends on the seed. Together, the kinds exercise every step
/// of the fast path.
pub(crate) fn case<K: TestKey>(seed: u64, shape: Shape) -> Case<K> {
    let Shape { row, k, .. } = shape;
    let score = |index: usize, normal: f32| match seed % KINDS {
        // Many ties in the splitter.
        1 => (normal * 2.0).round(),
        // An outlier in every sample, which crowds the splitter with different keys.
        2 if index.is_multiple_of(150) && index / 150 < k / 2 => 60.0,
        // All candidates in one block, and too many of them.
        3 => index as f32 / row as f32,
        // Runs of good keys, of which a sample has too many or too few.
        4 if index % 1024 < 32 => normal + 6.0,
        5 if index == row / 3 => f32::NAN,
        // Plateaus: behind a ReLU, under a mask, throughout, and in the middle third only.
        7 => {
            if normal > 2.5 {
                normal
            } else {
                0.0
            }
        }
        8 => {
            if normal > 2.5 {
                normal
            } else {
                f32::NEG_INFINITY
            }
        }
        9 => 1.0,
        10 => {
            if 3 * index / row == 1 {
                3.0
            } else {
                normal
            }
        }
        _ => normal,
    };
    let mut case = of_scores::<K>(seed, shape, score);
    case.request.options.skips_negative_infinity = seed % KINDS == 8 && !seed.is_multiple_of(3);
    if seed.is_multiple_of(2) { case.into_prefill(shape) } else { case }
}

fn select<K: TestKey>(gpu: &Gpu, seed: u64, shape: Shape) {
    // The smallest block sorts no more.
    let sorted = (shape.k <= 1024).then_some(Order::StableSorted);
    for order in [Order::Unsorted, Order::SortedByIndex].into_iter().chain(sorted) {
        let mut case = case::<K>(seed, shape);
        case.request.requirement.order = Some(order);
        assert!(run_case(gpu, &case).starts_with("serving"));
    }
}

fn of_any_key(gpu: &Gpu, seed: u64, shape: Shape) {
    match seed % 4 {
        1 => select::<bf16>(gpu, seed, shape),
        2 => select::<f16>(gpu, seed, shape),
        _ => select::<f32>(gpu, seed, shape),
    }
}

/// A launch with few threads.
struct SmallLaunch {
    gpu: Gpu,
    /// The first of the seeds that are its own.
    first_seed: u64,
    /// A row that fits the registers of its block, or of its cluster.
    short_row: usize,
    /// A row that its blocks stream.
    row: usize,
}

/// A block, a cluster if the GPU has any, and a divided launch.
fn small_launches(gpu: &Gpu) -> Vec<SmallLaunch> {
    let gpu = gpu.clone().with_max_multiprocessors(2).unwrap();
    let all = [
        (gpu.clone(), Family::Serving(T256), 4000, 12_000),
        (gpu.clone().with_variant(PlannerOverride::Width(2)), Family::ServingCluster(T256), 8000, 12_000),
        (gpu.with_variant(divided(Family::Serving(T512))), Family::Serving(T512), 8192, 24_000),
    ];
    let launches = (0..).step_by(1001).zip(all).filter_map(|(first_seed, (gpu, family, short_row, row))| {
        Some(SmallLaunch { gpu: forcing(&gpu, family)?, first_seed, short_row, row })
    });
    launches.collect()
}

fn in_small_blocks(gpu: &Gpu, seeds: Range<u64>) {
    for SmallLaunch { gpu, first_seed, row, .. } in small_launches(gpu) {
        for seed in seeds.clone() {
            of_any_key(&gpu, first_seed + seed, Shape { segments: 1, row, k: 600 });
        }
    }
}

fn in_every_launch(device: &Device, gpu: &Gpu, seeds: Range<u64>) {
    let widest = device.widest_cluster();
    for (size, row) in [(T256, 70_000), (T512, 140_000), (T1024, 300_000)] {
        let blocks = gpu.clone().with_variant(Family::Serving(size));
        let clusters = |width| {
            Some(forcing(gpu, Family::ServingCluster(size))?.with_variant(PlannerOverride::Width(width)))
        };
        let dividing =
            divided_if_any(Family::Serving(size)).map(|divided| blocks.clone().with_variant(divided));
        let launches = [Some(blocks), clusters(2), clusters(widest), dividing].into_iter().flatten();
        for (first, gpu) in (0..).step_by(1002).zip(launches) {
            for seed in seeds.clone() {
                let k = [2048, 512, 4096, 1, 2047][seed as usize % 5];
                of_any_key(&gpu, first + seed, Shape { segments: 3, row, k });
            }
        }
    }
}

/// Keys that buckets of equal width do not spread, in the selection or in the sort.
fn skewed(gpu: &Gpu) {
    fn select<K: TestKey>(gpu: &Gpu, seed: u64, shape: Shape, score: fn(usize, f32) -> f32) {
        let mut case = of_scores::<K>(seed, shape, score);
        case.request.requirement.order = Some(Order::StableSorted);
        assert!(run_case(gpu, &case).starts_with("serving"));
    }
    let scores: [fn(usize, f32) -> f32; 4] = [
        |_, z| (3.0 * z).exp() / 1e4,
        |i, z| if i == 1234 { 1.0 } else { z.exp() / 1e6 },
        |i, z| if i == 1234 { f32::INFINITY } else { z },
        |_, z| z.round(),
    ];
    let mut seed = 0;
    for SmallLaunch { gpu, short_row, row, .. } in &small_launches(gpu) {
        for (score, row) in scores.into_iter().flat_map(|score| [(score, *short_row), (score, *row)]) {
            seed += 1;
            let shape = Shape { segments: 1, row, k: [600, 1024, 333][seed as usize % 3] };
            if seed % 5 == 0 {
                select::<bf16>(gpu, seed, shape, score)
            } else {
                select::<f32>(gpu, seed, shape, score)
            }
        }
    }
}

/// The adapters launch their kernels so. `dependent` has calls that follow each other.
fn under_dependent_launch(device: &'static Device) -> Outcome {
    device.has_clusters()?;
    in_every_launch(device, &device.runner.gpu().clone().with_dependent_launches(), 0..2 * KINDS);
    Ok(())
}

/// A row whose only NaN has its sign set, and is the best key. It is the last one, behind the last four
/// aligned keys, where no sample reaches. So only the filter can find it.
fn case_with_nan<K: TestKey>(aligned: usize, direction: Direction, order: Order) -> Case<K> {
    let len = aligned + 3;
    let row = len.next_multiple_of(8);
    let mut case = Case::<K>::of_full_rows(0, Shape { segments: 1, row, k: 600 });
    case.set_sizes(deferred_sizes(&[len], row));
    case.keys = normal(0, row).into_iter().map(key_from_score).collect();
    case.keys[len - 1] = K::from_bits64(u64::MAX);
    let request = &mut case.request;
    request.direction = direction;
    request.requirement = Requirement::of(Pair::Smaller, order);
    request.options.by_magnitude = false;
    request.options.nans = match direction {
        Direction::Largest => NanOrder::Largest,
        Direction::Smallest => NanOrder::Smallest,
    };
    case
}

/// The filter reads the sign of an `fma`, and a NaN passes only if that clears it. PTX does not promise so.
fn nan_behind_the_sample(device: &Device) {
    for SmallLaunch { gpu, row, .. } in small_launches(device.runner.gpu()) {
        for order in [Order::Unsorted, Order::SortedByIndex] {
            for direction in [Direction::Largest, Direction::Smallest] {
                assert!(run_case(&gpu, &case_with_nan::<f32>(row, direction, order)).starts_with("serving"));
                assert!(run_case(&gpu, &case_with_nan::<bf16>(row, direction, order)).starts_with("serving"));
                assert!(run_case(&gpu, &case_with_nan::<f16>(row, direction, order)).starts_with("serving"));
            }
        }
    }
}

/// Shows that the test above would fail on a GPU whose `fma` hands a NaN on as it is.
fn nan_with_another_fma(device: &Device) {
    // SAFETY: only the value of a NaN changes, and the kernels stay within their buffers for any keys.
    let edited = unsafe { device.runner.gpu().clone().with_edited_ptx(keeping_nans) };
    for SmallLaunch { gpu, row, .. } in small_launches(&edited) {
        let mut case = case_with_nan::<f32>(row, Direction::Largest, Order::Unsorted);
        assert!(quietly(|| run_case(&gpu, &case)).is_err(), "the NaN was found without the filter");
        case.keys.iter_mut().filter(|key| key.is_nan()).for_each(|key| *key = key.abs());
        run_case(&gpu, &case);
    }
}

/// The same module, in which each `fma` returns its first factor if that is a NaN.
fn keeping_nans(module: &str) -> String {
    let edit = |line: &str| {
        let Some(operands) = line.trim().strip_prefix("fma.rn.f32") else { return line.to_owned() };
        let mut names = operands.split(',').map(str::trim);
        let (result, factor) = (names.next().unwrap(), names.next().unwrap());
        format!(
            "{{\n.reg .pred is_nan;\nsetp.nan.f32 is_nan, {factor}, {factor};\n\
             @is_nan mov.b32 {result}, {factor};\n@!is_nan fma.rn.f32 {operands}\n}}"
        )
    };
    Vec::from_iter(module.lines().map(edit)).join("\n")
}
