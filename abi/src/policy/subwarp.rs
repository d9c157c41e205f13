use crate::arith;
use crate::key_order::KeyWidth;

/// The longest segments that a *subwarp* covers, and its lanes. A subwarp is a group of adjacent lanes of a warp that selects from one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SubwarpTile {
    /// The longest segment, in keys.
    pub capacity: u32,
    /// Lanes per segment: a power of two, at most [`MAX_K`](Self::MAX_K).
    pub lanes: u32,
    /// The least k for which the tile is used. A subwarp takes as long for every k, while a whole warp takes less time for fewer items.
    pub min_k: u32,
}

impl SubwarpTile {
    /// The tiles that kernels are compiled for, smallest first.
    pub const ALL: [Self; 3] = [
        Self { capacity: 64, lanes: 4, min_k: 0 },
        Self { capacity: 128, lanes: 4, min_k: 0 },
        Self { capacity: 256, lanes: 8, min_k: 6 },
    ];
    /// The most items that a subwarp selects: the width of its sorting network.
    pub const MAX_K: u32 = 8;
    /// Threads per block.
    pub const THREADS: u32 = 128;

    /// Where the list of selected indices starts in the shared memory of a segment, in bytes. The items to be sorted come first, 8 bytes each.
    pub const SELECTED: u32 = 8 * Self::MAX_K;
    /// Shared memory per segment, in bytes. It is padded to an odd multiple of 16, so the subwarps of a warp start in different banks.
    pub const SEGMENT_BYTES: u32 = Self::SELECTED + 4 * Self::MAX_K + 16;

    /// The fewest segments per multiprocessor for which subwarps are used.
    ///
    /// A whole warp finishes one segment sooner. Subwarps execute fewer instructions per segment, which counts once a warp per segment would need
    /// more than one wave. A multiprocessor holds at most 64 warps. The crossover has not been measured.
    pub const MIN_SEGMENTS_PER_MULTIPROCESSOR: u32 = 64;

    /// The smallest tile for up to `max_k` items of up to `max_segment_size` keys.
    ///
    /// There is none for 64-bit keys: their sorting network takes three times as many instructions.
    #[must_use]
    pub const fn of(width: KeyWidth, max_segment_size: u64, max_k: u64) -> Option<Self> {
        if matches!(width, KeyWidth::W64) || arith::min(max_k, max_segment_size) > Self::MAX_K as u64 {
            return None;
        }
        let mut i = 0;
        while i < Self::ALL.len() {
            let tile = Self::ALL[i];
            if max_segment_size <= tile.capacity as u64 {
                return Some(tile);
            }
            i += 1;
        }
        None
    }

    /// Segments per block.
    #[must_use]
    pub const fn segments(self) -> u32 {
        Self::THREADS / self.lanes
    }

    /// Shared memory per block, in bytes.
    #[must_use]
    pub const fn shared_bytes(self) -> u32 {
        self.segments() * Self::SEGMENT_BYTES
    }
}

static_assertions::const_assert_eq!(SubwarpTile::SEGMENT_BYTES % 32, 16);
