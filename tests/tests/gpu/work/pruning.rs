//! Tests the plans of calls that select a large fraction of a few long rows, as in pruning a model's weights.

use super::counts::stream;
use crate::long::LongKey;
use cluster_topk::Direction::Largest;
use cluster_topk::plan::GpuPlan;
use cluster_topk::prelude::*;
use cluster_topk::sparsity::sparsify_in_place;
use cluster_topk::{Gpu, Mask, Plan, kth_largest};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use half::bf16;

/// Nothing is forced. A cluster has an eighth of the GPU at most, so no sound fit chooses one for these rows.
pub(super) fn few_long_rows_get_the_whole_gpu() {
    let gpu = &Gpu::on(stream()).unwrap();
    let fills_the_gpu = |_: &str, launch: &GpuPlan| launch.blocks >= 132;
    for shape in [[1, 50_000_000, 25_000_000], [1, 32 << 20, 300_000], [2, 16 << 20, 2048]] {
        whatever_the_options::<f32>(gpu, shape, fills_the_gpu);
    }
}

pub(super) fn the_grid_applies_options_in_its_one_launch() {
    let gpu = &Gpu::on(stream()).unwrap().with_variant(Family::SampledCooperative);
    let is_one_launch = |option: &str, launch: &GpuPlan| {
        let is_alone = launch.further_kernels.is_empty() && launch.workspace_bytes < 5_000_000;
        launch.grid.is_some() && launch.blocks == 132 && (is_alone || option == "mask")
    };
    let check = |shape| {
        whatever_the_options::<f32>(gpu, shape, is_one_launch);
        magnitudes_need_no_more_workspace::<f32>(gpu, shape);
    };
    check([1, 50_000_000, 25_000_000]);
    for (rows, len) in [(1, 4 << 20), (4, 2 << 20)] {
        for k in [len / 100, len / 2] {
            check([rows, len, k]);
            whatever_the_options::<bf16>(gpu, [rows, len, k], is_one_launch);
            magnitudes_need_no_more_workspace::<bf16>(gpu, [rows, len, k]);
        }
    }
}

fn whatever_the_options<K: LongKey>(
    gpu: &Gpu,
    shape @ [rows, len, k]: [usize; 3],
    holds: fn(&str, &GpuPlan) -> bool,
) {
    let (stream, env) =
        (gpu.stream(), Env::gpu(gpu.clone()).require((GpuToGpu, PreferSmallerIndex, Unsorted)));
    let (keys, mut best) =
        (stream.alloc_zeros::<K>(rows * len).unwrap(), stream.alloc_zeros::<K>(rows * k).unwrap());
    let (lengths, words) =
        (stream.alloc_zeros::<i32>(rows).unwrap(), stream.alloc_zeros::<u32>(len.div_ceil(32)).unwrap());
    let mut workspace = stream.alloc_zeros::<u8>(11 * rows * len).unwrap();
    let check = |option: &str, plan: Plan| {
        assert!(holds(option, expect_gpu_plan(&plan)), "{} {shape:?}, {option}: {plan}", K::NAME);
    };
    macro_rules! check {
        ($($option:literal => $request:expr,)*) => {
            $(check($option, $request.workspace(&mut workspace).plan(&env).unwrap());)*
        };
    }
    let full = || Segments::rows(&keys, rows, len);
    let padded = Segments::rows(&keys, rows, DeferredSequence::new(&lengths).bounds(0..=len));
    check! {
        "none" => max_keys(full(), k, &mut best),
        "lengths" => max_keys(padded, k, &mut best),
        "magnitudes" => max_keys(full(), k, &mut best).by_magnitude(),
        "k-th key" => kth_largest(full(), k, &mut best),
        "k-th magnitude" => kth_largest(full(), k, &mut best).by_magnitude(),
        "mask" => max_keys(full(), k, &mut best).mask(Mask::shared(&words)),
    }
}

fn magnitudes_need_no_more_workspace<K: LongKey>(gpu: &Gpu, shape @ [rows, len, k]: [usize; 3]) {
    let env = Env::gpu(gpu.clone()).require((GpuToGpu, PreferSmallerIndex, Unsorted));
    let mut keys = gpu.stream().alloc_zeros::<K>(rows * len).unwrap();
    let with_signs = sparsify_in_place(Largest, &mut keys, [rows, len], k).workspace_bytes(&env).unwrap();
    let by_magnitude = sparsify_in_place(Largest, &mut keys, [rows, len], k).by_magnitude();
    assert!(by_magnitude.workspace_bytes(&env).unwrap() <= with_signs, "{} {shape:?}", K::NAME);
}
