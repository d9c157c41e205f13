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

#[test]
fn the_network_takes_very_short_rows_and_large_k() {
    let many = Demand { sorts: true, ..Demand::rows(KeyWidth::W32, 500_000, 256, 128) };
    let shaped = |max_segment_size, max_k| Demand { max_segment_size, max_k, ..many };
    let by_magnitude =
        Demand { has_options: true, by_magnitude: true, has_only_orders: true, ..shaped(4, 2) };
    let by_index =
        Demand { sorts: false, has_options: true, by_index: true, has_only_orders: true, ..shaped(256, 8) };
    for (demand, entry) in [
        (many, "network_32"),
        (shaped(4, 2), "network_32"),
        (shaped(64, 32), "network_32"),
        (shaped(64, 8), "subwarp_32x64"),
        (shaped(256, 8), "subwarp_32x256"),
        (shaped(256, 16), "warp_32x8"),
        (Demand { num_segments: 1, key_width: KeyWidth::W16, ..shaped(128, 128) }, "network_16"),
        (Demand { num_segments: 1, ..shaped(256, 4) }, "warp_32x8"),
        (Demand { loads: Loads::Plain, key_width: KeyWidth::W8, ..many }, "network_8"),
        (by_magnitude, "network_32"),
        (Demand { max_k: 128, ..by_index }, "network_32"),
        (by_index, "warp_options_32x8"),
    ] {
        assert_eq!(launch(&Planner::H200, &demand).unwrap().kernel.entry, entry, "{demand:?}");
    }
    for demand in [Demand { key_width: KeyWidth::W64, ..many }, Demand { is_known: false, ..many }] {
        assert_eq!(Family::Network.launch(&Planner::H200, &demand), None);
    }
}

/// If only the device knows `k`, the network does not compete.
#[test]
fn many_short_segments_with_small_k_share_warps() {
    let of = |demand| launch(&AMPERE, &demand).unwrap();
    let many = Demand { is_known: false, ..demand(KeyWidth::W32, 8448, 256, 8) };
    for (demand, entry) in [
        (many, "subwarp_32x256"),
        (Demand { max_segment_size: 129, ..many }, "subwarp_32x256"),
        (Demand { max_segment_size: 128, ..many }, "subwarp_32x128"),
        (Demand { max_segment_size: 8, max_k: 100, ..many }, "subwarp_32x64"),
        (Demand { max_segment_size: 257, ..many }, "warp_32x16"),
        (Demand { num_segments: 64, ..many }, "warp_32x8"),
        (Demand { max_k: 6, ..many }, "subwarp_32x256"),
        (Demand { max_segment_size: 128, max_k: 1, ..many }, "subwarp_32x128"),
        (Demand { key_width: KeyWidth::W64, ..many }, "warp_64x8"),
        (Demand { max_k: 9, ..many }, "warp_32x8"),
        (Demand { loads: Loads::Plain, ..many }, "warp_32x8"),
    ] {
        assert_eq!(of(demand).kernel.entry, entry, "{demand:?}");
    }
    let shape = LaunchShape { blocks: 529, threads: 128, shared_bytes: 1792, cluster_width: 1 };
    assert_eq!(of(Demand { num_segments: 8449, ..many }).shape, shape);
}

/// One warp takes long to select many items, or to sort them.
#[test]
fn few_segments_with_large_k_get_a_block_each() {
    let shape = |segments, size, k, sorts| {
        let demand = Demand { sorts, ..demand(KeyWidth::W32, segments, size, k) };
        launch(&AMPERE, &demand).unwrap().shape
    };
    for (segments, size, k, sorts) in [(528, 1024, 129, false), (8, 300, 200, false), (8, 300, 300, true)] {
        assert_eq!(u64::from(shape(segments, size, k, sorts).blocks), segments, "{k} of {size}");
    }
    assert_eq!(shape(65_536, 1024, 16, false).blocks, 65_536 / WarpMemory::WARPS_PER_BLOCK);
}

/// A warp's memory for each warp; few threads where many blocks wait for their turn.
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
        assert_eq!(launch(&AMPERE, &demand(KeyWidth::W32, 65_536, size, 5)).unwrap().shape.threads, few);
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
