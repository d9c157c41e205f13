//! The constants of the router kernel for small batches, which gives each token a whole block.

use crate::params::RouterShape;

/// The constants of the kernel in which one block routes one token. Each expert has a thread. If there are
/// several expert groups, each group has a warp.
#[derive(Clone, Copy, Debug)]
pub struct RouterBlockPolicy;

impl RouterBlockPolicy {
    /// Maximum number of warps per block. Each warp lists its best experts, and every listed expert is
    /// compared with the lists of all warps.
    pub const MAX_WARPS: u32 = 16;
    /// Maximum number of selected experts per token, which is also the length of each warp's list.
    pub const MAX_K: u32 = 8;
    /// Maximum number of threads per block.
    pub const MAX_THREADS: u32 = 32 * Self::MAX_WARPS;
    /// Dynamic shared memory per block, in bytes. Counted in 4-byte words, it has two per thread, two per
    /// warp, three per listed expert, and two per selected expert.
    pub const SHARED_BYTES: u32 =
        8 * Self::MAX_THREADS + (8 + 12 * Self::MAX_K) * Self::MAX_WARPS + 8 * Self::MAX_K;

    /// Returns the number of warps per block for a [supported](Self::supports) shape.
    #[must_use]
    #[inline(always)]
    pub const fn warps(shape: RouterShape) -> u32 {
        if shape.groups == 1 { shape.experts.div_ceil(32) } else { shape.groups }
    }

    /// Returns whether this kernel supports a router of the given shape.
    #[must_use]
    pub const fn supports(shape: RouterShape) -> bool {
        (shape.groups == 1 || shape.group_size() <= 32)
            && Self::warps(shape) <= Self::MAX_WARPS
            && shape.k <= Self::MAX_K
    }
}
