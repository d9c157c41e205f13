//! Which baseline kernel serves a request, and how it is launched: pure functions over plain numbers.

use super::driver::LaunchShape;
use super::kernel_names::{KernelName, kernel_for};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::plan::{ClusterLimits, Demand, Loads};
use cluster_topk_abi::policy::{
    BaselineTile, BlockMemory, StageMemory, SubwarpTile, WARP_PER_SEGMENT_MAX_K, WARP_PER_SEGMENT_MAX_SIZE,
    WarpMemory, baseline_tile_for, word_bytes,
};

/// A kernel and the shape of its launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Launch {
    pub(crate) kernel: KernelName,
    pub(crate) shape: LaunchShape,
    /// [`KernelParams::selecting_bytes`](cluster_topk_abi::params::KernelParams::selecting_bytes).
    pub(crate) selecting_bytes: u32,
    /// The keys that one worker covers.
    pub(crate) tile: u64,
    /// Who works on a segment, in a plan's words.
    pub(crate) worker: &'static str,
    /// Whether a block sorts the items by its bitonic network, since they do not fit the shared memory of its bucket sort.
    pub(crate) sorts_by_network: bool,
}

/// The launch for a demand, or `None` where no block holds a segment. `overlaps` says whether blocks may read a segment while they select from
/// another: the device has bulk copies, and the host knows all lengths and k.
pub(crate) fn launch(demand: &Demand, overlaps: bool, limits: &ClusterLimits) -> Option<Launch> {
    let Demand { key_width: width, max_segment_size: max_size, max_k, sorts, .. } = *demand;
    let segments = u32::try_from(demand.num_segments).ok()?;
    if let Some(launch) = by_subwarps(demand, segments, limits) {
        return Some(launch);
    }
    let tile = baseline_tile_for(max_size)?;
    let are_few = tile.has_a_block_each(segments, limits.multiprocessors);
    let selects_many = max_k.min(max_size) > WARP_PER_SEGMENT_MAX_K && (max_k < max_size || sorts);
    if max_size <= WARP_PER_SEGMENT_MAX_SIZE && !(are_few && selects_many) {
        let items = (max_size.div_ceil(32).next_power_of_two() as u32).max(2);
        let kernel = warp_kernel(width, items)?;
        let warps = WarpMemory::WARPS_PER_BLOCK;
        let memory = WarpMemory::of(word_bytes(width), items);
        let selecting_bytes = memory.bytes(max_k.min(max_size) as u32, sorts);
        let blocks = segments.div_ceil(warps);
        return Some(Launch {
            kernel,
            shape: LaunchShape {
                blocks,
                threads: 32 * warps,
                shared_bytes: warps * selecting_bytes,
                cluster_width: 1,
            },
            selecting_bytes,
            tile: u64::from(items) * 32,
            worker: "a warp per segment",
            sorts_by_network: false,
        });
    }
    let threads = tile.threads_for(segments, limits.multiprocessors);
    let selected = max_k.min(max_size) as u32;
    let (shared_bytes, sorts_by_network) = block_memory(width, tile, threads, selected, sorts);
    let kernel = if threads == tile.threads {
        // To copy all keys as they are, blocks need not hold them.
        if overlaps
            && (max_k < max_size || sorts)
            && demand.loads == Loads::Bulk
            && let Some(launch) = pipelined(width, tile, segments, (selected, sorts), limits)
        {
            return Some(launch);
        }
        block_kernel(width, tile.capacity)?
    } else {
        wide_kernel(width, tile.capacity)?
    };
    let shape = LaunchShape { blocks: segments, threads, shared_bytes, cluster_width: 1 };
    let (tile, worker) = (tile.capacity.into(), "a thread block per segment");
    Some(Launch { kernel, shape, selecting_bytes: 0, tile, worker, sorts_by_network })
}

/// The launch of several segments per warp; `None` unless there are many short segments of contiguous keys, and k is small.
fn by_subwarps(demand: &Demand, segments: u32, limits: &ClusterLimits) -> Option<Launch> {
    let are_many = segments / SubwarpTile::MIN_SEGMENTS_PER_MULTIPROCESSOR >= limits.multiprocessors;
    if !are_many || demand.loads != Loads::Bulk {
        return None;
    }
    let tile = SubwarpTile::of(demand.key_width, demand.max_segment_size, demand.max_k)?;
    Some(Launch {
        kernel: subwarp_kernel(demand.key_width, tile.capacity)?,
        shape: LaunchShape {
            blocks: segments.div_ceil(tile.segments()),
            threads: SubwarpTile::THREADS,
            shared_bytes: tile.shared_bytes(),
            cluster_width: 1,
        },
        selecting_bytes: 0,
        tile: tile.capacity.into(),
        worker: "a part of a warp per segment",
        sorts_by_network: false,
    })
}

