//! Assigns the chunks of a segment to the blocks of a cluster, and chooses the leader.

use super::SegmentSplit;
use crate::arith;
use crate::layout::TileGeometry;
use crate::requirement::{Contract, TieBreak};

/// The order of the blocks in a prefix sum over the cluster, which is also the order of their items in the
/// output.
///
/// The last block in this order is the leader. The histograms of the other blocks are merged into the
/// leader's, so the leader cannot read its own counts there. Because it comes last, the prefix sum gives it
/// the total of all other blocks, and it recovers its own counts by subtracting that total from the merged
/// counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ScanOrder {
    /// In ascending order of the blocks' ranks in the cluster, and so of key index. The last block that has
    /// work is the leader.
    Ascending = 0,
    /// In descending order of the blocks' ranks in the cluster, and so of key index. Block 0 is the leader.
    Descending = 1,
}

impl ScanOrder {
    /// Returns `Ascending` if the call's `contract` (the guarantees that it asks for) breaks ties in favour
    /// of the smaller index. Otherwise returns `Descending`, in which the leader is always block 0.
    #[must_use]
    pub const fn from_contract(contract: Contract) -> Self {
        match contract.effective_tie_break() {
            TieBreak::PreferSmallerIndex => Self::Ascending,
            TieBreak::PreferLargerIndex | TieBreak::Unspecified => Self::Descending,
        }
    }

    /// Returns the rank of the leader, which is always one of the `effective_width` working blocks.
    #[must_use]
    pub const fn leader(self, effective_width: u32) -> u32 {
        match self {
            Self::Ascending => effective_width.saturating_sub(1),
            Self::Descending => 0,
        }
    }

    /// Returns the working blocks that follow block `rank` in this order, as a half-open range of ranks.
    #[must_use]
    pub const fn successors(self, rank: u32, effective_width: u32) -> (u32, u32) {
        match self {
            Self::Ascending => (rank.saturating_add(1), effective_width),
            Self::Descending => (0, rank),
        }
    }
}

/// Returns the number of blocks that work on a segment of `chunks` chunks.
///
/// This is the largest number, up to `cluster_width`, that gives each block at least `min_chunks_per_block`
/// chunks. It is at least 1, because block 0 also handles a segment without chunks.
#[must_use]
pub const fn effective_width(chunks: u32, cluster_width: u32, min_chunks_per_block: u32) -> u32 {
    let useful_blocks = if min_chunks_per_block <= 1 {
        chunks
    } else {
        arith::div_floor(chunks as u64, min_chunks_per_block as u64) as u32
    };
    let width = if useful_blocks < cluster_width { useful_blocks } else { cluster_width };
    if width == 0 { 1 } else { width }
}

/// Returns the maximum number of chunks that one block (one *rank* of the cluster) can own, over all segments
/// of up to `chunks` chunks.
///
/// The longest segment does not always give the maximum. With `min_chunks_per_block = 2`, one block owns all
/// chunks of a three-chunk segment, but two blocks share a four-chunk segment.
#[must_use]
pub const fn max_chunks_per_rank(chunks: u32, cluster_width: u32, min_chunks_per_block: u32) -> u32 {
    let chunks = chunks as u64;
    let min_chunks = arith::max(min_chunks_per_block as u64, 1);
    // The number of chunks in the longest segment that a single block handles alone.
    let single_block_chunks =
        if cluster_width <= 1 { chunks } else { arith::min(chunks, 2 * min_chunks - 1) };
    let width = effective_width(chunks as u32, cluster_width, min_chunks_per_block) as u64;
    arith::max(single_block_chunks, arith::div_ceil(chunks, width)) as u32
}

