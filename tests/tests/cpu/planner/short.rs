//! Segments that one block holds.

use super::{AMPERE, choice};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{Demand, DeviceLimits, Launch, LaunchShape, Loads, Planner};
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
        (shaped(32, 2), "network_32"),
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
        (Demand { key_width: KeyWidth::W64, ..many }, "warp_64x8"),
        (Demand { is_known: false, ..many }, "warp_32x8"),
    ] {
        assert_eq!(launch(&Planner::H200, &demand).unwrap().kernel.entry, entry, "{demand:?}");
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
        (Demand { num_segments: 8447, ..many }, "warp_32x8"),
        (Demand { max_k: 6, ..many }, "subwarp_32x256"),
        (Demand { max_k: 5, ..many }, "warp_32x8"),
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

/// One warp takes long to select many items, or to sort them. To copy all keys it does not.
#[test]
fn few_segments_with_large_k_get_a_block_each() {
    let entry = |segments, size, k, sorts| {
        let demand = Demand { sorts, ..demand(KeyWidth::W32, segments, size, k) };
        launch(&AMPERE, &demand).unwrap().kernel.entry
    };
    assert_eq!([entry(528, 1024, 129, false), entry(8, 300, 200, false)], ["block_32x1024_t256"; 2]);
    assert_eq!(entry(8, 300, 300, true), "sort_block_32_segment");
    assert_eq!(entry(1056, 1024, 129, false), "block_32x1024");
    let by_warps = [(1057, 1024, 129, false), (528, 1024, 128, true), (8, 1024, 1024, false)];
    assert_eq!(by_warps.map(|(segments, size, k, sorts)| entry(segments, size, k, sorts)), ["warp_32x32"; 3]);
}

/// A warp's memory for each warp; more threads where all blocks run at once.
#[test]
fn blocks_have_the_memory_and_the_threads_that_they_need() {
    let of = |segments, size, k| launch(&AMPERE, &demand(KeyWidth::W32, segments, size, k)).unwrap().shape;
    let memory = WarpMemory::of(4, 2);
    let warps = WarpMemory::WARPS_PER_BLOCK;
    assert_eq!(of(9, 64, 5).shared_bytes, warps * memory.bytes(5, false));
    assert_eq!(of(9, 64, 6).shared_bytes, warps * memory.bytes(6, true));
    assert_eq!((of(132, 8192, 5).threads, of(133, 8192, 5).threads), (1024, 256));
    assert_eq!((of(528, 4096, 5).threads, of(529, 4096, 5).threads), (256, 128));
}

/// The limit depends on the threads of the kernel: 1,024 sort 5,150 items. It counts only where no block can
/// sort all keys.
#[test]
fn others_sort_what_the_launched_block_has_no_room_for() {
    let small = |planner: Planner| Planner {
        limits: DeviceLimits { smem_per_block_optin_bytes: 163 << 10, ..planner.limits },
        ..planner
    };
    for (planner, width, segments, entry, most) in [
        (small(Planner::H200), KeyWidth::W32, 1, "block_32x16384", 5160),
        (small(AMPERE), KeyWidth::W32, 1000, "block_32x16384", 5160),
        (AMPERE, KeyWidth::W64, 1000, "block_64x16384", 4625),
    ] {
        let of = |k, sorts| choice(&planner, &Demand { sorts, ..demand(width, segments, 16_384, k) });
        assert_eq!(of(most, true).launch.kernel.entry, entry);
        assert_eq!(
            [of(most, true), of(most + 1, true), of(most + 1, false)].map(|choice| choice.sort.is_some()),
            [false, true, false]
        );
    }
    assert_eq!(launch(&Planner::H200, &demand(KeyWidth::W32, 1, 16_385, 1)), None);
}