/// The bytes of shared memory with which a block of `threads` threads selects up to `selected` items, to be sorted or not, and
/// [`Launch::sorts_by_network`].
const fn block_memory(
    width: KeyWidth,
    tile: BaselineTile,
    threads: u32,
    selected: u32,
    sorts: bool,
) -> (u32, bool) {
    let memory = BlockMemory::of(word_bytes(width), threads, tile.capacity / threads);
    if sorts {
        (memory.sorted_bytes(selected), selected > memory.sorted_capacity())
    } else {
        (memory.bytes(selected), false)
    }
}

/// The launch of blocks that select up to `selected` items from one segment after another, to be sorted or not; `None` if all segments are worked on at
/// once, or if not as many blocks fit a multiprocessor as its registers allow.
fn pipelined(
    width: KeyWidth,
    tile: BaselineTile,
    segments: u32,
    (selected, sorts): (u32, bool),
    limits: &ClusterLimits,
) -> Option<Launch> {
    let (threads, resident) = tile.pipelined(width)?;
    let (selecting_bytes, sorts_by_network) = block_memory(width, tile, threads, selected, sorts);
    let kernel = pipeline_kernel(width, tile.capacity)?;
    let selecting_bytes = selecting_bytes.next_multiple_of(16);
    let shared_bytes = selecting_bytes + StageMemory::of(width.bytes(), tile.capacity).bytes;
    let blocks = resident * limits.multiprocessors;
    if segments <= blocks || !limits.have_room(resident, shared_bytes) {
        return None;
    }
    let shape = LaunchShape { blocks, threads, shared_bytes, cluster_width: 1 };
    let worker = "a thread block for one segment after another";
    Some(Launch { kernel, shape, selecting_bytes, tile: tile.capacity.into(), worker, sorts_by_network })
}

