//! Tests that a plan either says that a call takes the fast path, or names the argument that prevents it.

use super::device::Device;
use super::harness::Tests;
use super::kernels::named;
use cluster_topk::Direction::{Largest, Smallest};
use cluster_topk::cudarc::driver::{CudaSlice, DeviceRepr, ValidAsZeroBits};
use cluster_topk::env::ForceCluster;
use cluster_topk::plan::{GpuPlan, KernelPath};
use cluster_topk::prelude::*;
use cluster_topk::{Error, Mask, PageTable, Plan};
use cluster_topk_abi::plan::{Family, PrefillBlockSize, ServingBlockSize};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;

const ROWS: usize = 4;
const LENGTH: usize = 50_000;
const K: usize = 50;

pub(crate) fn add(tests: &mut Tests) {
    let h200 = [("EMULATED_GPU", "H200")];
    tests.add_on_emulated("fast_path::the_calls_of_the_guide_take_it", &h200, calls_of_the_guide);
    tests.add_on_emulated("fast_path::a_plan_names_the_obstacle", &h200, obstacles);
    tests.add_on_emulated("fast_path::a_plan_names_what_a_prefill_misses", &h200, prefills);
    tests.add_on_emulated("fast_path::columns_take_it_from_a_copy", &h200, columns);
}

/// The serving kernel takes every call that it can, whatever the estimates.
fn env() -> Env<cluster_topk::Gpu> {
    env_of(Family::Serving(ServingBlockSize::T512))
}

fn env_of(family: Family) -> Env<cluster_topk::Gpu> {
    Env::gpu(Device::get().unwrap().runner.gpu().clone().with_variant(family))
}

fn unforced_env() -> Env<cluster_topk::Gpu> {
    Env::gpu(Device::get().unwrap().runner.gpu().clone())
}

fn zeros<T: DeviceRepr + ValidAsZeroBits>(count: usize) -> CudaSlice<T> {
    Device::get().unwrap().stream().alloc_zeros(count).unwrap()
}

/// The path, which the plan also prints.
#[track_caller]
fn path(plan: Result<Plan, Error>) -> KernelPath {
    let plan = plan.unwrap();
    let path = expect_gpu_plan(&plan).path;
    assert!(plan.to_string().contains(&format!("\npath      {path}\n")), "{plan}");
    assert_eq!(path.to_string().starts_with("fast: "), path.is_fast());
    path
}

#[track_caller]
fn obstacle(plan: Result<Plan, Error>) -> &'static str {
    match path(plan) {
        KernelPath::RuledOut(obstacle) => obstacle.argument,
        path => panic!("{path}"),
    }
}

/// Those of `docs/guide.md` and `docs/gpu.md`; the indexer with long rows.
fn calls_of_the_guide() {
    let (env, scores, mut indices) = (env(), zeros::<f32>(64 * 131_072), zeros::<u32>(64 * 2048));
    for (rows, length) in [(4, 50_000), (64, 131_072)] {
        let request = select(Largest, Segments::rows(&scores, rows, length), 50).indices(&mut indices);
        assert!(path(request.plan(&env)).is_fast(), "{rows} x {length}");
    }
    let (starts, lengths, sequences, pages) =
        (zeros::<i32>(2), zeros::<i32>(2), zeros::<i32>(2), zeros::<i32>(2 * 2048));
    let (mut slots, mut counts) = (zeros::<i32>(2 * 2048), zeros::<u32>(2));
    let rows = Segments::rows(&scores, 2, DeferredSequence::new(&lengths).bounds(0..=131_072))
        .pitch(131_072)
        .starts(&starts);
    let request = select(Largest, rows, 2048).indices(&mut slots).skip_negative_infinity();
    let request =
        request.paged(PageTable::rows(&pages, 2048).row_map(&sequences), 64).item_counts(&mut counts);
    assert!(path(request.plan(&env)).is_fast());
}

