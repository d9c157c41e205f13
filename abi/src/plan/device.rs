//! The limits of a GPU, and how many blocks and clusters it runs at once.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::arith;
use crate::policy::ClusterShape;

/// The bytes of shared memory that the system reserves for each block, in addition to the block's own.
pub const SMEM_RESERVED_PER_BLOCK: u32 = 1024;

/// The driver's occupancy figures for one cluster width: the number of clusters that can run at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ActiveClusters {
    /// The number of clusters if each block fills an SM.
    pub one_block_per_sm: u32,
    /// The number of clusters if two blocks fit on an SM.
    pub two_blocks_per_sm: u32,
}

/// The properties of a particular GPU that the planner depends on. [`crate::arch::DeviceLimits`] is a
/// different type, which has the documented limits of a whole compute capability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeviceLimits {
    /// The maximum dynamic shared memory of a block after opting in, in bytes.
    pub smem_per_block_optin_bytes: u32,
    /// The widest cluster that the driver can run even if each block fills an SM.
    pub max_cluster_width: u32,
    /// The occupancy of clusters of 1, 2, 4, 8 and 16 blocks, indexed by the base-2 logarithm of the width.
    pub max_active_clusters: [ActiveClusters; 5],
    /// The number of SMs, which is at least 1.
    pub sm_count: u32,
    /// The caller's limit on the number of SMs that a grid kernel divides among the segments, at one block
    /// per SM. Every segment still gets a block, so a launch with more segments has more blocks. In this
    /// type, *grid kernel* means the grid version of either gather or the sort, whose blocks synchronise
    /// through global memory.
    pub max_grid_kernel_blocks: Option<u32>,
}

impl DeviceLimits {
    /// The number of threads that an SM runs at once if each has 64 registers.
    pub(super) const RESIDENT_THREADS_PER_SM: u32 = 1024;

    /// The limits of an H200.
    pub const H200: Self = Self {
        smem_per_block_optin_bytes: 227 << 10,
        max_cluster_width: MAX_CLUSTER_WIDTH,
        max_active_clusters: [
            ActiveClusters { one_block_per_sm: 132, two_blocks_per_sm: 264 },
            ActiveClusters { one_block_per_sm: 66, two_blocks_per_sm: 132 },
            ActiveClusters { one_block_per_sm: 30, two_blocks_per_sm: 62 },
            ActiveClusters { one_block_per_sm: 15, two_blocks_per_sm: 30 },
            ActiveClusters { one_block_per_sm: 7, two_blocks_per_sm: 14 },
        ],
        sm_count: 132,
        max_grid_kernel_blocks: None,
    };

    /// Estimates how many SMs clusters of `width` blocks can use. A cluster must fit within one GPC, so wide
    /// clusters leave some SMs of each GPC unused.
    pub(super) fn usable_sms(&self, width: u32) -> u32 {
        // The divisors approximate the occupancy in `Self::H200`, where clusters of 4 or 8 blocks use 120 of
        // the 132 SMs, and clusters of 16 use 112.
        let unused = match width {
            ..4 => 0,
            4..16 => self.sm_count / 11,
            16.. => self.sm_count / 6,
        };
        self.sm_count - unused
    }

    /// Returns the number of SMs that a grid kernel may divide among the segments.
    pub(super) const fn grid_kernel_sms(&self) -> u32 {
        match self.max_grid_kernel_blocks {
            Some(limit) if limit < self.sm_count => limit,
            _ => self.sm_count,
        }
    }

    /// Returns the maximum number of blocks that a grid kernel can give to each of `segments` segments, such
    /// that each block has its own SM. The result is at least 1.
    #[must_use]
    pub const fn max_group_blocks(&self, segments: u64) -> u32 {
        let sms_per_segment = self.grid_kernel_sms() as u64 / arith::max(segments, 1);
        arith::max(sms_per_segment, 1) as u32
    }

    /// Returns how many clusters of `width` blocks run at once if `blocks_per_sm` blocks fit on an SM. The
    /// result is at least 1.
    pub(super) fn concurrent_clusters(&self, width: u32, blocks_per_sm: u32) -> u32 {
        let sm_limit = self.sm_count * blocks_per_sm / width;
        if width == 1 {
            return sm_limit.max(1);
        }
        sm_limit.min(self.driver_cluster_limit(width, blocks_per_sm)).max(1)
    }

    /// Returns how many clusters of `width` blocks run at once according to the driver. The driver was
    /// queried only for one and two blocks per SM, so for more blocks the second figure is scaled up.
    fn driver_cluster_limit(&self, width: u32, blocks_per_sm: u32) -> u32 {
        let active_clusters = self.max_active_clusters[width.ilog2() as usize];
        if blocks_per_sm == 1 {
            active_clusters.one_block_per_sm
        } else {
            active_clusters.two_blocks_per_sm * blocks_per_sm / 2
        }
    }

    /// Returns how many clusters of the cluster radix kernels run at once, or 0 if the device cannot run this
    /// shape. The registers of these kernels allow two blocks per SM.
    pub fn concurrent_radix_clusters(&self, shape: ClusterShape) -> u32 {
        let width = shape.cluster_width;
        let blocks_per_sm = if self.blocks_fit_in_sm(2, shape.dynamic_smem_bytes) { 2 } else { 1 };
        // `concurrent_clusters` rounds 0 up to 1, so the driver's limit is applied again to keep a result of
        // 0.
        self.driver_cluster_limit(width, blocks_per_sm).min(self.concurrent_clusters(width, blocks_per_sm))
    }

    /// Returns how many blocks with `smem_bytes` of dynamic shared memory run on an SM at once, given that
    /// their registers allow at most `max_blocks`. The result is at least 1.
    pub(super) fn resident_blocks(&self, max_blocks: u32, smem_bytes: u32) -> u32 {
        (self.smem_per_sm_bytes() / (smem_bytes + SMEM_RESERVED_PER_BLOCK)).min(max_blocks).max(1)
    }

    /// Returns whether an SM has enough shared memory for `blocks` blocks, each with `smem_bytes` of dynamic
    /// shared memory.
    #[must_use]
    pub const fn blocks_fit_in_sm(&self, blocks: u32, smem_bytes: u32) -> bool {
        blocks * (smem_bytes + SMEM_RESERVED_PER_BLOCK) <= self.smem_per_sm_bytes()
    }

    /// Returns the size of an SM's shared memory, which is what the largest possible block takes up,
    /// including its reserved bytes.
    pub(super) const fn smem_per_sm_bytes(&self) -> u32 {
        self.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK
    }
}
