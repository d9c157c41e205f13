//! What a device allows.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::arith;
use crate::policy::ClusterShape;

/// Shared memory of a multiprocessor that each block takes beyond its own, in bytes.
pub const SMEM_RESERVED_PER_BLOCK: u32 = 1024;

/// What the device allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeviceLimits {
    /// Most dynamic shared memory of one thread block after an opt-in, in bytes.
    pub smem_per_block_optin_bytes: u32,
    /// The widest cluster that the driver runs even if each block fills a multiprocessor.
    pub max_cluster_width: u32,
    /// How many clusters of 1, 2, 4, 8 and 16 blocks the driver runs at once: if a block fills a
    /// multiprocessor, and if two share one.
    pub max_active_clusters: [[u32; 2]; 5],
    /// Multiprocessors: at least 1.
    pub sm_count: u32,
    /// The caller's limit on the blocks of a cooperative kernel, whose blocks wait for each other outside a cluster.
    pub max_grid_kernel_blocks: Option<u32>,
}

impl DeviceLimits {
    /// The threads of 64 registers that a multiprocessor runs.
    pub(super) const RESIDENT_THREADS_PER_SM: u32 = 1024;

    /// The multiprocessors that clusters of a width can use. A cluster lies within one part of the device, so
    /// wide ones leave some over.
    pub(super) fn usable_sms(&self, width: u32) -> u32 {
        let left_over = match width {
            ..4 => 0,
            4..16 => self.sm_count / 11,
            16.. => self.sm_count / 6,
        };
        self.sm_count - left_over
    }

    /// Those of an H200.
    pub const H200: Self = Self {
        smem_per_block_optin_bytes: 227 << 10,
        max_cluster_width: MAX_CLUSTER_WIDTH,
        max_active_clusters: [[132, 264], [66, 132], [30, 62], [15, 30], [7, 14]],
        sm_count: 132,
        max_grid_kernel_blocks: None,
    };

    /// The multiprocessors that a cooperative kernel may take.
    pub(super) const fn grid_kernel_sms(&self) -> u32 {
        match self.max_grid_kernel_blocks {
            Some(most) if most < self.sm_count => most,
            _ => self.sm_count,
        }
    }

    /// The most blocks that can wait for each other on each of `segments` segments, with a multiprocessor for
    /// each block: at least 1.
    #[must_use]
    pub const fn max_group_blocks(&self, segments: u64) -> u32 {
        let share = self.grid_kernel_sms() as u64 / arith::max(segments, 1);
        arith::max(share, 1) as u32
    }

    /// How many clusters of a width run at once if a multiprocessor holds so many `blocks`: at least 1.
    pub(super) fn concurrent_clusters(&self, width: u32, blocks: u32) -> u32 {
        let by_multiprocessors = self.sm_count * blocks / width;
        if width == 1 {
            return by_multiprocessors.max(1);
        }
        by_multiprocessors.min(self.driver_cluster_limit(width, blocks)).max(1)
    }

    /// The same by the driver's answers, which are for one block and for two.
    fn driver_cluster_limit(&self, width: u32, blocks: u32) -> u32 {
        let [alone, of_two] = self.max_active_clusters[width.ilog2() as usize];
        if blocks == 1 { alone } else { of_two * blocks / 2 }
    }

    /// How many clusters of the radix kernels run at once. Their registers allow two blocks on a
    /// multiprocessor.
    pub fn concurrent_radix_clusters(&self, shape: ClusterShape) -> u32 {
        let width = shape.cluster_width;
        let blocks = if self.blocks_fit_in_sm(2, shape.dynamic_smem_bytes) { 2 } else { 1 };
        // Unlike `concurrent_clusters`, this is 0 if the driver runs none.
        self.driver_cluster_limit(width, blocks).min(self.concurrent_clusters(width, blocks))
    }

    /// How many blocks with so many `bytes` of shared memory a multiprocessor runs at once, if their
    /// registers allow the `most`: at least 1.
    pub(super) fn resident_blocks(&self, most: u32, bytes: u32) -> u32 {
        let all = self.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK;
        (all / (bytes + SMEM_RESERVED_PER_BLOCK)).min(most).max(1)
    }

    /// Whether a multiprocessor has shared memory for `blocks` thread blocks of `bytes` bytes of dynamic
    /// shared memory each.
    #[must_use]
    pub const fn blocks_fit_in_sm(&self, blocks: u32, bytes: u32) -> bool {
        let all = self.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK;
        blocks * (bytes + SMEM_RESERVED_PER_BLOCK) <= all
    }
}
