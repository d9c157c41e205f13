//! Tests the plans of the sort kernels: their workspace, their number of blocks, and selection by sorting all
//! keys.

use super::{PLAIN, built, call};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{CallFlags, DeviceLimits, Family, Planner, SortLaunch};
use cluster_topk_abi::policy::{GridPolicy, MAX_FUSED_SORT_ITEMS};
use cluster_topk_abi::selector::BackendOverride;

const FEW: u64 = MAX_FUSED_SORT_ITEMS + 64;

fn on(sm_count: u32, width: KeyWidth, segments: u64, items: u64, sorts: bool) -> Option<SortLaunch> {
    let planner = Planner { limits: DeviceLimits { sm_count, ..DeviceLimits::H200 }, ..Planner::H200 };
    let demand =
        call(width, [segments, i32::MAX as u64, items], if sorts { CallFlags::SORTED } else { PLAIN });
    let sort = planner.choose(&demand, BackendOverride::ForceCluster, u64::MAX).unwrap().sort?;
    let kernel = built(sort.kernel);
    assert!(
        kernel.max_threads >= sort.shape.threads
            && !kernel.needs_cluster
            && sort.shape.shared_bytes <= planner.limits.smem_per_block_optin_bytes,
        "{sort:?}"
    );
    let first = sort.tail_launch.map_or(segments as u32, |rest| rest.first_segment);
    assert_eq!((sort.shape.blocks, sort.shape.cluster_width), (first * sort.members, 1));
    if let Some(rest) = sort.tail_launch {
        assert_eq!(rest.shape.blocks, (segments as u32 - first) * rest.members);
        assert!(sort.shape.blocks.max(rest.shape.blocks) <= sm_count, "{sort:?}");
    }
    Some(sort)
}

/// It does not depend on the length of the segments, and there is none for unsorted output or few items.
#[test]
fn the_workspace_is_proportional_to_the_items() {
    for width in KeyWidth::ALL {
        let of = |segments, items, sorts| on(132, width, segments, items, sorts);
        assert_eq!([of(7, 1_000_000, false), of(7, 0, true), of(7, MAX_FUSED_SORT_ITEMS, true)], [None; 3]);
        for items in [FEW, FEW + 4096, 4097, 100_000, (1 << 31) - 1] {
            let [one, many] = [200, 1000].map(|segments| of(segments, items, true).unwrap().workspace_bytes);
            assert_eq!(many, 5 * one);
            assert!((4 * items..=24 * items + 30).contains(&(one / 200)));
        }
    }
}

/// If one block does not hold their items, segments share the multiprocessors, a block has at least 512
/// items, and a group no more members than its exchange has room for.
#[test]
fn groups_are_as_large_as_it_pays() {
    for width in KeyWidth::ALL {
        for (segments, items, multiprocessors, members) in [
            (1, 100_000, 132, 132),
            (3, 100_000, 132, 44),
            (66, 100_000, 132, 2),
            (67, 100_000, 132, 2),
            (67, 17_000, 132, 1),
            (120, 100_000, 132, 1),
            (7, FEW, 132, 1),
            (1, 4096, 132, 1),
            (1, 8192, 132, 1),
            (1, 16_385, 132, 32),
            (4, 20_000, 132, 33),
            (1, 1 << 30, 10_000, 512),
        ] {
            let sort = on(multiprocessors, width, segments, items, true).unwrap();
            assert_eq!(sort.members, members, "{segments} × {items}");
            assert!(
                sort.exchange_offset >= sort.index_rows.bytes(segments)
                    && sort.workspace_bytes - sort.exchange_offset <= 30_000 * segments
            );
        }
    }
    // Each group has an exchange of its own, with a histogram of four bytes a bucket for each of several
    // barriers.
    let exchange = |segments| {
        on(132, KeyWidth::W32, segments, 100_000, true)
            .map(|sort| sort.workspace_bytes - sort.exchange_offset)
            .unwrap()
    };
    assert_eq!(exchange(3), 3 * exchange(1));
    assert!(exchange(1) >= 2 * 4 * u64::from(GridPolicy::DEFAULT.buckets));
}

/// But only where the GPU's shared memory holds them all.
#[test]
fn a_block_can_select_by_sorting_all_keys() {
    for (kibibytes, len, k, fits) in
        [(227, 512, 256, true), (227, 16_384, 8192, true), (99, 7680, 4096, true), (99, 7681, 64, false)]
    {
        let limits = DeviceLimits { smem_per_block_optin_bytes: kibibytes << 10, ..DeviceLimits::H200 };
        let planner = Planner { limits, forced_family: Some(Family::Sort), ..Planner::H200 };
        let demand = call(KeyWidth::W32, [10_000, len, k], CallFlags::SORTED);
        let choice = planner.choose(&demand, BackendOverride::Automatic, 0).unwrap();
        assert_eq!(choice.launch.kernel.entry == "sort_block_32_segment", fits, "{k} of {len}");
        assert!(choice.launch.shape.shared_bytes <= kibibytes << 10 && choice.total_workspace_bytes() == 0);
    }
}
