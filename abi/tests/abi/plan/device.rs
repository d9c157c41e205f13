//! Models of GPUs, which answer the planner's occupancy queries in place of a driver.

use crate::inputs::planner_for;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::DeviceLimits;

/// A model of a GPU.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Device {
    pub(crate) name: &'static str,
    /// The number of SMs in each GPC. A cluster must fit within one GPC.
    pub(crate) gpc_sizes: &'static [u64],
    pub(crate) capability: ComputeCapability,
    /// The widest cluster for which the occupancy query does not return 0.
    pub(crate) max_cluster_width: u32,
}

pub(crate) const DEVICES: [Device; 5] = [
    Device {
        name: "H100, H200",
        gpc_sizes: &[16, 16, 16, 16, 16, 16, 18, 18],
        capability: ComputeCapability::new(9, 0),
        max_cluster_width: 16,
    },
    Device {
        name: "B200",
        gpc_sizes: &[18, 18, 18, 18, 18, 18, 20, 20],
        capability: ComputeCapability::new(10, 0),
        max_cluster_width: 16,
    },
    Device {
        name: "GB202",
        gpc_sizes: &[16, 16, 16, 16, 16, 16, 16, 16, 16, 16, 10],
        capability: ComputeCapability::new(12, 0),
        max_cluster_width: 8,
    },
    Device {
        name: "no width 16",
        gpc_sizes: &[14; 8],
        capability: ComputeCapability::new(9, 0),
        max_cluster_width: 8,
    },
    // A process that may use only a part of a GPU.
    Device {
        name: "three SMs",
        gpc_sizes: &[3],
        capability: ComputeCapability::new(9, 0),
        max_cluster_width: 2,
    },
];

impl Device {
    pub(crate) fn limits(&self) -> DeviceLimits {
        planner_for(self.capability, self.gpc_sizes.iter().sum::<u64>() as u32).limits
    }

    /// Returns how many clusters of `width` blocks run at once.
    pub(crate) fn active_clusters(&self, threads: u32, width: u32, smem_bytes: u64) -> u32 {
        let arch = self.capability.limits().unwrap();
        let smem_limit =
            u64::from(arch.smem_per_sm_bytes) / (smem_bytes + u64::from(arch.smem_reserved_per_block_bytes));
        let blocks_per_sm =
            smem_limit.min((arch.max_threads_per_sm / threads).into()).min(arch.max_blocks_per_sm.into());
        if width > self.max_cluster_width {
            return 0;
        }
        self.gpc_sizes.iter().map(|sms| sms * blocks_per_sm / u64::from(width)).sum::<u64>() as u32
    }
}
