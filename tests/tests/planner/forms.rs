//! Calls with options, and with lengths on the device, cost no launch and no workspace.

use super::{AMPERE, built, choice};
use cluster_topk_abi::by_row::{SUFFIX, SUFFIX_OF_WARPS, WARP_LEN};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Choice, Demand, DeviceLimits, KernelName, Planner};
use cluster_topk_abi::selector::BackendOverride;

/// Calls of servers, on GPUs with and without clusters, and with the most and the least shared memory.
fn calls() -> impl Iterator<Item = (Planner, Demand)> {
    let small =
        DeviceLimits { smem_per_block_optin_bytes: 99 << 10, multiprocessors: 84, ..DeviceLimits::H200 };
    let mut all = Vec::new();
    for planner in [
        Planner::H200,
        Planner { limits: small, ..Planner::H200 },
        AMPERE,
        Planner { limits: small, ..AMPERE },
    ] {
        for segments in [1, 2, 4, 16, 31, 64, 100, 256, 1024, 65_536] {
            for len in [100, 1000, 2000, 5000, 16_384, 20_000, 65_536, 151_936, 1 << 18, 1 << 20, 1 << 24] {
                for (k, sorts) in
                    [(1, true), (50, false), (512, true), (2048, false), (2048, true), (4096, false)]
                {
                    let of = |width| (planner, Demand { sorts, ..Demand::rows(width, segments, len, k) });
                    all.extend([KeyWidth::W16, KeyWidth::W32].map(of));
                }
            }
        }
    }
    all.into_iter()
}

fn steps(Choice { launch, sort, .. }: &Choice) -> usize {
    [true, launch.second_blocks.is_some(), launch.zeroed_bytes > 0, sort.is_some()]
        .into_iter()
        .filter(|&is| is)
        .count()
}

#[test]
fn the_selecting_kernel_serves_options() {
    for (planner, demand) in calls() {
        for (lengths_vary, workspace) in [(false, u64::MAX), (false, 0), (true, u64::MAX), (true, 0)] {
            let [plain, with] = [false, true].map(|has_options| {
                let demand = Demand { has_options, lengths_vary, is_known: !lengths_vary, ..demand };
                planner.choose(&demand, BackendOverride::Automatic, workspace).unwrap()
            });
            let costs = |choice: &Choice| (steps(choice), choice.workspace_bytes());
            assert!(with.demand.has_options && costs(&with) == costs(&plain), "{with:?}\n{plain:?}");
            assert!(with.launch.shape.shared_bytes <= planner.limits.smem_per_block_optin_bytes, "{with:?}");
        }
    }
}

#[test]
fn short_rows_pay_for_no_fill_and_no_cooperative_launch() {
    for (planner, demand) in calls() {
        for has_options in [false, true] {
            let ragged =
                Demand { max_segment_size: 1 << 30, mean_length: Some(demand.max_segment_size), ..demand };
            for demand in [demand, ragged] {
                let Choice { launch, .. } =
                    choice(&planner, &Demand { has_options, lengths_vary: true, is_known: false, ..demand });
                assert!(!launch.is_cooperative && launch.zeroed_bytes == 0, "{demand:?} {launch:?}");
                let entry = launch.kernel.entry.trim_end_matches(SUFFIX).trim_end_matches(SUFFIX_OF_WARPS);
                assert_eq!(
                    entry != launch.kernel.entry,
                    demand.max_segment_size > WARP_LEN.into(),
                    "{demand:?} {launch:?}"
                );
                let kernel = built(KernelName { entry, ..launch.kernel });
                assert_eq!(
                    (kernel.max_threads, kernel.has_options),
                    (launch.shape.threads, has_options),
                    "{demand:?} {launch:?}"
                );
            }
        }
    }
}
