//! Tests the plans of calls that have options, or lengths in device memory.

use super::{AMPERE, PLAIN, built, call, choice, competes, ragged};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::StartMode;
use cluster_topk_abi::plan::{AuxiliaryLaunches, CallFlags, Choice, DeviceLimits, Planner, Problem};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};
use cluster_topk_abi::selector::BackendOverride;

/// Calls of servers, on GPUs with and without clusters, and with the most and the least shared memory.
fn calls() -> impl Iterator<Item = (Planner, KeyWidth, [u64; 3], CallFlags)> {
    const SORTED: CallFlags = CallFlags::SORTED;
    let small = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, sm_count: 84, ..DeviceLimits::H200 };
    let mut all = Vec::new();
    for planner in [
        Planner::H200,
        Planner { limits: small, ..Planner::H200 },
        AMPERE,
        Planner { limits: small, ..AMPERE },
    ] {
        for segments in [1, 2, 4, 16, 31, 64, 100, 256, 1024, 65_536] {
            for len in [100, 1000, 2000, 5000, 16_384, 20_000, 65_536, 151_936, 1 << 18, 1 << 20, 1 << 24] {
                for (k, order) in
                    [(1, SORTED), (50, PLAIN), (512, SORTED), (2048, PLAIN), (2048, SORTED), (4096, PLAIN)]
                {
                    let of = |width| (planner, width, [segments, len, k], order);
                    all.extend([KeyWidth::W16, KeyWidth::W32].map(of));
                }
            }
        }
    }
    all.into_iter()
}

/// The grid competes for these, and may leave the options to other launches.
fn has_very_long_rows(demand: &Problem) -> bool {
    demand.mean_length.map_or(demand.max_segment_size, |mean| 4 * mean) >= 1 << 21
}

fn steps(Choice { launch, sort, .. }: &Choice) -> usize {
    [true, launch.zeroed_bytes > 0, sort.is_some()].into_iter().filter(|&is| is).count()
}

#[test]
fn the_selecting_kernel_serves_options() {
    for (planner, width, shape, order) in calls() {
        let options = [CallFlags::MAPS_INDICES, CallFlags::MASK];
        let demands = options.into_iter().flat_map(|option| [option, option | CallFlags::LENGTHS_ON_DEVICE]);
        let demands = demands.map(|flags| call(width, shape, order | flags));
        for demand in demands.filter(|demand| !has_very_long_rows(demand)) {
            for workspace in [u64::MAX, 0] {
                let with = planner.choose(&demand, BackendOverride::Automatic, workspace).unwrap();
                // A workspace is taken only where it is faster, and a launch that needs none is one.
                let most = if with.select_and_sort_workspace_bytes() == 0 { 1 } else { 2 };
                assert!(with.problem.has_options && steps(&with) <= most, "{with:?}");
                assert!(
                    with.select_and_sort_workspace_bytes() <= workspace && with.sort.is_none(),
                    "{with:?}"
                );
                assert!(
                    with.launch.shape.shared_bytes <= planner.limits.smem_per_block_optin_bytes,
                    "{with:?}"
                );
            }
        }
    }
}

