//! The router's kernel for few tokens.

use crate::params::RouterShape;

/// A block that routes one token: a thread for each expert, and a warp for each group if there are several.
#[derive(Clone, Copy, Debug)]
pub struct RouterBlockPolicy;

impl RouterBlockPolicy {
    /// The most warps. Each adds a list that every listed expert is compared with.
    pub const MAX_WARPS: u32 = 16;
    /// The most experts of a token: so many of each warp are listed.
    pub const MAX_K: u32 = 8;
    /// The most threads.
    pub const MAX_THREADS: u32 = 32 * Self::MAX_WARPS;
    /// Its dynamic shared memory: two words for each thread and each warp, three for each listed expert, and
    /// two for each selected one.
    pub const SHARED_BYTES: u32 =
        8 * Self::MAX_THREADS + (8 + 12 * Self::MAX_K) * Self::MAX_WARPS + 8 * Self::MAX_K;

    /// The warps for a router that it [takes](Self::supports).
    #[must_use]
    #[inline(always)]
    pub const fn warps(shape: RouterShape) -> u32 {
        if shape.groups == 1 { shape.experts.div_ceil(32) } else { shape.groups }
    }

    /// Whether it takes a router.
    #[must_use]
    pub const fn supports(shape: RouterShape) -> bool {
        (shape.groups == 1 || shape.group_size() <= 32)
            && Self::warps(shape) <= Self::MAX_WARPS
            && shape.k <= Self::MAX_K
    }
}