fn obstacles() {
    let (env, keys, mut out) = (env(), zeros::<f32>(2 * ROWS * LENGTH), zeros::<u32>(ROWS * 5000));
    let rows = || Segments::rows(&keys, ROWS, LENGTH);
    macro_rules! of {
        ($segments:expr, $k:expr $(, $option:ident($($argument:expr),*))*) => {
            max_indices($segments, $k, &mut out)$(.$option($($argument),*))*.plan(&env)
        };
    }
    assert!(path(of!(rows(), K)).is_fast());
    assert_eq!(obstacle(of!(rows(), 5000)), "`k`");
    let (integers, doubles) = (zeros::<i32>(ROWS * LENGTH), zeros::<f64>(ROWS * LENGTH));
    assert_eq!(obstacle(of!(Segments::rows(&integers, ROWS, LENGTH), K)), "the type of the keys");
    assert_eq!(obstacle(of!(Segments::rows(&doubles, ROWS, LENGTH), K)), "the type of the keys");
    assert_eq!(obstacle(of!(rows().element_stride(2), K)), "the stride of the keys");
    assert_eq!(obstacle(of!(rows(), K, by_magnitude())), "`by_magnitude`");
    assert_eq!(obstacle(of!(rows(), K, always_last(3))), "`always_last`");
    let (words, halves) = (zeros::<u32>(LENGTH), zeros::<u16>(ROWS + 1));
    assert_eq!(obstacle(of!(rows(), K, mask(Mask::shared(&words)))), "`mask`");
    assert_eq!(obstacle(of!(rows(), K, paged(PageTable::rows(&words, 2000), 48))), "the page size");
    let of_any_length =
        Segments::rows(&keys, ROWS, DeferredSequence::new(&words).bounds(0..=LENGTH)).pitch(LENGTH);
    let cut = of!(of_any_length, K, paged(PageTable::rows(&words, 128), 64));
    assert_eq!(cut.as_ref().map(|plan| plan.max_segment_size), Ok(128 * 64));
    assert!(path(cut).is_fast());
    assert_eq!(obstacle(of!(rows(), DeferredSequence::new(&words).bounds(0..=K))), "`ks`");
    let one = zeros::<u32>(1);
    assert_eq!(obstacle(of!(rows(), Deferred::new(&one).bounds(0..=K))), "`k`");
    let narrow = Segments::rows(&keys, ROWS, DeferredSequence::new(&halves).bounds(0..=LENGTH)).pitch(LENGTH);
    assert_eq!(obstacle(of!(narrow, K)), "`lengths` or `ends`");
    assert_eq!(obstacle(of!(Segments::ragged(&keys, &halves), K)), "the offsets of the rows");
    let smallest = select(Smallest, rows(), K).indices(&mut out).skip_negative_infinity();
    assert_eq!(obstacle(smallest.plan(&env)), "`skip_negative_infinity`");
    let forced = unforced_env().backend(ForceCluster);
    assert_eq!(obstacle(max_indices(rows(), K, &mut out).plan(&forced)), "the forced backend");
    // Nothing rules it out if another kernel is taken.
    let short = max_indices(Segments::rows(&keys, ROWS, 100), 8, &mut out);
    assert_eq!(path(short.plan(&env_of(Family::Warp))), KernelPath::Other);
}

fn prefills() {
    let (keys, lengths, mut out) = (zeros::<f32>(4096 * 4096), zeros::<i64>(4096), zeros::<i64>(4096 * 1024));
    let rows = || Segments::rows(&keys, 4096, DeferredSequence::new(&lengths).bounds(0..=4096));
    let prefill = env_of(Family::Prefill(PrefillBlockSize::T128));
    let ascending = prefill.clone().require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    assert_eq!(path(max_indices(rows(), 1024, &mut out).plan(&ascending)), KernelPath::Prefill);
    // The planner would take the prefill kernel for this shape, and the serving kernel stands in.
    let standing_in = Env::gpu(prefill.engine().clone().with_variant(named("serving-t512")));
    let ascending = standing_in.clone().require((GpuToGpu, PreferSmallerIndex, SortedByIndex));
    let missed = |plan| match path(plan) {
        KernelPath::Serving { no_prefill: Some(obstacle), .. } => obstacle.argument,
        path => panic!("{path}"),
    };
    assert_eq!(missed(max_indices(rows(), 1024, &mut out).plan(&standing_in)), "the order");
    let skipping = max_indices(rows(), 1024, &mut out).skip_negative_infinity();
    assert_eq!(missed(skipping.plan(&ascending)), "`skip_negative_infinity`");
}

fn columns() {
    let (env, keys, mut out) = (env(), zeros::<f32>(16 * LENGTH), zeros::<u32>(16 * K));
    let is_copied = |plan: &Plan| plan.to_string().contains("\ncopy      the keys are copied");
    let along_axis = max_indices(Segments::axis(&keys, [2, LENGTH, 8]), K, &mut out).plan(&env).unwrap();
    assert!(is_copied(&along_axis) && expect_gpu_plan(&along_axis).path.is_fast(), "{along_axis}");
    assert_eq!(expect_gpu_plan(&along_axis).further_kernels, ["compact_32_transpose", "compact_32_write"]);
    let bytes = 4 * 16 * (LENGTH + K);
    assert_eq!(expect_gpu_plan(&along_axis).workspace_bytes, bytes as u64);

    // A few short segments take one launch. With a smaller `k`, both calls would use the column kernel.
    let tiny = max_indices(Segments::axis(&keys, [1, 6, 2]), 5, &mut out).plan(&unforced_env()).unwrap();
    let GpuPlan { kernel, further_kernels, workspace_bytes, .. } = expect_gpu_plan(&tiny);
    assert_eq!((*kernel, further_kernels.len(), *workspace_bytes), ("compact_32_write", 0, 0), "{tiny}");
    let many = max_indices(Segments::axis(&keys, [1, 32, LENGTH / 2]), 17, &mut zeros::<u32>(9 * LENGTH))
        .plan(&unforced_env())
        .unwrap();
    assert!(is_copied(&many), "{many}");

    // Interleaved rows need no workspace, and are copied only if they have enough.
    let interleaved = |length| Segments::rows(&keys, 16, length).pitch(1).element_stride(16);
    assert!(max_indices(interleaved(LENGTH), K, &mut out).workspace_bytes(&env).unwrap() >= bytes);
    assert_eq!(max_indices(interleaved(1000), K, &mut out).workspace_bytes(&env), Ok(0));
    for (given, copies) in [(bytes - 1, false), (bytes, true)] {
        let mut workspace = zeros::<u8>(given);
        let plan =
            max_indices(interleaved(LENGTH), K, &mut out).workspace(&mut workspace).plan(&env).unwrap();
        assert_eq!([is_copied(&plan), expect_gpu_plan(&plan).path.is_fast()], [copies; 2], "{plan}");
        assert_eq!(plan.to_string().contains("rows could be copied"), !copies, "{plan}");
    }
}
