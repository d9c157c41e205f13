//! Models of devices.

use crate::inputs::planner_of;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::plan::DeviceLimits;

/// A device: the multiprocessors of each group that a cluster must lie within, and what one multiprocessor
/// has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Device {
    pub(crate) name: &'static str,
    pub(crate) key_groups: &'static [u64],
    pub(crate) cc: ComputeCapability,
    /// The widest cluster that the occupancy query does not refuse.
    pub(crate) widest: u32,
}

pub(crate) const DEVICES: [Device; 5] = [
    Device {
        name: "H100, H200",
        key_groups: &[16, 16, 16, 16, 16, 16, 18, 18],
        cc: ComputeCapability::new(9, 0),
        widest: 16,
    },
    Device {
        name: "B200",
        key_groups: &[18, 18, 18, 18, 18, 18, 20, 20],
        cc: ComputeCapability::new(10, 0),
        widest: 16,
    },
    Device {
        name: "GB202",
        key_groups: &[16, 16, 16, 16, 16, 16, 16, 16, 16, 16, 10],
        cc: ComputeCapability::new(12, 0),
        widest: 8,
    },
    Device { name: "no width 16", key_groups: &[14; 8], cc: ComputeCapability::new(9, 0), widest: 8 },
    // What is left of a device to a process that may use a part of it only.
    Device { name: "three SMs", key_groups: &[3], cc: ComputeCapability::new(9, 0), widest: 2 },
];

impl Device {
    pub(crate) fn limits(&self) -> DeviceLimits {
        planner_of(self.cc, self.key_groups.iter().sum::<u64>() as u32).limits
    }

    /// How many clusters run at once.
    pub(crate) fn active(&self, threads: u32, width: u32, smem_bytes: u64) -> u32 {
        let table = self.cc.limits().unwrap();
        let by_memory = u64::from(table.smem_per_sm_bytes)
            / (smem_bytes + u64::from(table.smem_reserved_per_block_bytes));
        let blocks =
            by_memory.min((table.max_threads_per_sm / threads).into()).min(table.max_blocks_per_sm.into());
        if width > self.widest {
            return 0;
        }
        self.key_groups.iter().map(|sms| sms * blocks / u64::from(width)).sum::<u64>() as u32
    }
}
