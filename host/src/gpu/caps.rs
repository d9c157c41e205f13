//! Limits that the caller sets on the cluster backend.

use crate::error::Error;
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing, Streaming};

/// Limits on the launches of the cluster backend. Pass them to
/// [`Gpu::with_cluster_caps`](super::Gpu::with_cluster_caps).
///
/// By default, the backend uses clusters of up to 8 thread blocks and as much shared memory as makes it
/// fastest. Use these limits to leave resources for a concurrent kernel, or to control benchmarks and tests.
/// They only affect speed, never results. Keys that no longer fit in shared memory are read from global
/// memory in each pass.
///
/// ```
/// use cluster_topk::gpu::ClusterCaps;
/// // At most four thread blocks per segment, each with at most 8 × 16 KiB of keys in shared memory.
/// let caps = ClusterCaps { max_cluster_width: Some(4), max_resident_chunks: Some(8), ..ClusterCaps::NONE };
/// # let _ = caps;
/// ```
///
/// The limits only apply to the cluster backend. The grid backend and the kernels that sort many items may
/// still use all SMs. The engine may choose the grid backend whenever a call has a workspace, unless you use
/// [`ForceCluster`](crate::env::ForceCluster).
///
/// Sampling from a whole vocabulary and `filter_logits` only respect the maximum cluster width. They may use
/// any width up to that maximum, and always need about 85 KiB of shared memory.
///
/// For a single launch configuration that works on every GPU with clusters and is planned without driver
/// calls, use [`PORTABLE`](Self::PORTABLE).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterCaps {
    /// Whether to search for the best cluster width and shared memory size, or to use the fixed launch that
    /// [`PORTABLE`](Self::PORTABLE) describes.
    pub sizing: ClusterSizing,
    /// The maximum number of thread blocks per cluster, from 1 to 16. The default is 8.
    ///
    /// Widths are powers of two, so a limit of 12 acts like 8. A portable launch always has 8 blocks, and
    /// cannot be combined with a lower limit.
    ///
    /// A limit of 16 speeds up some calls on a few long rows, but such large clusters can
    /// [stall while another kernel is running](crate::manual::streams#beside-other-kernels).
    pub max_cluster_width: Option<u32>,
    /// The maximum number of *chunks*, which are 16 KiB pieces of a segment, that a block keeps in shared
    /// memory. It must be at least 1.
    pub max_resident_chunks: Option<u32>,
    /// Whether chunks that do not fit in shared memory are streamed through it.
    pub streaming: Streaming,
    /// The maximum length, in keys, of a segment that is given to a single block if it fits in shared memory.
    /// It may be up to 2^31 − 1.
    pub single_block_max_seg_size: u32,
    /// The largest `k` for which a cluster may use a kernel that reads the keys only once (the gather or
    /// serving kernel). It may be up to 4,096, and 0 disables those kernels.
    ///
    /// Those kernels keep the keys that pass a threshold estimated from a sample, instead of making several
    /// passes over chunks. Changing `sizing`, `max_resident_chunks`, `streaming` or `min_chunks_per_block`
    /// from its default also disables them.
    pub read_once_max_k: u32,
    /// The minimum number of chunks that justifies an additional thread block. It must be at least 1.
    pub min_chunks_per_block: u32,
}

impl ClusterCaps {
    /// The default settings, which an engine has until you set limits.
    pub const NONE: Self = Self {
        sizing: ClusterPolicy::DEFAULT.sizing,
        max_cluster_width: ClusterPolicy::DEFAULT.max_cluster_width,
        max_resident_chunks: ClusterPolicy::DEFAULT.max_resident_chunks,
        streaming: ClusterPolicy::DEFAULT.streaming,
        single_block_max_seg_size: ClusterPolicy::DEFAULT.single_block_max_seg_size,
        read_once_max_k: ClusterPolicy::DEFAULT.read_once_max_k,
        min_chunks_per_block: ClusterPolicy::DEFAULT.min_chunks_per_block,
    };

