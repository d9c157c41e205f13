//! Tests the plans for segments that fit in one block.

use super::{AMPERE, PLAIN, call, choice};
use cluster_topk_abi::key_order::KeyWidth::{self, W8, W16, W32, W64};
use cluster_topk_abi::plan::{
    CallFlags, DeviceLimits, Family, LaunchShape, LoadMethod, Planner, Problem, SelectionLaunch,
};
use cluster_topk_abi::policy::WarpMemory;
use cluster_topk_abi::selector::BackendOverride;

fn demand(key_width: KeyWidth, segments: u64, size: u64, k: u64) -> Problem {
    call(key_width, [segments, size, k], if k.is_multiple_of(2) { CallFlags::SORTED } else { PLAIN })
}

/// The same call for keys that are not adjacent.
const fn strided(mut demand: Problem) -> Problem {
    demand.load_method = LoadMethod::Strided;
    demand
}

fn launch(planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
    Some(planner.choose(demand, BackendOverride::ForceBaseline, 0).ok()?.launch)
}

/// The kernel of a forced family. None if another one must serve the call.
fn kernel_of(family: Family, demand: &Problem) -> Option<&'static str> {
    let launch = launch(&Planner { forced_family: Some(family), ..Planner::H200 }, demand)?;
    (launch.family == family).then_some(launch.kernel.entry)
}

#[test]
fn the_network_serves_short_rows_in_any_order() {
    let (many, sorted) = ([500_000, 256, 128], CallFlags::SORTED);
    for (demand, entry) in [
        (call(W32, many, sorted), Some("network_32")),
        (call(W32, [500_000, 4, 2], sorted), Some("network_32")),
        (call(W16, [1, 256, 128], sorted), Some("network_16")),
        (strided(call(W8, many, sorted)), Some("network_8")),
        (call(W32, many, sorted | CallFlags::BY_MAGNITUDE), Some("network_32")),
        (call(W32, many, CallFlags::BY_INDEX), Some("network_32")),
        (call(W64, many, sorted), None),
        (call(W32, many, sorted | CallFlags::SIZES_ON_DEVICE), None),
    ] {
        assert_eq!(kernel_of(Family::Network, &demand), entry, "{demand:?}");
    }
}

#[test]
fn short_segments_with_small_k_can_share_warps() {
    let sorted = CallFlags::SIZES_ON_DEVICE | CallFlags::SORTED;
    let many = |key_width, size, k| call(key_width, [8448, size, k], sorted);
    for (demand, entry) in [
        (many(W32, 256, 8), Some("subwarp_32x256")),
        (many(W32, 129, 8), Some("subwarp_32x256")),
        (many(W32, 128, 8), Some("subwarp_32x128")),
        (many(W32, 8, 100), Some("subwarp_32x64")),
        (many(W32, 256, 6), Some("subwarp_32x256")),
        (many(W32, 128, 1), Some("subwarp_32x128")),
        (many(W32, 257, 8), None),
        (many(W64, 256, 8), None),
        (many(W32, 256, 9), None),
        (strided(many(W32, 256, 8)), None),
    ] {
        assert_eq!(kernel_of(Family::Subwarp, &demand), entry, "{demand:?}");
    }
    let shape = LaunchShape { blocks: 529, threads: 128, shared_bytes: 1792, cluster_width: 1 };
    assert_eq!(
        Family::Subwarp.launch_if_forced(&AMPERE, &call(W32, [8449, 256, 8], sorted)).unwrap().shape,
        shape
    );
}

#[test]
fn a_warp_has_the_smallest_tile_that_holds_its_segment() {
    for (key_width, size, entry) in
        [(W32, 256, "warp_32x8"), (W32, 257, "warp_32x16"), (W64, 256, "warp_64x8")]
    {
        assert_eq!(kernel_of(Family::Warp, &demand(key_width, 64, size, 8)), Some(entry));
    }
    let launch = Family::Warp.launch_if_forced(&AMPERE, &demand(W32, 65_536, 1024, 16)).unwrap();
    assert_eq!(launch.shape.blocks, 65_536 / WarpMemory::WARPS_PER_BLOCK);
}

/// A warp's memory for each warp, and two numbers of threads for a block.
#[test]
fn blocks_have_the_memory_and_the_threads_that_they_need() {
    let of = |family: Family, segments, size, k| {
        family.launch_if_forced(&AMPERE, &demand(W32, segments, size, k)).unwrap().shape
    };
    let memory = WarpMemory::new(4, 2);
    let warps = WarpMemory::WARPS_PER_BLOCK;
    assert_eq!(of(Family::Warp, 9, 64, 5).shared_bytes, warps * memory.bytes(5, false));
    assert_eq!(of(Family::Warp, 9, 64, 6).shared_bytes, warps * memory.bytes(6, true));
    for (size, more, few) in [(8192, 1024, 256), (4096, 256, 128)] {
        assert_eq!(of(Family::BlockOfMoreThreads, 1, size, 5).threads, more);
        assert_eq!(of(Family::Block, 65_536, size, 5).threads, few);
    }
}

/// A block sorts so many items only by a bitonic sort, which takes long.
#[test]
fn others_sort_what_the_launched_block_has_no_room_for() {
    let small = |planner: Planner| Planner {
        limits: DeviceLimits { smem_per_block_optin_bytes: 163 << 10, ..planner.limits },
        ..planner
    };
    for (planner, width, segments) in
        [(small(Planner::H200), W32, 1), (small(AMPERE), W32, 1000), (AMPERE, W64, 1000)]
    {
        let of = |k, flags| choice(&planner, &call(width, [segments, 16_384, k], flags));
        assert_eq!(
            [of(1024, CallFlags::SORTED), of(9000, CallFlags::SORTED), of(9000, PLAIN)]
                .map(|choice| choice.sort.is_some()),
            [false, true, false],
            "{width:?}, {segments}"
        );
    }
    assert_eq!(launch(&Planner::H200, &demand(W32, 1, 16_385, 1)), None);
}