#[test]
fn short_rows_pay_for_no_cooperative_launch_and_only_divided_ones_for_a_fill() {
    for (planner, width, shape @ [segments, len, k], order) in calls() {
        for flags in [order, order | CallFlags::MAPS_INDICES] {
            let rows =
                call(width, shape, flags | CallFlags::LENGTHS_ON_DEVICE | CallFlags::SUPPORTS_FAST_PATH);
            let demands = [rows, ragged(width, [segments, 1 << 30, k], len, flags)];
            for demand in demands.into_iter().filter(|demand| !has_very_long_rows(demand)) {
                let Choice { launch, short_row_launch, .. } = choice(&planner, &demand);
                for launch in short_row_launch.into_iter().chain([launch]) {
                    // A zeroed workspace spares the serving kernel its fill.
                    assert!(
                        launch.zeroed_bytes == 0 || launch.serving_plan.is_some(),
                        "{demand:?} {launch:?}"
                    );
                    let kernel = built(launch.kernel);
                    assert_eq!(kernel.max_threads, launch.shape.threads, "{demand:?} {launch:?}");
                    assert!(
                        kernel.is_serving || kernel.module.contains("_options") == demand.has_options,
                        "{demand:?} {launch:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn without_clusters_a_long_row_with_options_needs_no_workspace_but_names_the_fastest() {
    for (width, k, order) in
        [(KeyWidth::W16, 2048, PLAIN), (KeyWidth::W32, 2048, PLAIN), (KeyWidth::W32, 3000, CallFlags::SORTED)]
    {
        for option in [CallFlags::MAPS_INDICES, CallFlags::FORCED_KEYS, CallFlags::MASK] {
            let demand = call(width, [1, 1 << 20, k], order | option | CallFlags::LENGTHS_ON_DEVICE);
            let of = |bytes| AMPERE.choose(&demand, BackendOverride::Automatic, bytes).unwrap();
            let (with, without) = (of(u64::MAX), of(0));
            assert!(
                without.problem.has_options && without.select_and_sort_workspace_bytes() == 0,
                "{without:?}"
            );
            assert_eq!(
                without.preferred_workspace_bytes.unwrap_or(0),
                with.total_workspace_bytes(),
                "{without:?}"
            );
            if let Some(wanted) = without.preferred_workspace_bytes {
                assert_eq!((of(wanted), of(wanted - 1).launch == with.launch), (with, false));
            }
        }
    }
}

/// With 99 KiB of shared memory only the general path has room to sort so many items.
#[test]
fn a_long_sorted_list_needs_no_workspace_on_a_small_gpu() {
    let limits = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, ..DeviceLimits::H200 };
    let flags = CallFlags::SORTED | CallFlags::LENGTHS_ON_DEVICE | CallFlags::PLAIN_FLOAT_ROWS;
    let demand = call(KeyWidth::W32, [256, 32_768, 4096], flags);
    for planner in [Planner { limits, ..Planner::H200 }, Planner { limits, ..AMPERE }] {
        let choice = planner.choose(&demand, BackendOverride::Automatic, 0).unwrap();
        assert_eq!(choice.select_and_sort_workspace_bytes(), 0, "{choice:?}");
    }
}

#[test]
fn caps_and_a_forced_grid_need_no_workspace() {
    let portable = Planner {
        policy: ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT },
        ..Planner::H200
    };
    let masked = call(KeyWidth::W32, [512, 1 << 17, 64], CallFlags::MASK);
    let four = Planner { limits: DeviceLimits { sm_count: 4, ..DeviceLimits::H200 }, ..AMPERE };
    for (planner, demand, backend) in [
        (portable, masked, BackendOverride::Automatic),
        (Planner::H200, masked, BackendOverride::ForceGrid),
        (four, Problem::for_plain_rows(KeyWidth::W32, 1, 9000, 8), BackendOverride::ForceGrid),
    ] {
        let choice = planner.choose(&demand, backend, 0).unwrap();
        assert!(
            choice.problem.auxiliary_launches == AuxiliaryLaunches::None
                && choice.select_and_sort_workspace_bytes() == 0,
            "{choice:?}"
        );
    }
}

/// Python's `topk` and the sampler sort their items, and the transformers adapter skips −∞.
#[test]
fn the_fast_path_competes_for_sorted_rows_and_skipped_keys() {
    let shapes = [
        (1, 32_768, 50),
        (1, 151_936, 20),
        (32, 50_257, 50),
        (32, 151_936, 50),
        (256, 151_936, 50),
        (1024, 100_000, 10),
        (8, 32_768, 2048),
        (64, 131_072, 2048),
        (512, 131_072, 2048),
        (8, 131_072, 4096),
    ];
    for (planner, key_width) in
        [(Planner::H200, KeyWidth::W32), (Planner::H200, KeyWidth::W16), (AMPERE, KeyWidth::W32)]
    {
        for (rows, len, k) in shapes {
            for flags in [
                CallFlags::SORTED,
                CallFlags::SORTED | CallFlags::LENGTHS_ON_DEVICE,
                CallFlags::SKIPS_NEG_INFINITY,
            ] {
                let demand = call(key_width, [rows, len, k], flags | CallFlags::PLAIN_FLOAT_ROWS);
                let is_fast = |rival: &Choice| {
                    rival.launch.serving_plan.is_some_and(|plan| plan.start_mode != StartMode::GeneralPath)
                };
                assert!(competes(&planner, &demand, is_fast), "{demand:?}");
            }
        }
    }
}
