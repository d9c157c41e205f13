//! Limits that the caller sets on the cluster backend.

use crate::error::Error;
use cluster_topk_abi::policy::{ClusterPolicy, ClusterSizing, Streaming};

/// Restrictions on launches of the cluster backend, for
/// [`Gpu::with_cluster_caps`](super::Gpu::with_cluster_caps).
///
/// By default the backend uses as many multiprocessors and as much shared memory as make it fast. Caps leave
/// some for a kernel that runs concurrently, and control measurements and tests. They change the time that a
/// call takes, never its result: keys that no longer fit shared memory are read from global memory in each
/// pass.
///
/// Caps restrict only the kernels of this backend. Those of the grid backend, and those that sort many items,
/// may use all multiprocessors. If a call has a workspace, the engine may choose the grid backend;
/// [`ForceCluster`](crate::env::ForceCluster) prevents that.
///
/// ```
/// use cluster_topk::gpu::ClusterCaps;
/// // At most four thread blocks to a segment, at most 8 chunks of 16 KiB in the shared memory of each.
/// let caps = ClusterCaps { max_cluster_width: Some(4), max_resident_chunks: Some(8), ..ClusterCaps::NONE };
/// # let _ = caps;
/// ```
///
/// [`PORTABLE`](Self::PORTABLE) goes further: one launch shape for every GPU with clusters, planned without
/// calls to the driver. The draw from a whole vocabulary and `filter_logits` take only the greatest width
/// from the caps: they may have any width up to it, and always need about 85 KiB of shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterCaps {
    /// Searches for the best cluster width and shared memory, or takes the portable launch.
    pub sizing: ClusterSizing,
    /// Thread blocks per segment: 1 to 16, and by default 8. Widths are powers of two, so that a cap of 12 counts
    /// as 8. A portable launch has 8, and a cap below that is refused.
    ///
    /// 16 makes some calls on few long rows faster, but such a cluster can
    /// [stall beside another kernel](crate::manual::streams#beside-other-kernels).
    pub max_cluster_width: Option<u32>,
    /// Chunks of 16 KiB in the shared memory of one thread block: at least 1.
    pub max_resident_chunks: Option<u32>,
    /// Whether chunks that do not fit shared memory are streamed through it.
    pub streaming: Streaming,
    /// The longest segment, in keys, that a single thread block serves if it fits shared memory: up to 2^31
    /// − 1.
    pub single_block_max_seg_size: u32,
    /// The largest k for which the thread blocks of a cluster may read all keys once, instead of chunk by
    /// chunk in every pass: up to 4,096, or 0 for never. They then keep those within a bound from a
    /// sample. Other caps that concern chunks turn this off.
    pub read_once_max_k: u32,
    /// The fewest chunks for which another thread block is used: at least 1.
    pub min_chunks_per_block: u32,
}

impl ClusterCaps {
    /// The defaults: what an engine has that was given no caps.
    pub const NONE: Self = Self {
        sizing: ClusterPolicy::DEFAULT.sizing,
        max_cluster_width: ClusterPolicy::DEFAULT.max_cluster_width,
        max_resident_chunks: ClusterPolicy::DEFAULT.max_resident_chunks,
        streaming: ClusterPolicy::DEFAULT.streaming,
        single_block_max_seg_size: ClusterPolicy::DEFAULT.single_block_max_seg_size,
        read_once_max_k: ClusterPolicy::DEFAULT.read_once_max_k,
        min_chunks_per_block: ClusterPolicy::DEFAULT.min_chunks_per_block,
    };

    /// Clusters of 8 blocks with at most 48 KiB of shared memory each, and no other restriction.
    ///
    /// Every GPU with clusters can launch that, except a partition of very few multiprocessors, whose driver
    /// refuses the call. Planning does not call the driver, so the plan does not state how many clusters run
    /// at once; no kernel attribute is changed; and the launch needs no attributes, since the cluster
    /// width is compiled into these kernels. Segments that do not fit shared memory are read from global
    /// memory in each pass, which is slower.
    ///
    /// ```no_run
    /// use cluster_topk::Gpu;
    /// use cluster_topk::gpu::ClusterCaps;
    /// let gpu = Gpu::new(0)?.with_cluster_caps(ClusterCaps::PORTABLE)?;
    /// # let _ = gpu;
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    pub const PORTABLE: Self = Self { sizing: ClusterSizing::Portable, ..Self::NONE };

    /// The policy that launches are planned under. What kernels are compiled with is not the caller's to
    /// change.
    pub(super) fn policy(self) -> Result<ClusterPolicy, Error> {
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
        assert_eq!(ClusterCaps::default().policy(), Ok(ClusterPolicy::DEFAULT));
    }

    #[test]
    fn every_field_has_a_range() {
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
            assert_eq!(caps.policy(), Err(Error::BadClusterCaps { fault }));
        }
        let caps = ClusterCaps { max_cluster_width: Some(16), max_resident_chunks: Some(1), ..none };
        let policy = caps.policy().unwrap();
        assert_eq!((policy.max_cluster_width, policy.max_resident_chunks), (Some(16), Some(1)));
    }

    #[test]
    fn caps_reach_the_policy() {
        for streaming in [Streaming::Estimated, Streaming::Always, Streaming::Never] {
            assert_eq!(
                ClusterCaps { streaming, ..ClusterCaps::NONE }.policy().map(|policy| policy.streaming),
                Ok(streaming)
            );
        }
    }
}
