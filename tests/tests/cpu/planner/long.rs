//! Tests the plans for segments that are too long for one block's registers, and the reasons that those plans
//! give.

use super::{AMPERE, PLAIN, call, choice};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{
    ActiveClusters, CallFlags, DeviceLimits, Family, PlanError, Planner, Problem, SelectionLaunch,
};
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing};
use cluster_topk_abi::selector::Backend;
use cluster_topk_abi::selector::BackendOverride::{Automatic, ForceBaseline, ForceCluster, ForceGrid};
use std::collections::BTreeSet;

fn demand(segments: u64, size: u64, k: u64, sorts: bool) -> Problem {
    call(KeyWidth::W32, [segments, size, k], if sorts { CallFlags::SORTED } else { PLAIN })
}
/// The reason must be true of the launch: a forced variant had no competitors, and only a workspace that is
/// too small excuses one that is not the fastest.
/// small excuses one that is not the fastest.
#[test]
fn plans_say_why() {
    let mut reasons = BTreeSet::new();
    let with_warps = Planner { forced_family: Some(Family::Warp), ..AMPERE };
    // No warp holds the longer rows, and the last one needs the grid to be fast.
    for demand in [demand(1, 100, 1, false), demand(1, 16_384, 1, false), demand(1, 1 << 25, 1 << 24, false)]
    {
        for (planner, workspace) in [(Planner::H200, u64::MAX), (Planner::H200, 0), (with_warps, u64::MAX)] {
            let choice = planner.choose(&demand, Automatic, workspace).unwrap();
            let why = if planner.forced_family == Some(choice.variant.family) {
                "forced"
            } else if planner.feasible_variants(&demand).any(|rival| rival.time_ns < choice.time_ns) {
                "the least time by estimate within the workspace"
            } else {
                "the least time by estimate"
            };
            assert_eq!(choice.reason, why, "{choice:?}");
            reasons.insert(why);
        }
    }
    assert_eq!(reasons.len(), 3);
    for (wanted, backend) in
        [(ForceBaseline, Backend::Baseline), (ForceCluster, Backend::Cluster), (ForceGrid, Backend::Grid)]
    {
        let choice = Planner::H200.choose(&demand(1, 16_384, 1, false), wanted, u64::MAX).unwrap();
        assert_eq!((choice.reason, choice.variant.family.backend()), ("forced", backend));
    }
}

#[test]
fn the_next_best_launch_is_the_fastest_of_the_others() {
    for (segments, size, k) in [(5000, 100, 8), (64, 1 << 17, 64), (1, 1 << 24, 1024), (4, 1 << 20, 100_000)]
    {
        let demand = demand(segments, size, k, false);
        let mut all = Vec::from_iter(Planner::H200.supported_variants(&demand, Automatic));
        all.retain(|one| Planner::H200.feasible_variants(&demand).any(|rival| rival.variant == one.variant));
        all.sort_by_key(|one| one.time_ns);
        let next_best =
            Planner::H200.next_best(&choice(&Planner::H200, &demand), &demand, Automatic).unwrap();
        assert_eq!(next_best.time_ns, all[1].time_ns, "{demand:?}");
    }
    let (long, only_radix) = (demand(1, 1 << 25, 1 << 24, false), ClusterSizing::Portable);
    let without_workspace = Planner::H200.choose(&long, Automatic, 0).unwrap();
    assert_eq!(without_workspace.reason, "the least time by estimate within the workspace");
    assert_eq!(
        Planner::H200.next_best(&without_workspace, &long, Automatic).unwrap().total_workspace_bytes(),
        0
    );
    let portable =
        Planner { policy: ClusterPolicy { sizing: only_radix, ..ClusterPolicy::DEFAULT }, ..Planner::H200 };
    assert_eq!(portable.next_best(&choice(&portable, &long), &long, Automatic), None);
}

/// The grid's blocks cannot share a segment without one.
#[test]
fn clusters_take_much_of_few_long_segments_without_a_workspace() {
    for (segments, size, k) in [(1, 1 << 25, 1 << 25), (2, 1 << 23, 1 << 22), (4, 1 << 22, 1 << 21)] {
        let choice = Planner::H200.choose(&demand(segments, size, k, false), Automatic, 0).unwrap();
        assert_eq!((choice.launch.family.backend(), choice.total_workspace_bytes()), (Backend::Cluster, 0));
    }
}

/// Programs rely on it, also where the fastest launch has a workspace.
#[test]
fn many_long_segments_need_no_workspace() {
    for (segments, size, k) in
        [(512, 1 << 17, 2048), (256, 1 << 17, 64), (1024, 1 << 15, 1024), (270, 1 << 16, 256)]
    {
        for planner in [AMPERE, Planner::H200] {
            for backend in [Automatic, ForceGrid] {
                let choice = planner.choose(&demand(segments, size, k, false), backend, 0).unwrap();
                assert_eq!(choice.total_workspace_bytes(), 0, "{segments} x {size}, {k}: {choice:?}");
            }
        }
    }
}

