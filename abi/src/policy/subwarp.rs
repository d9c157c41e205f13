//! The constants and the shared memory layout of the subwarp kernels.

/// The constants of the subwarp kernels. A *subwarp* is a group of adjacent lanes of a warp that selects from
/// one segment.
#[derive(Clone, Copy, Debug)]
pub struct SubwarpPolicy;

impl SubwarpPolicy {
    /// Maximum number of items that a subwarp selects, which is the width of its sorting network.
    pub const MAX_K: u32 = 8;
    /// Threads per block.
    pub const THREADS: u32 = 128;

    /// Byte offset of the list of selected indices within a segment's shared memory. It follows the items to
    /// be sorted, which take 8 bytes each.
    pub const SELECTED_OFFSET: u32 = 8 * Self::MAX_K;
    /// Shared memory per segment, in bytes. It is padded to an odd multiple of 16, so the subwarps of a warp
    /// start in different banks.
    pub const SEGMENT_BYTES: u32 = Self::SELECTED_OFFSET + 4 * Self::MAX_K + 16;

    /// The number of segments per SM above which subwarps are expected to be faster than whole warps. Only
    /// tests use this constant: the planner decides by its cost model.
    ///
    /// A whole warp finishes one segment sooner, but subwarps execute fewer instructions per segment.
    /// Subwarps should therefore win once one warp per segment would need more than one wave, and an SM holds
    /// at most 64 warps. The crossover has not been measured.
    pub const MIN_SEGMENTS_PER_SM: u32 = 64;
}

static_assertions::const_assert_eq!(SubwarpPolicy::SEGMENT_BYTES % 32, 16);