/// Finds a kernel of a family: there is one for each key width and each number of the list.
macro_rules! kernels {
    ($name:ident: $family:literal [$($number:literal)*]) => {
        const fn $name(width: KeyWidth, number: u32) -> Option<KernelName> {
            match number {
                $($number => Some(kernel_for!(width, $family, $family, "x", $number)),)*
                _ => None,
            }
        }
    };
}
// By the keys of a lane.
kernels! { warp_kernel: "warp" [2 4 8 16 32] }
// By the longest segment.
kernels! { subwarp_kernel: "subwarp" [64 128 256] }
kernels! { block_kernel: "block" [1024 2048 4096 8192 16384] }
kernels! { wide_kernel: "wide" [1024 2048 4096 8192 16384] }
kernels! { pipeline_kernel: "pipeline" [8192 16384] }

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::built::{KERNELS, Kernel};

    fn demand(key_width: KeyWidth, num_segments: u64, max_segment_size: u64, max_k: u64) -> Demand {
        let loads = Loads::Bulk;
        Demand { key_width, max_segment_size, num_segments, loads, max_k, sorts: max_k.is_multiple_of(2) }
    }

    /// Every launch names a kernel that is built, with the threads that it is built for and a tile that covers the segment.
    #[test]
    fn launches_fit_the_kernels() {
        for width in KeyWidth::ALL {
            for (segments, overlaps) in
                [(1, true), (100, false), (133, true), (1 << 20, false), (1 << 20, true)]
            {
                for size in (0..=16_384).step_by(31).chain([32, 64, 1024, 1025, 4096, 8192, 16_384]) {
                    let launch =
                        launch(&demand(width, segments, size, size), overlaps, &ClusterLimits::H200).unwrap();
                    let kernel = launch.kernel.built();
                    assert_eq!(kernel.max_threads, launch.shape.threads);
                    assert!(launch.tile >= size);
                    let LaunchShape { blocks, shared_bytes, .. } = launch.shape;
                    if !launch.kernel.entry.starts_with("pipeline") {
                        assert!(shared_bytes <= BlockMemory::SORTING_BYTES);
                        let workers = if launch.kernel.entry.starts_with("warp") {
                            launch.shape.threads / 32
                        } else if launch.kernel.entry.starts_with("subwarp") {
                            SubwarpTile::of(width, size, size).unwrap().segments()
                        } else {
                            1
                        };
                        assert!(u64::from(blocks * workers) >= segments);
                    } else {
                        assert!(kernel.needs_cluster && overlaps);
                        assert_eq!(blocks, kernel.min_blocks * 132);
                        assert!(kernel.min_blocks * (shared_bytes + 1024) <= 228 << 10);
                        let bytes = StageMemory::of(width.bytes(), launch.tile as u32).bytes;
                        assert_eq!(
                            (launch.selecting_bytes % 16, launch.selecting_bytes + bytes),
                            (0, shared_bytes)
                        );
                    }
                }
                assert_eq!(launch(&demand(width, segments, 16_385, 1), overlaps, &ClusterLimits::H200), None);
            }
        }
    }

    /// Every kernel of the baseline is launched for some segment.
    #[test]
    fn no_kernel_is_left_over() {
        let mut used = std::collections::HashSet::new();
        for width in KeyWidth::ALL {
            for size in 0..=16_384 {
                for (segments, k, overlaps) in [
                    (1, 2, false),
                    (1, 200, false),
                    (1000, 2, false),
                    (1000, 200, false),
                    (1000, 2, true),
                    (10_000, 8, false),
                ] {
                    let launch = launch(&demand(width, segments, size, k), overlaps, &ClusterLimits::H200);
                    used.extend(launch.map(|launch| launch.kernel.entry));
                }
            }
        }
        let families = ["subwarp", "warp", "block", "wide", "pipeline"];
        let of_baseline = |kernel: &&Kernel| families.iter().any(|family| kernel.entry.starts_with(family));
        for kernel in KERNELS.iter().filter(of_baseline) {
            assert!(used.contains(&*kernel.entry), "{}", kernel.entry);
        }
        assert_eq!(KERNELS.iter().filter(of_baseline).count(), used.len());
    }

    /// Blocks read ahead if there are more segments than run at once, if bulk copies can read them, and if shared memory has room for as many
    /// blocks as registers.
    #[test]
    fn when_blocks_read_ahead() {
        let reads_ahead = |demand: &Demand, overlaps, limits: &ClusterLimits| {
            launch(demand, overlaps, limits).unwrap().kernel.entry.starts_with("pipeline")
        };
        let many = demand(KeyWidth::W32, 265, 16_384, 256);
        assert!(reads_ahead(&many, true, &ClusterLimits::H200));
        assert!(!reads_ahead(&many, false, &ClusterLimits::H200));
        assert!(!reads_ahead(&Demand { num_segments: 264, ..many }, true, &ClusterLimits::H200));
        assert!(!reads_ahead(&Demand { loads: Loads::Plain, ..many }, true, &ClusterLimits::H200));
        assert!(!reads_ahead(&Demand { max_k: 16_384, sorts: false, ..many }, true, &ClusterLimits::H200));
        assert!(!reads_ahead(&Demand { key_width: KeyWidth::W8, ..many }, true, &ClusterLimits::H200));
        assert!(!reads_ahead(&Demand { max_segment_size: 4096, ..many }, true, &ClusterLimits::H200));
        let small = ClusterLimits { smem_per_block_optin_bytes: 99 << 10, ..ClusterLimits::H200 };
        assert!(!reads_ahead(&many, true, &small));
    }

    #[test]
    fn many_short_segments_with_small_k_share_warps() {
        let of = |demand| launch(&demand, false, &ClusterLimits::H200).unwrap();
        let many = demand(KeyWidth::W32, 8448, 256, 8);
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
            launch(&demand, false, &ClusterLimits::H200).unwrap().kernel.entry
        };
        assert_eq!([entry(528, 1024, 129, false), entry(8, 300, 300, true)], ["wide_32x1024"; 2]);
        assert_eq!(entry(1056, 1024, 129, false), "block_32x1024");
        let by_warps = [(1057, 1024, 129, false), (528, 1024, 128, true), (8, 1024, 1024, false)];
        assert_eq!(
            by_warps.map(|(segments, size, k, sorts)| entry(segments, size, k, sorts)),
            ["warp_32x32"; 3]
        );
    }

    /// The limit depends on the threads of the kernel that is launched.
    #[test]
    fn the_network_sorts_what_the_launched_block_has_no_room_for() {
        for (width, segments, size, overlaps, entry, most) in [
            (KeyWidth::W32, 1, 16_384, true, "wide_32x16384", 5150),
            (KeyWidth::W32, 1000, 16_384, false, "block_32x16384", 5160),
            (KeyWidth::W64, 1000, 16_384, false, "block_64x16384", 4625),
            (KeyWidth::W64, 1000, 16_384, true, "pipeline_64x16384", 4633),
        ] {
            let of = |max_k, sorts| {
                let demand = Demand { sorts, ..demand(width, segments, size, max_k) };
                launch(&demand, overlaps, &ClusterLimits::H200).unwrap()
            };
            assert_eq!(of(most, true).kernel.entry, entry);
            let launches = [of(most, true), of(most + 1, true), of(most + 1, false)];
            assert_eq!(launches.map(|launch| launch.sorts_by_network), [false, true, false], "{entry}");
        }
    }

    /// A warp's memory for each warp; more threads where all blocks run at once.
    #[test]
    fn blocks_have_the_memory_and_the_threads_that_they_need() {
        let of = |segments, size, k| {
            launch(&demand(KeyWidth::W32, segments, size, k), false, &ClusterLimits::H200).unwrap().shape
        };
        let memory = WarpMemory::of(4, 2);
        let warps = WarpMemory::WARPS_PER_BLOCK;
        assert_eq!(of(9, 64, 5).shared_bytes, warps * memory.bytes(5, false));
        assert_eq!(of(9, 64, 6).shared_bytes, warps * memory.bytes(6, true));
        assert_eq!((of(132, 8192, 5).threads, of(133, 8192, 5).threads), (1024, 256));
        assert_eq!((of(528, 4096, 5).threads, of(529, 4096, 5).threads), (256, 128));
    }
}