    /// Clusters of 8 blocks with at most 48 KiB of shared memory per block, and no other limits.
    ///
    /// ```no_run
    /// use cluster_topk::Gpu;
    /// use cluster_topk::gpu::ClusterCaps;
    /// let gpu = Gpu::new(0)?.with_cluster_caps(ClusterCaps::PORTABLE)?;
    /// # let _ = gpu;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// Every GPU with clusters supports this configuration. The only exception is a GPU partition with very
    /// few SMs, where the driver rejects the call. Segments that do not fit in shared memory are read from
    /// global memory in each pass, which is slower.
    ///
    /// Planning makes no driver calls, so the plan does not show how many clusters run at once. The cluster
    /// width is compiled into these kernels, so the launch needs no launch attributes and changes no kernel
    /// attributes.
    pub const PORTABLE: Self = Self { sizing: ClusterSizing::Portable, ..Self::NONE };

    /// Validates the caps, and converts them to the planner's policy. The policy's other fields keep their
    /// defaults, because the kernels are compiled for those values.
    pub(super) fn to_policy(self) -> Result<ClusterPolicy, Error> {
        let Self {
            sizing,
            max_cluster_width,
            max_resident_chunks,
            streaming,
            single_block_max_seg_size,
            read_once_max_k,
            min_chunks_per_block,
        } = self;
        let policy = ClusterPolicy {
            sizing,
            max_cluster_width,
            max_resident_chunks,
            streaming,
            single_block_max_seg_size,
            read_once_max_k,
            min_chunks_per_block,
            ..ClusterPolicy::DEFAULT
        };
        policy.validate().map_err(|fault| Error::BadClusterCaps { fault })?;
        Ok(policy)
    }
}

impl Default for ClusterCaps {
    fn default() -> Self {
        Self::NONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_topk_abi::policy::PolicyError;

    #[test]
    fn no_caps_are_the_default_policy() {
        assert_eq!(ClusterCaps::default().to_policy(), Ok(ClusterPolicy::DEFAULT));
    }

    #[test]
    fn out_of_range_fields_are_rejected() {
        let none = ClusterCaps::NONE;
        for (caps, fault) in [
            (ClusterCaps { max_cluster_width: Some(0), ..none }, PolicyError::MaxClusterWidth(0)),
            (ClusterCaps { max_cluster_width: Some(17), ..none }, PolicyError::MaxClusterWidth(17)),
            (
                ClusterCaps { max_cluster_width: Some(7), ..ClusterCaps::PORTABLE },
                PolicyError::PortableWidth(7),
            ),
            (ClusterCaps { max_resident_chunks: Some(0), ..none }, PolicyError::MaxResidentChunks),
            (
                ClusterCaps { single_block_max_seg_size: 1 << 31, ..none },
                PolicyError::SingleBlockMaxSegSize(1 << 31),
            ),
            (ClusterCaps { read_once_max_k: 4097, ..none }, PolicyError::ReadOnceMaxK(4097)),
            (ClusterCaps { min_chunks_per_block: 0, ..none }, PolicyError::MinChunksPerBlock),
        ] {
            assert_eq!(caps.to_policy(), Err(Error::BadClusterCaps { fault }));
        }
        let caps = ClusterCaps { max_cluster_width: Some(16), max_resident_chunks: Some(1), ..none };
        let policy = caps.to_policy().unwrap();
        assert_eq!((policy.max_cluster_width, policy.max_resident_chunks), (Some(16), Some(1)));
    }

    #[test]
    fn caps_reach_the_policy() {
        for streaming in [Streaming::Estimated, Streaming::Always, Streaming::Never] {
            assert_eq!(
                ClusterCaps { streaming, ..ClusterCaps::NONE }.to_policy().map(|policy| policy.streaming),
                Ok(streaming)
            );
        }
    }
}
