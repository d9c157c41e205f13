//! The launches of the cluster kernels in which the first block selects from the candidates of all: those whose blocks hold all keys in registers,
//! and those that read the keys once and filter them.

use super::driver::LaunchShape;
use super::kernel_names::{KernelName, kernel_for};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::plan::{
    ClusterFilterPlan, ClusterLimits, Demand, Waves, WidthReason, cluster_time, plan_cluster_filter,
};
use cluster_topk_abi::policy::{ClusterFilter, ClusterPolicy, ClusterRows, RegisterTile, SegmentLines};
use core::cmp::Ordering;

/// A kernel and the shape of its launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Launch {
    pub(super) kernel: KernelName,
    pub(super) shape: LaunchShape,
    /// Why the clusters have this width.
    pub(super) reason: WidthReason,
    /// The most keys of a block.
    pub(super) block_keys: u32,
    /// The most candidates of a block.
    row_len: u32,
    /// The most items of a segment.
    selected: u32,
    /// As many if the kernel sorts them, otherwise 0.
    pub(super) sorted: u32,
}

impl Launch {
    /// The launch for a demand, or `None` if other kernels are to serve it: unless k is small, and all clusters run at once. Blocks hold keys as
    /// `tile` says, one of the three that there are kernels for.
    pub(super) fn of_tile(
        policy: &ClusterPolicy,
        demand: &Demand,
        limits: &ClusterLimits,
        tile: RegisterTile,
    ) -> Option<Self> {
        let k = demand.max_k.min(demand.max_segment_size);
        let widest = policy.read_once_width(k)?;
        // At most 4,096 items of a segment that fits its cluster.
        let (k, len) = (k as u32, u32::try_from(demand.max_segment_size).ok()?);
        let candidates = |width| ClusterRows::candidates(SegmentLines::of(len, 0, width), k, len);
        // The narrowest cluster that holds the segment, and whose blocks have at most `most` candidates each.
        let narrowest = |most| {
            [1, 2, 4, 8].into_iter().filter(|&width| width <= widest).find(|&width| {
                SegmentLines::of(len, 0, width).keys <= tile.capacity() && candidates(width) <= most
            })
        };
        let runs_at_once = |width: &u32| {
            // Each block has a multiprocessor to itself. A cluster lies within one part of the device, which has an even number of them, so that some
            // are left over by wider ones.
            let left_over = if *width > 2 { limits.multiprocessors / 10 } else { 0 };
            demand.num_segments.saturating_mul(u64::from(*width))
                <= (limits.multiprocessors - left_over).into()
        };
        // With a candidate for each thread, a wider cluster is faster than a narrower one with more of them, if there is room for it.
        let width = narrowest(tile.threads)
            .filter(runs_at_once)
            .or_else(|| narrowest(tile.max_bounded()).filter(runs_at_once))?;
        let blocks = u64::from(width) * demand.num_segments;
        let candidates = candidates(width);
        let row_len = ClusterRows::row_len(candidates);
        let sorted = if demand.sorts { k } else { 0 };
        let shared_bytes = ClusterRows::of_tile(tile, width, row_len, k).bytes;
        if shared_bytes > limits.smem_per_block_optin_bytes {
            return None;
        }
        let kernel = match tile.keys_per_thread.cmp(&RegisterTile::of(demand.key_width).keys_per_thread) {
            Ordering::Less => kernel_for!(demand.key_width, "short-tile", "short_tile"),
            Ordering::Equal => kernel_for!(demand.key_width, "tile", "tile"),
            Ordering::Greater => kernel_for!(demand.key_width, "long-tile", "long_tile"),
        };
        let shape =
            LaunchShape { blocks: blocks as u32, threads: tile.threads, shared_bytes, cluster_width: width };
        let (reason, block_keys) = (WidthReason::Registers, tile.capacity());
        Some(Self { kernel, shape, reason, block_keys, row_len, selected: k, sorted })
    }

