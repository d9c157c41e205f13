//! Tests `Gpu::with_max_cooperative_multiprocessors`. No launch may exceed the limit, and the results must
//! stay correct.

use super::harness::Tests;
use cluster_topk::gpu::{ClusterCaps, DeviceView, DeviceViewMut};
use cluster_topk::plan::GpuPlan;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, Key};
use cluster_topk_abi::plan::Family;
use cluster_topk_tests::runner::gpu::expect_gpu_plan;

pub(crate) fn add(tests: &mut Tests) {
    for gpu in ["A100", "H200"] {
        let name = format!("cooperative_limit::plans_of_{gpu}");
        tests.add_on_emulated(&name, &[("EMULATED_GPU", gpu)], no_launch_exceeds_the_limit);
    }
    tests.add_on_emulated(
        "cooperative_limit::wide_clusters",
        &[("EMULATED_GPU", "H200")],
        only_caps_allow_wide_clusters,
    );
    tests.add_on_emulated("cooperative_limit::the_least_counts", &[], the_least_counts);
    for limit in [0, 3] {
        tests.add_on_emulated(&format!("cooperative_limit::selects_under_{limit}"), &[], move || {
            selects(limit)
        });
    }
}

/// That of a sorted selection, with the workspace that it asks for.
fn plan(gpu: &Gpu, shape: [usize; 3]) -> GpuPlan {
    plan_of::<f32>(gpu, shape, 0)
}

/// The same for any keys, of which so many last ones are always selected.
fn plan_of<K: Key>(gpu: &Gpu, [rows, length, k]: [usize; 3], last: usize) -> GpuPlan {
    let env = Env::gpu(gpu.clone());
    // SAFETY: a plan accesses no buffer.
    let keys = unsafe { DeviceView::<K>::from_raw(1 << 40, rows * length) };
    // SAFETY: as above.
    let best = unsafe { DeviceViewMut::<K>::from_raw(2 << 40, rows * k) };
    let request = max_keys(Segments::rows(keys, rows, length), k, best).always_last(last);
    // SAFETY: as above.
    let workspace = unsafe { DeviceViewMut::<u8>::from_raw(3 << 40, request.workspace_bytes(&env).unwrap()) };
    expect_gpu_plan(&request.workspace(workspace).plan(&env).unwrap()).clone()
}

/// The blocks of the largest launch whose blocks wait for each other outside a cluster, or 0.
fn cooperating_blocks(plan: &GpuPlan) -> u32 {
    let selecting = plan.grid.as_ref().filter(|grid| grid.blocks_per_segment > 1).map(|_| plan.blocks);
    let sorting = plan.order.as_ref().filter(|order| order.blocks_per_segment > 1).map(|order| order.blocks);
    selecting.max(sorting).unwrap_or(0)
}

fn no_launch_exceeds_the_limit() {
    let whole = Gpu::new(0).unwrap();
    let mut changed = 0;
    for (limit, line) in [
        (0, "\nlimit     no grid-wide kernel"),
        (7, "\nlimit     a grid-wide kernel takes at most 7 SMs"),
        (54, "\nlimit     a grid-wide kernel takes at most 54 SMs"),
    ] {
        let limited = whole.clone().with_max_cooperative_multiprocessors(limit);
        for rows in [1, 2, 5, 20, 30, 50, 70, 200] {
            for (length, k) in (10..26).flat_map(|bits| [8, 2000, 200_000].map(|k| (1 << bits, k))) {
                let shape = [rows, length, k.min(length)];
                let (before, after) = (plan(&whole, shape), plan(&limited, shape));
                assert!(cooperating_blocks(&after) <= limit, "{shape:?}\n{after}");
                assert!(after.to_string().contains(line), "{after}");
                changed += usize::from(cooperating_blocks(&before) > limit);
            }
        }
    }
    assert!(changed > 0);
}

/// Clusters of 16 blocks can stall beside another kernel.
fn only_caps_allow_wide_clusters() {
    let usual = Gpu::new(0).unwrap();
    let caps = ClusterCaps { max_cluster_width: Some(16), ..ClusterCaps::NONE };
    let allowing = usual.clone().with_cluster_caps(caps).unwrap();
    let mut wide = 0;
    for rows in [1, 2, 3, 6, 7, 14, 36, 70] {
        for length in [100_000, 400_000, 1 << 20, 3_233_362, 1 << 24] {
            for (k, last) in [(8, 0), (8, 1), (2000, 0), (2000, 1), (50_000, 0), (50_000, 1)] {
                for plan in [plan_of::<u8>, plan_of::<f32>, plan_of::<i64>] {
                    let width = |gpu: &Gpu| plan(gpu, [rows, length, k], last).cluster_width;
                    let call = format!("{k} of {rows} x {length}, {last} last");
                    assert!(width(&usual) <= 8, "{call}");
                    wide += usize::from(width(&allowing) > 8);
                }
            }
        }
    }
    assert!(wide > 0);
}

fn the_least_counts() {
    let whole = Gpu::new(0).unwrap().with_variant(Family::SampledCooperative);
    let under = |limits: &[u32]| {
        let gpu = limits.iter().copied().fold(whole.clone(), Gpu::with_max_cooperative_multiprocessors);
        plan(&gpu, [1, 1 << 24, 8])
    };
    for (limits, blocks) in [(&[][..], 8), (&[5], 5), (&[5, 3], 3), (&[3, 5], 3), (&[1], 1), (&[0, 8], 1)] {
        assert_eq!(under(limits).blocks, blocks, "{limits:?}");
    }
    assert_eq!(under(&[8, u32::MAX]), under(&[]));
    let without = whole.without_cooperative_launches().with_max_cooperative_multiprocessors(5);
    assert_eq!(plan(&without, [1, 1 << 24, 8]).blocks, 1);
}

/// So many items that a second launch sorts them.
fn selects(limit: u32) {
    let (length, k) = (40_000, 30_000);
    let gpu = Gpu::new(0).unwrap().with_variant(Family::SampledCooperative);
    let (stream, env) = (gpu.stream().clone(), Env::gpu(gpu.with_max_cooperative_multiprocessors(limit)));
    let mut keys = Vec::from_iter((0..length).map(|i: u32| i.wrapping_mul(2_654_435_761)));
    let (on_device, mut best) = (stream.clone_htod(&keys).unwrap(), stream.alloc_zeros::<u32>(k).unwrap());
    let request = max_keys(&on_device, k, &mut best);
    let mut workspace = stream.alloc_zeros::<u8>(request.workspace_bytes(&env).unwrap()).unwrap();
    let request = request.workspace(&mut workspace);
    let plan = request.plan(&env).unwrap();
    assert_eq!(cooperating_blocks(expect_gpu_plan(&plan)), limit, "{plan}");
    request.run(&env).unwrap();
    keys.sort_unstable_by(|a, b| b.cmp(a));
    assert!(stream.clone_dtoh(&best).unwrap() == keys[..k], "{plan}");
}
