//! The capabilities and resource limits of each compute capability.

use core::fmt;

/// The compute capability of a GPU. Values are ordered by major version, and then by minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ComputeCapability {
    /// The major version, such as 9 in 9.0.
    pub major: u8,
    /// The minor version, such as 0 in 9.0. It is at most 9.
    pub minor: u8,
}

impl ComputeCapability {
    /// The first compute capability with thread-block clusters.
    pub const FIRST_WITH_CLUSTERS: Self = Self::new(9, 0);

    /// Returns the compute capability `major.minor`.
    #[must_use]
    pub const fn new(major: u8, minor: u8) -> Self {
        Self { major, minor }
    }

    /// Returns whether `self` is `other` or newer. Unlike `>=`, it can be used in `const` contexts.
    #[must_use]
    pub const fn at_least(self, other: Self) -> bool {
        self.major > other.major || (self.major == other.major && self.minor >= other.minor)
    }

    /// Returns whether GPUs of this compute capability support thread-block clusters and distributed shared
    /// memory.
    #[must_use]
    pub const fn cluster_capable(self) -> bool {
        self.at_least(Self::FIRST_WITH_CLUSTERS)
    }

    /// Returns the limits that NVIDIA documents for this compute capability, or `None` if it is not in the
    /// table of [`DeviceLimits::of`].
    #[must_use]
    pub const fn limits(self) -> Option<DeviceLimits> {
        DeviceLimits::of(self)
    }
}

impl fmt::Display for ComputeCapability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The largest cluster width (number of blocks per cluster) that every GPU with clusters supports without an
/// opt-in.
pub const MAX_PORTABLE_CLUSTER_WIDTH: u32 = 8;

/// The largest cluster width that any GPU supports, with an opt-in to non-portable sizes.
pub const MAX_CLUSTER_WIDTH: u32 = 16;

/// Dynamic shared memory that a launch may use on any GPU without an opt-in, in bytes: 48 KiB.
pub const PORTABLE_SMEM_BYTES: u32 = 48 << 10;

/// The documented resource limits of a compute capability. The planner has its own `plan::DeviceLimits`,
/// which describes a particular GPU.
///
/// The number of SMs is not included. It differs between GPUs of the same compute capability, and so must be
/// queried at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeviceLimits {
    /// Maximum shared memory per block with an opt-in, in bytes.
    pub smem_per_block_optin_bytes: u32,
    /// Shared memory per SM, in bytes. Each resident block uses
    /// [`smem_reserved_per_block_bytes`](Self::smem_reserved_per_block_bytes) in addition to what it
    /// requests.
    pub smem_per_sm_bytes: u32,
    /// Shared memory that the system reserves in each thread block, in bytes.
    pub smem_reserved_per_block_bytes: u32,
    /// Maximum number of resident threads per SM.
    pub max_threads_per_sm: u32,
    /// Maximum number of resident blocks per SM.
    pub max_blocks_per_sm: u32,
    /// Maximum cluster width without an opt-in: 8, or 1 on a GPU without clusters.
    pub max_portable_cluster_width: u32,
    /// Upper bound on the cluster width with an opt-in to non-portable sizes. A GPU with disabled SMs may
    /// support less, so the driver's occupancy query gives the actual limit.
    pub max_cluster_width: u32,
}

impl DeviceLimits {
    /// Returns the limits of a compute capability. Returns `None` if it is too old or too new for this
    /// library's table, in which case the caller should query the driver.
    ///
    /// The values come from the CUDA C++ Programming Guide: the technical specifications in "Compute
    /// Capabilities", and "Thread Block Clusters" for the cluster widths. The opt-in limit per block is 1 KiB
    /// less than the shared memory per SM, because the system reserves 1 KiB for each block.
    #[must_use]
    pub const fn of(cc: ComputeCapability) -> Option<Self> {
        const KIB: u32 = 1 << 10;
        // (opt-in KiB per block, KiB per SM, threads per SM, blocks per SM, maximum cluster width)
        let (block_kib, sm_kib, threads, blocks, width) = match (cc.major, cc.minor) {
            (8, 0) => (163, 164, 2048, 32, 1),
            (8, 6) => (99, 100, 1536, 16, 1),
            (8, 7) => (163, 164, 1536, 16, 1),
            (8, 9) => (99, 100, 1536, 24, 1),
            (9, 0) => (227, 228, 2048, 32, MAX_CLUSTER_WIDTH),
            (10, 0 | 3) => (227, 228, 2048, 32, MAX_CLUSTER_WIDTH),
            // Non-portable cluster widths are not documented for these GPUs.
            (11, 0) => (227, 228, 1536, 24, MAX_PORTABLE_CLUSTER_WIDTH),
            (12, 0 | 1) => (99, 100, 1536, 24, MAX_PORTABLE_CLUSTER_WIDTH),
            _ => return None,
        };
        Some(Self {
            smem_per_block_optin_bytes: block_kib * KIB,
            smem_per_sm_bytes: sm_kib * KIB,
            smem_reserved_per_block_bytes: KIB,
            max_threads_per_sm: threads,
            max_blocks_per_sm: blocks,
            max_portable_cluster_width: if cc.cluster_capable() { MAX_PORTABLE_CLUSTER_WIDTH } else { 1 },
            max_cluster_width: width,
        })
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::string::ToString;

    #[test]
    fn ordered_by_major_then_minor_version() {
        let ascending = [(8, 0), (8, 6), (8, 9), (9, 0), (10, 0), (10, 3), (12, 0)];
        for (i, a) in ascending.iter().enumerate() {
            for (j, b) in ascending.iter().enumerate() {
                let (a, b) = (ComputeCapability::new(a.0, a.1), ComputeCapability::new(b.0, b.1));
                assert_eq!(a >= b, i >= j, "{a} {b}");
                assert_eq!(a.at_least(b), i >= j, "{a} {b}");
            }
        }
    }

    #[test]
    fn displays_as_major_dot_minor() {
        assert_eq!(ComputeCapability::new(10, 3).to_string(), "10.3");
    }

    #[test]
    fn limits_are_as_documented_and_consistent() {
        for (major, minor, kib) in [
            (8, 0, 163),
            (8, 7, 163),
            (8, 6, 99),
            (8, 9, 99),
            (12, 0, 99),
            (9, 0, 227),
            (10, 0, 227),
            (11, 0, 227),
        ] {
            let cc = ComputeCapability::new(major, minor);
            let limits = cc.limits().unwrap();
            assert_eq!(limits.smem_per_block_optin_bytes, kib * 1024, "{cc}");
            // The largest block and its reserved memory must fill exactly one SM.
            assert_eq!(
                limits.smem_per_block_optin_bytes + limits.smem_reserved_per_block_bytes,
                limits.smem_per_sm_bytes,
                "{cc}"
            );
            assert_eq!(limits.max_portable_cluster_width > 1, cc.cluster_capable(), "{cc}");
            assert!(limits.max_cluster_width >= limits.max_portable_cluster_width, "{cc}");
        }
        assert_eq!(ComputeCapability::new(7, 0).limits(), None);
        assert_eq!(ComputeCapability::new(99, 0).limits(), None);
    }
}
