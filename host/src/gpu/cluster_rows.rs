//! The launches of the cluster kernels in which the first block selects from the candidates of all: those whose blocks hold all keys in registers,
//! and those that read the keys once and filter them.

use super::driver::LaunchShape;
use super::kernel_names::{KernelName, kernel_for};
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_abi::plan::{ClusterKernel, Demand, Waves, WidthReason};
use cluster_topk_abi::policy::{ClusterFilter, RegisterTile};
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
    /// The launch of a planned kernel. `None` for the kernels that stage chunks, and if a grid has no room for the blocks.
    pub(super) fn of(planned: ClusterKernel, demand: &Demand) -> Option<Self> {
        let key_width = demand.key_width;
        let (kernel, reason, block_keys, row_len, threads, shared_bytes, cluster_width);
        match planned {
            ClusterKernel::Tile(plan) => {
                kernel = match plan.tile.keys_per_thread.cmp(&RegisterTile::of(key_width).keys_per_thread) {
                    Ordering::Less => kernel_for!(key_width, "short-tile", "short_tile"),
                    Ordering::Equal => kernel_for!(key_width, "tile", "tile"),
                    Ordering::Greater => kernel_for!(key_width, "long-tile", "long_tile"),
                };
                (reason, block_keys, row_len) = (WidthReason::Registers, plan.tile.capacity(), plan.row_len);
                (threads, shared_bytes, cluster_width) =
                    (plan.tile.threads, plan.dynamic_smem_bytes, plan.width);
            }
            ClusterKernel::Filter(plan) => {
                kernel = kernel_for!(key_width, "filter", "filter");
                let len = u32::try_from(demand.max_segment_size).ok()?;
                (reason, block_keys, row_len) =
                    (WidthReason::ReadsOnce, len.div_ceil(plan.width), plan.row_len);
                (threads, shared_bytes, cluster_width) =
                    (ClusterFilter::THREADS, plan.dynamic_smem_bytes, plan.width);
            }
            ClusterKernel::Staging => return None,
        }
        let blocks = u32::try_from(demand.num_segments.checked_mul(cluster_width.into())?).ok()?;
        let shape = LaunchShape { blocks, threads, shared_bytes, cluster_width };
        // At most 4,096 items.
        let selected = demand.max_k.min(demand.max_segment_size) as u32;
        let sorted = if demand.sorts { selected } else { 0 };
        Some(Self { kernel, shape, reason, block_keys, row_len, selected, sorted })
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
    use crate::gpu::built::{KERNELS, Kernel};
    use cluster_topk_abi::key_order::{Direction, KeyType};
    use cluster_topk_abi::plan::{ClusterLimits, Loads, plan_cluster_tile};
    use cluster_topk_abi::policy::ClusterPolicy;
    use cluster_topk_abi::requirement::Contract;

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
                    let plan = plan_cluster_tile(&ClusterPolicy::DEFAULT, &demand, &limits, tile).unwrap();
                    let launch = Launch::of(ClusterKernel::Tile(plan), &demand).unwrap();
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
}