/// Returns whether a single block handles a segment of `len` keys, without cluster barriers. The segment must
/// have at most `single_block_max_seg_size` keys, and must fit in `stages` stages of shared memory for any
/// start address.
///
/// The actual start address is ignored on purpose. The host knows only the maximum length, and must reach the
/// same decision as the blocks.
#[must_use]
pub const fn fits_single_block(
    geometry: &TileGeometry,
    len: u32,
    stages: u32,
    single_block_max_seg_size: u32,
) -> bool {
    len <= single_block_max_seg_size && geometry.worst_case_chunks(len as u64) <= stages as u64
}

/// The part of a segment that one block (one rank of the cluster) owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RankChunks {
    /// Index of the block's first chunk.
    pub first_chunk: u32,
    /// Number of chunks that the block owns.
    pub chunks: u32,
    /// Whether the block owns the keys before the first chunk, of which there may be none.
    pub owns_head: bool,
    /// Whether the block owns the keys after the last chunk, of which there may be none.
    pub owns_tail: bool,
}

impl RankChunks {
    /// The empty part that an idle block owns.
    pub const IDLE: Self = Self { first_chunk: 0, chunks: 0, owns_head: false, owns_tail: false };
}

/// The assignment of a segment's chunks to the blocks of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterPartition {
    /// Number of chunks in the segment.
    pub chunks: u32,
    /// Number of blocks that work on the segment: 1 to the cluster width. Blocks whose rank is at least this
    /// number are idle.
    pub effective_width: u32,
    /// The order of the blocks in prefix sums over the cluster.
    pub order: ScanOrder,
    /// Number of chunks that every working block owns at least: `chunks / effective_width`. It is stored so
    /// that the division happens only once.
    base_chunks: u32,
    /// Number of blocks that own one more chunk: `chunks % effective_width`.
    ranks_with_extra_chunk: u32,
}

impl ClusterPartition {
    /// Assigns the chunks of `split` to a cluster of `cluster_width` blocks.
    #[must_use]
    pub const fn new(
        split: &SegmentSplit,
        cluster_width: u32,
        min_chunks_per_block: u32,
        order: ScanOrder,
    ) -> Self {
        let chunks = split.chunks;
        let effective_width = effective_width(chunks, cluster_width, min_chunks_per_block);
        let base_chunks = match chunks.checked_div(effective_width) {
            Some(quotient) => quotient,
            None => 0,
        };
        let ranks_with_extra_chunk = chunks.wrapping_sub(base_chunks.wrapping_mul(effective_width));
        Self { chunks, effective_width, order, base_chunks, ranks_with_extra_chunk }
    }

    /// Returns the largest number of chunks that any block owns.
    #[must_use]
    pub const fn max_rank_chunks(&self) -> u32 {
        // The sum cannot overflow, because it is at most `chunks`.
        self.base_chunks.wrapping_add((self.ranks_with_extra_chunk > 0) as u32)
    }

    /// Returns whether block `rank` has no work.
    #[must_use]
    pub const fn is_idle(&self, rank: u32) -> bool {
        rank >= self.effective_width
    }

    /// Returns the rank of the leader, which is never idle.
    #[must_use]
    pub const fn leader(&self) -> u32 {
        self.order.leader(self.effective_width)
    }

    /// Returns the contiguous run of chunks that block `rank` owns. If the chunks do not divide evenly, the
    /// first blocks get one extra chunk each.
    #[must_use]
    pub const fn chunks_of(&self, rank: u32) -> RankChunks {
        if self.is_idle(rank) {
            return RankChunks::IDLE;
        }
        let has_extra_chunk = rank < self.ranks_with_extra_chunk;
        let extra_chunks_before = if has_extra_chunk { rank } else { self.ranks_with_extra_chunk };
        RankChunks {
            // This cannot overflow: it is at most `chunks`, because `rank` is less than the effective width.
            first_chunk: rank.wrapping_mul(self.base_chunks).wrapping_add(extra_chunks_before),
            chunks: self.base_chunks.wrapping_add(has_extra_chunk as u32),
            owns_head: rank == 0,
            owns_tail: rank.wrapping_add(1) == self.effective_width,
        }
    }
}