    /// The launch for a demand, or `None` if other kernels are to serve it: unless k is small, and if these are expected to be faster.
    pub(super) fn of_filter(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> Option<Self> {
        let ClusterFilterPlan { width, row_len, dynamic_smem_bytes, time } =
            plan_cluster_filter(policy, demand, limits)?;
        // For few segments others use clusters that are twice as wide.
        let are_few = demand.num_segments * u64::from(width) * 3 < limits.multiprocessors.into();
        if are_few && cluster_time(policy, demand, limits).is_some_and(|others| others < time) {
            return None;
        }
        let blocks = u32::try_from(demand.num_segments * u64::from(width)).ok()?;
        let kernel = kernel_for!(demand.key_width, "filter", "filter");
        let selected = demand.max_k.min(demand.max_segment_size) as u32;
        Some(Self {
            kernel,
            shape: LaunchShape {
                blocks,
                threads: ClusterFilter::THREADS,
                shared_bytes: dynamic_smem_bytes,
                cluster_width: width,
            },
            reason: WidthReason::ReadsOnce,
            block_keys: u32::try_from(demand.max_segment_size).ok()?.div_ceil(width),
            row_len,
            selected,
            sorted: if demand.sorts { selected } else { 0 },
        })
    }

    /// All clusters run at once if they hold the keys in registers.
    pub(super) fn waves(&self) -> Option<Waves> {
        let clusters = self.shape.blocks / self.shape.cluster_width;
        (self.reason == WidthReason::Registers).then_some(Waves { clusters, count: 1 })
    }

    /// The most keys of a cluster.
    pub(super) fn keys(&self) -> u64 {
        u64::from(self.shape.cluster_width) * u64::from(self.block_keys)
    }

    /// Sets the parameters that follow from the launch.
    pub(super) fn set_params(&self, params: &mut KernelParams) {
        params.stages = self.row_len;
        params.order_items = self.selected;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::key_order::{Direction, KeyType};
    use cluster_topk_abi::plan::Loads;
    use cluster_topk_abi::policy::{ClusterSizing, Streaming};
    use cluster_topk_abi::requirement::Contract;
    use cluster_topk_device::{KERNELS, Kernel};

    fn demand(key_width: KeyWidth, num_segments: u64, max_segment_size: u64, max_k: u64) -> Demand {
        Demand { key_width, max_segment_size, num_segments, loads: Loads::Bulk, max_k, sorts: true }
    }

    /// Every launch names a kernel that is built as it is launched, and whose clusters hold the segment.
    #[test]
    fn launches_fit_the_kernels() {
        for key_width in KeyWidth::ALL {
            let tile = RegisterTile::of(key_width);
            for tile in [tile.quartered(), tile, tile.doubled()] {
                let longest = 8 * u64::from(tile.capacity());
                for (size, k) in [(1, 1), (longest / 8 + 1, 64), (longest, 256), (longest / 2, 2048)] {
                    let demand = demand(key_width, 7, size, k);
                    let limits = ClusterLimits::H200;
                    let launch = Launch::of_tile(&ClusterPolicy::DEFAULT, &demand, &limits, tile).unwrap();
                    let kernel = launch.kernel.built();
                    assert_eq!(kernel.max_threads, launch.shape.threads);
                    assert!(kernel.needs_cluster && kernel.cluster_width.is_none());
                    assert!(launch.keys() >= size);
                    assert_eq!(launch.shape.blocks, 7 * launch.shape.cluster_width);
                    let mut params = KernelParams::empty(KeyType::F32, Direction::Largest, Contract::DEFAULT);
                    launch.set_params(&mut params);
                    assert!(params.stages > 0 && u64::from(params.order_items) == k);
                }
            }
        }
        let of_tiles = |kernel: &&Kernel| {
            ["tile_", "short_tile_", "long_tile_"].iter().any(|name| kernel.entry.starts_with(name))
        };
        assert_eq!(KERNELS.iter().filter(of_tiles).count(), 3 * KeyWidth::ALL.len());
    }

    /// Small k, clusters that all run at once, and no caps that concern chunks.
    #[test]
    fn others_are_left_to_the_kernels_that_stage_chunks() {
        let policy = ClusterPolicy::DEFAULT;
        let of = |policy: &ClusterPolicy, tile, segments, size, k| {
            let demand = demand(KeyWidth::W32, segments, size, k);
            let launch = Launch::of_tile(policy, &demand, &ClusterLimits::H200, tile);
            launch.map(|launch| launch.shape.cluster_width)
        };
        let tile = RegisterTile::of(KeyWidth::W32);
        let width = |policy: &ClusterPolicy, segments, size, k| of(policy, tile, segments, size, k);
        assert_eq!([4096, 4097].map(|k| width(&policy, 1, 131_072, k)), [Some(8), None]);
        // More blocks than hold the keys, so that each has fewer of the k best, if there is room for them.
        assert_eq!([64, 2048].map(|k| width(&policy, 1, 32_768, k)), [Some(2), Some(8)]);
        assert_eq!(
            [14, 15, 66, 67].map(|segments| width(&policy, segments, 32_768, 2048)),
            [Some(8), Some(2), Some(2), None]
        );
        assert_eq!([14, 15].map(|segments| width(&policy, segments, 131_072, 64)), [Some(8), None]);
        assert_eq!([131_072, 131_073].map(|size| width(&policy, 1, size, 64)), [Some(8), None]);
        // Few keys for each thread, where clusters of eight blocks all run at once.
        let short = |segments, size| of(&policy, tile.quartered(), segments, size, 64);
        assert_eq!(
            [(14, 32_768), (15, 32_768), (1, 32_769)].map(|(segments, size)| short(segments, size)),
            [Some(8), None, None]
        );
        let long = |segments, size, k| of(&policy, tile.doubled(), segments, size, k);
        assert_eq!([132, 133].map(|segments| long(segments, 32_000, 50)), [Some(1), None]);
        assert_eq!([66, 67].map(|segments| long(segments, 65_536, 2048)), [Some(2), None]);
        assert_eq!([262_144, 262_145].map(|size| long(1, size, 64)), [Some(8), None]);
        for policy in [
            ClusterPolicy { read_once_max_k: 63, ..policy },
            ClusterPolicy { max_cluster_width: Some(4), ..policy },
            ClusterPolicy { max_resident_chunks: Some(9), ..policy },
            ClusterPolicy { streaming: Streaming::Always, ..policy },
            ClusterPolicy { sizing: ClusterSizing::Portable, ..policy },
        ] {
            assert_eq!(width(&policy, 1, 131_072, 64), None, "{policy:?}");
        }
    }
}
