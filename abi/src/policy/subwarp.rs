/// The numbers of the kernels of *subwarps*: groups of adjacent lanes of a warp, each of which selects from
/// one segment.
#[derive(Clone, Copy, Debug)]
pub struct SubwarpPolicy;

impl SubwarpPolicy {
    /// The most items that a subwarp selects: the width of its sorting network.
    pub const MAX_K: u32 = 8;
    /// Threads per block.
    pub const THREADS: u32 = 128;

    /// Where the list of selected indices starts in the shared memory of a segment, in bytes. The items to be
    /// sorted come first, 8 bytes each.
    pub const SELECTED_OFFSET: u32 = 8 * Self::MAX_K;
    /// Shared memory per segment, in bytes. It is padded to an odd multiple of 16, so the subwarps of a warp
    /// start in different banks.
    pub const SEGMENT_BYTES: u32 = Self::SELECTED_OFFSET + 4 * Self::MAX_K + 16;

    /// The fewest segments per multiprocessor for which subwarps are used.
    ///
    /// A whole warp finishes one segment sooner. Subwarps execute fewer instructions per segment, which
    /// counts once a warp per segment would need more than one wave. A multiprocessor holds at most 64
    /// warps. The crossover has not been measured.
    pub const MIN_SEGMENTS_PER_SM: u32 = 64;

    /// The least k for which subwarps take segments of more than 128 keys. They take as long for every k, and
    /// a whole warp is faster for fewer items.
    pub const MIN_K_FOR_LONG_SEGMENTS: u64 = 6;
}

static_assertions::const_assert_eq!(SubwarpPolicy::SEGMENT_BYTES % 32, 16);