#[test]
fn rows_with_lengths_need_no_workspace() {
    for (width, k) in [(KeyWidth::W32, 8192), (KeyWidth::W8, 8), (KeyWidth::W64, 64)] {
        let demand = call(width, [1, 1 << 22, k], CallFlags::LENGTHS_ON_DEVICE);
        for planner in [AMPERE, Planner::H200] {
            let choice = planner.choose(&demand, Automatic, 0).unwrap();
            let wanted = super::choice(&planner, &demand).total_workspace_bytes();
            assert_eq!(
                (choice.total_workspace_bytes(), choice.preferred_workspace_bytes.unwrap_or(0)),
                (0, wanted),
                "{choice:?}"
            );
        }
    }
}

#[test]
fn clusters_that_sample_have_the_forced_width() {
    for (width, len) in [1, 2, 4, 8].into_iter().flat_map(|width| [(width, 1 << 16), (width, 1 << 20)]) {
        let planner = Planner {
            policy: ClusterPolicy { forced_width: Some(width), ..ClusterPolicy::DEFAULT },
            forced_family: Some(Family::SampledCluster),
            ..Planner::H200
        };
        let launch = planner.choose(&demand(2, len, 64, false), ForceCluster, 0).unwrap().launch;
        assert_eq!((launch.family, launch.shape.cluster_width), (Family::SampledCluster, width));
    }
}

/// 8 blocks to a segment that the launch does not ask for, and no more shared memory than anyone may have.
#[test]
fn a_portable_launch_is_an_ordinary_one() {
    let policy = ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT };
    assert_eq!(
        choice(&Planner { policy, ..Planner::H200 }, &demand(1, 1 << 24, 1024, false)).launch.kernel.entry,
        "radix_resident_32_portable"
    );
    let slice = DeviceLimits {
        max_active_clusters: [16, 8, 4, 0, 0]
            .map(|clusters| ActiveClusters { one_block_per_sm: clusters, two_blocks_per_sm: 2 * clusters }),
        ..DeviceLimits::H200
    };
    let refused = Planner { policy, limits: slice, ..Planner::H200 }.choose(
        &demand(1, 1 << 24, 1024, false),
        Automatic,
        0,
    );
    assert_eq!(refused, Err(PlanError::NothingLaunchable));
    let limits = DeviceLimits {
        smem_per_block_optin_bytes: 0,
        max_cluster_width: 0,
        sm_count: 1,
        ..DeviceLimits::H200
    };
    for width in KeyWidth::ALL {
        let demand = Problem::for_plain_rows(width, (1 << 28) - 1, i32::MAX as u64, 64);
        let shape = Planner { policy, limits, ..Planner::H200 }.fastest_radix_launch(&demand).unwrap().shape;
        assert_eq!((shape.cluster_width, shape.blocks), (1, i32::MAX as u32 - 7));
        assert!(shape.shared_bytes <= 48 << 10, "{shape:?}");
    }
}

#[test]
fn a_search_becomes_a_launch() {
    let planner = Planner {
        policy: ClusterPolicy { min_chunks_per_block: 2, forced_width: Some(16), ..ClusterPolicy::DEFAULT },
        ..Planner::H200
    };
    let max_active_clusters = [1, 2, 4, 8, 16]
        .map(|width| ActiveClusters { one_block_per_sm: width * width, two_blocks_per_sm: width * width });
    let planner =
        Planner { limits: DeviceLimits { max_active_clusters, sm_count: 4096, ..planner.limits }, ..planner };
    let of = |demand: &Problem| planner.fastest_radix_launch(demand).unwrap();
    let SelectionLaunch { shape, params, radix_plan, .. } = of(&demand((1 << 27) - 1, 131_072, 64, false));
    assert_eq!((shape.cluster_width, shape.threads, shape.blocks), (16, 512, 16 * ((1 << 27) - 1)));
    assert_eq!(shape.shared_bytes, radix_plan.unwrap().shape.dynamic_smem_bytes);
    // 32 chunks over 16 blocks; three chunks are one block's, since two are needed to join.
    assert_eq!((params.stages, params.single_block_max_seg_size, params.min_chunks_per_block), (3, 8192, 2));
    // A row has no more items than its segment has keys.
    assert_eq!(
        [(100, true), (5, true), (100, false)]
            .map(|(size, sorts)| of(&demand(1, size, 7, sorts)).params.list_capacity),
        [7, 5, 0]
    );
}
