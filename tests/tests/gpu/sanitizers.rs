//! Defines which tests run under compute-sanitizer: the group `sanitized`, or a subset of it for racecheck.
//!
//! Each tool should finish within two minutes. No test in the group may therefore measure time or run the
//! tuner, whose hundreds of launches would take far too long under a sanitizer.

use super::device::Device;
use super::eligible::run_case;
use super::harness::Tests;
use super::kernels::divided;
use cluster_topk::Gpu;
use cluster_topk::gpu::PlannerOverride;
use cluster_topk_abi::plan::Family;
use cluster_topk_abi::plan::ServingBlockSize::{self, T256, T512, T1024};
use cluster_topk_tests::generators::{Case, Shape, deferred_sizes, key_from_score, normal};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Order, Pages, Pair, Requirement, StartsForm};
use half::bf16;

/// The tests that run under racecheck, which is many times slower than the other tools.
pub(crate) const FOR_RACECHECK: &[&str] = &[
    "sanitized::a_round_of_ties",
    "sanitized::column_kernel",
    "sanitized::every_kernel",
    "sanitized::long_rows_of_servers",
    "sanitized::rows_sorted_whole",
    "sanitized::skewed_segments",
    "sanitized::the_worked_example",
];

pub(crate) fn add(tests: &mut Tests) {
    tests.add("sanitized::long_rows_of_servers", long_rows_of_servers).long();
}

/// The lengths of an indexer's rows.
#[derive(Clone, Copy)]
enum Lengths {
    Full,
    /// Behind starts: a tenth of the rows are full, and the others have up to four times `k` keys.
    Mixed,
    /// Behind starts: from a few keys to all, in equal steps.
    Uniform,
}

/// The adapters' calls, with pages and under dependent launch, in the launches that an H200 has for them.
/// Other GPUs take narrower clusters, or leave these calls out.
fn long_rows_of_servers(device: &'static Device) {
    use Lengths::{Full, Mixed, Uniform};
    use Order::{SortedByIndex, Unsorted};

    let gpu = device.runner.gpu().clone().with_dependent_launches();
    let blocks = |size: ServingBlockSize| gpu.clone().with_variant(Family::Serving(size));
    let dividing = |size: ServingBlockSize| blocks(size).with_variant(divided(Family::Serving(size)));
    assert_eq!(
        [
            indexer::<f32>(&dividing(T1024), [1, 1 << 20, 2048], Full, SortedByIndex),
            indexer::<f32>(&blocks(T512), [140, 20_000, 1024], Uniform, SortedByIndex),
            indexer::<f32>(&blocks(T256), [2, 4096, 256], Full, Unsorted),
        ],
        ["serving_divided_ascending_32_t1024", "serving_ascending_32_t512", "serving_32_t256"]
    );
    if device.has_clusters().is_err() {
        return;
    }
    let clusters = |size: ServingBlockSize, width: u32| {
        let width = PlannerOverride::Width(width.min(device.widest_cluster()));
        gpu.clone().with_variant(Family::ServingCluster(size)).with_variant(width)
    };
    assert_eq!(
        [
            indexer::<f32>(&clusters(T256, 16), [4, 40_000, 2048], Full, SortedByIndex),
            indexer::<f32>(&clusters(T512, 16), [3, 1 << 18, 1024], Full, SortedByIndex),
            indexer::<f32>(&clusters(T512, 8), [24, 1 << 16, 512], Mixed, Unsorted),
            indexer::<bf16>(&clusters(T1024, 4), [16, 1 << 18, 512], Mixed, Unsorted),
        ],
        [
            "serving_cluster_ascending_32_t256",
            "serving_cluster_ascending_32_t512",
            "serving_cluster_32_t512",
            "serving_cluster_16_t1024",
        ]
    );
}

/// Selects from normal keys, and returns the kernel.
fn indexer<K: TestKey>(
    gpu: &Gpu,
    [segments, row, k]: [usize; 3],
    lengths: Lengths,
    order: Order,
) -> &'static str {
    const PAGE: usize = 64;
    let shape = Shape { segments, row, k };
    let mut case = Case::<K>::of_full_rows(0, shape);
    case.keys = normal(0, segments * row).into_iter().map(key_from_score).collect();
    let pages = row.div_ceil(PAGE);
    let mut table = Pages::descending(segments * pages, pages, PAGE);

    let start = |segment: usize| segment % 7;
    let length = |segment: usize| match lengths {
        Lengths::Full => row,
        Lengths::Mixed if segment.is_multiple_of(10) => row - start(segment),
        Lengths::Mixed => k / 2 + segment * 997 % (7 * k / 2),
        Lengths::Uniform => (segment + 1) * row / segments - start(segment),
    };
    case.set_sizes(deferred_sizes(&Vec::from_iter((0..segments).map(length)), row));
    let request = &mut case.request;
    if !matches!(lengths, Lengths::Full) {
        request.row_starts = Some((0..segments).map(|segment| start(segment) as i64).collect());
        request.starts_form = StartsForm::Narrow;
        table.row_map = Some((0..segments).map(|segment| (segment / 2) as i16).collect());
    }
    request.index_map.pages = Some(table);
    request.index_map.offset = None;
    request.options.by_magnitude = false;
    request.requirement = Requirement::of(Pair::Smaller, order);
    run_case(gpu, &case)
}
