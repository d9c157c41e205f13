//! Segments that one block holds.

use super::{AMPERE, choice};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Demand, DeviceLimits, Family, Launch, LaunchShape, Loads, Planner};
use cluster_topk_abi::policy::WarpMemory;
use cluster_topk_abi::selector::BackendOverride;

fn demand(key_width: KeyWidth, segments: u64, size: u64, k: u64) -> Demand {
    Demand { sorts: k.is_multiple_of(2), ..Demand::rows(key_width, segments, size, k) }
}

fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    Some(planner.choose(demand, BackendOverride::ForceBaseline, 0).ok()?.launch)
}

/// The kernel of a forced family. None if another one must serve the call.
fn kernel_of(family: Family, demand: &Demand) -> Option<&'static str> {
    let launch = launch(&Planner { forced: Some(family), ..Planner::H200 }, demand)?;
    (launch.family == family).then_some(launch.kernel.entry)
}

#[test]
fn the_network_serves_short_rows_in_any_order() {
    let many = Demand { sorts: true, ..Demand::rows(KeyWidth::W32, 500_000, 256, 128) };
    let with_order = Demand { has_options: true, has_only_orders: true, ..many };
    for (demand, entry) in [
        (many, Some("network_32")),
        (Demand { max_segment_size: 4, max_k: 2, ..many }, Some("network_32")),
        (Demand { num_segments: 1, key_width: KeyWidth::W16, ..many }, Some("network_16")),
        (Demand { loads: Loads::Plain, key_width: KeyWidth::W8, ..many }, Some("network_8")),
        (Demand { by_magnitude: true, ..with_order }, Some("network_32")),
        (Demand { sorts: false, by_index: true, ..with_order }, Some("network_32")),
        (Demand { key_width: KeyWidth::W64, ..many }, None),
        (Demand { is_known: false, ..many }, None),
    ] {
        assert_eq!(kernel_of(Family::Network, &demand), entry, "{demand:?}");
    }
}

#[test]
fn short_segments_with_small_k_can_share_warps() {
    let many = Demand { is_known: false, ..demand(KeyWidth::W32, 8448, 256, 8) };
    for (demand, entry) in [
        (many, Some("subwarp_32x256")),
        (Demand { max_segment_size: 129, ..many }, Some("subwarp_32x256")),
        (Demand { max_segment_size: 128, ..many }, Some("subwarp_32x128")),
        (Demand { max_segment_size: 8, max_k: 100, ..many }, Some("subwarp_32x64")),
        (Demand { max_k: 6, ..many }, Some("subwarp_32x256")),
        (Demand { max_segment_size: 128, max_k: 1, ..many }, Some("subwarp_32x128")),
        (Demand { max_segment_size: 257, ..many }, None),
        (Demand { key_width: KeyWidth::W64, ..many }, None),
        (Demand { max_k: 9, ..many }, None),
        (Demand { loads: Loads::Plain, ..many }, None),
    ] {
        assert_eq!(kernel_of(Family::Subwarp, &demand), entry, "{demand:?}");
    }
    let shape = LaunchShape { blocks: 529, threads: 128, shared_bytes: 1792, cluster_width: 1 };
    assert_eq!(Family::Subwarp.launch(&AMPERE, &Demand { num_segments: 8449, ..many }).unwrap().shape, shape);
}

#[test]
fn a_warp_has_the_smallest_tile_that_holds_its_segment() {
    for (key_width, size, entry) in [
        (KeyWidth::W32, 256, "warp_32x8"),
        (KeyWidth::W32, 257, "warp_32x16"),
        (KeyWidth::W64, 256, "warp_64x8"),
    ] {
        assert_eq!(kernel_of(Family::Warp, &demand(key_width, 64, size, 8)), Some(entry));
    }
    let launch = Family::Warp.launch(&AMPERE, &demand(KeyWidth::W32, 65_536, 1024, 16)).unwrap();
    assert_eq!(launch.shape.blocks, 65_536 / WarpMemory::WARPS_PER_BLOCK);
}

/// A warp's memory for each warp, and two numbers of threads for a block.
#[test]
fn blocks_have_the_memory_and_the_threads_that_they_need() {
    let of = |family: Family, segments, size, k| {
        family.launch(&AMPERE, &demand(KeyWidth::W32, segments, size, k)).unwrap().shape
    };
    let memory = WarpMemory::of(4, 2);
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
    for (planner, width, segments) in [
        (small(Planner::H200), KeyWidth::W32, 1),
        (small(AMPERE), KeyWidth::W32, 1000),
        (AMPERE, KeyWidth::W64, 1000),
    ] {
        let of = |k, sorts| choice(&planner, &Demand { sorts, ..demand(width, segments, 16_384, k) });
        assert_eq!(
            [of(1024, true), of(9000, true), of(9000, false)].map(|choice| choice.sort.is_some()),
            [false, true, false],
            "{width:?}, {segments}"
        );
    }
    assert_eq!(launch(&Planner::H200, &demand(KeyWidth::W32, 1, 16_385, 1)), None);
}
