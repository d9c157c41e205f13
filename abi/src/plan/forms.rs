//! The forms of a family's kernel beside the plain one: with [options](crate::params::Options), and [by row](crate::by_row).

use super::{Demand, DeviceLimits, Family, Launch, LaunchShape, Planner, block, warp};
use crate::by_row::{SHORT, WARP_LEN, short_len};
use crate::policy::{GridPolicy, WarpMemory};

/// The longest mean of segments for which each gets a warp first. With a longer one many are too long for that.
const MEAN_OF_WARPS: u64 = WARP_LEN as u64 / 2;

impl Planner {
    /// The launch of `family` for `demand` as it is, with room for what its form adds. The method is chosen by row if the lengths vary, and the kernel is
    /// made for rows that others select from faster.
    pub(in crate::plan) fn in_form(
        &self,
        demand: &Demand,
        launch: impl FnOnce(&Self, &Demand) -> Option<Launch>,
    ) -> Option<Launch> {
        if !(demand.has_options || demand.lengths_vary) {
            return launch(self, demand);
        }
        let list_bytes = if demand.has_options { 4 * demand.items() } else { 0 };
        let most = self.limits.smem_per_block_optin_bytes;
        let limits = DeviceLimits {
            smem_per_block_optin_bytes: most.checked_sub(list_bytes.next_multiple_of(16))?,
            ..self.limits
        };
        let mut launch = launch(&Self { limits, ..*self }, demand)?;
        if launch.family == Family::Warp {
            return Some(launch);
        }
        let LaunchShape { threads, shared_bytes, .. } = &mut launch.shape;
        let mut of_warps = 0;
        if demand.lengths_vary {
            let is_block = matches!(launch.family, Family::Block | Family::BlockOfMoreThreads);
            launch.params.short_len =
                short_len(*threads, if is_block { launch.block_keys } else { u32::MAX });
            launch.params.warp_bytes = warp::bytes(demand, WARP_LEN / 32);
            of_warps = WarpMemory::WARPS_PER_BLOCK * launch.params.warp_bytes;
            let of_blocks =
                SHORT.iter().filter(|(keys, _)| (WARP_LEN + 1..=launch.params.short_len).contains(keys));
            *shared_bytes = of_blocks
                .map(|&(keys, threads)| block::bytes(demand, keys, threads))
                .fold(*shared_bytes, u32::max);
        }
        if demand.has_options {
            launch.params.list = shared_bytes.next_multiple_of(16);
            *shared_bytes = launch.params.list + list_bytes;
        }
        *shared_bytes = of_warps.max(*shared_bytes);
        (*shared_bytes <= most).then_some(launch)
    }

    /// A launch with a warp for each of many segments that are short on average. Blocks then take those that are too long for a warp.
    pub(super) fn by_warps(&self, demand: &Demand) -> Option<Launch> {
        let warps = GridPolicy::BATCH.threads / 32;
        let are_many = demand.num_segments / u64::from(warps) >= self.limits.multiprocessors.into();
        (are_many && demand.mean_length? <= MEAN_OF_WARPS && GridPolicy::BATCH.threads == SHORT[4].1)
            .then_some(())?;
        let mut launch =
            self.in_form(demand, |planner, demand| Family::SampledBlock.launch(planner, demand))?;
        launch.kernel = if demand.has_options {
            kernel_for!(demand.key_width, "sampled_block_options", "_by_warps")
        } else {
            kernel_for!(demand.key_width, "sampled_block", "_by_warps")
        };
        launch.shape.blocks = launch.shape.blocks.div_ceil(warps);
        launch.shape.shared_bytes = launch.shape.shared_bytes.max(warps * launch.params.warp_bytes);
        (launch.shape.shared_bytes <= self.limits.smem_per_block_optin_bytes).then_some(launch)
    }
}

impl Family {
    /// The families that serve options where this one serves the plain call, best first. None takes more launches or more workspace.
    pub(super) const fn with_options(self) -> [Self; 2] {
        match self {
            Self::Subwarp => [Self::Warp; 2],
            Self::BlockOfMoreThreads => [self, Self::Block],
            Self::BlockPipelined => [Self::Block; 2],
            Self::HeldClusterShort | Self::HeldCluster => [Self::HeldCluster, Self::SampledCluster],
            Self::HeldClusterLong | Self::SampledCluster => [self, Self::SampledCluster],
            Self::ClusterRadix => [Self::SampledCluster; 2],
            _ => [self; 2],
        }
    }
}
