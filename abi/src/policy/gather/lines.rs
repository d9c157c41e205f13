//! The grid kernel whose blocks hold all keys in registers: how they divide a segment, how many candidates each has, and where these lie.

use crate::policy::{ClusterLists, Workspace, sample_rank};

/// The keys that one of several blocks takes of a segment: *lines* of 32 adjacent keys, one for each lane of a warp. The blocks take turns, so that
/// each has keys from everywhere in the segment. If the best keys lie side by side, as in sorted input, no block has many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentLines {
    /// The number of the block.
    pub rank: u32,
    /// The number of blocks: at least 1.
    pub blocks: u32,
    /// The keys in all lines of the block.
    pub keys: u32,
}

impl SegmentLines {
    /// Keys of a line.
    pub const LEN: u32 = 32;

    /// The lines that block `rank` of `blocks` takes of a segment of `len` keys.
    #[must_use]
    #[inline(always)]
    pub const fn of(len: u32, rank: u32, blocks: u32) -> Self {
        // A kernel has no path for a division by zero.
        let blocks = if blocks == 0 { 1 } else { blocks };
        let (lines, rest) = (len / Self::LEN, len % Self::LEN);
        let own = if lines > rank { (lines - rank - 1) / blocks + 1 } else { 0 };
        // What is behind the last whole line is the next one.
        let rest = if rank + own * blocks == lines { rest } else { 0 };
        Self { rank, blocks, keys: own * Self::LEN + rest }
    }

    /// The index in the segment of the block's key `key`.
    #[must_use]
    #[inline(always)]
    pub const fn index(self, key: u32) -> u32 {
        let line = (key / Self::LEN).wrapping_mul(self.blocks).wrapping_add(self.rank);
        line.wrapping_mul(Self::LEN).wrapping_add(key % Self::LEN)
    }

    /// How many of the `blocks` blocks have keys of a segment of `len`.
    #[must_use]
    #[inline(always)]
    pub const fn blocks_with_keys(len: u32, blocks: u32) -> u32 {
        let lines = len.div_ceil(Self::LEN);
        if lines < blocks { lines } else { blocks }
    }

    /// How many of its best keys the block takes as candidates, if the `k` best of the segment's `len` are wanted. It has no more of these than
    /// that, except in about one of a million segments whose keys are in random order. If the best keys lie side by side, it has a line of them,
    /// and some are left over to show that no more are missing.
    #[must_use]
    #[inline(always)]
    pub const fn candidates(self, k: u32, len: u32) -> u32 {
        let random = sample_rank(k, len, self.keys);
        let least = Self::LEN + 8;
        let candidates = if random > least { random } else { least };
        if candidates < k { candidates } else { k }
    }
}

/// The workspace of the kernel. Each segment has a header for each block, and behind these a *row* of candidates for each. Nothing needs to be
/// zero.
#[derive(Clone, Copy, Debug)]
pub struct GridTileWorkspace;

impl GridTileWorkspace {
    /// Places of a row: two for each lane of a warp.
    pub const ROW_LEN: u32 = 64;

    /// The most [candidates](SegmentLines::candidates) that a block may want: the bound of the last lets some more pass.
    pub const MAX_CANDIDATES: u32 = 48;

    /// Rows that a warp of the selecting block holds in registers.
    pub const ROWS_PER_WARP: u32 = 9;

    /// The most blocks of a segment for blocks of `threads` threads.
    #[must_use]
    pub const fn max_blocks(threads: u32) -> u32 {
        threads / 32 * Self::ROWS_PER_WARP
    }

    /// Bytes of the headers of a segment.
    #[must_use]
    #[inline(always)]
    pub const fn header_bytes(blocks: u32) -> u64 {
        8 * ClusterLists::HEADER_WORDS as u64 * blocks as u64
    }

    /// Bytes of the headers and rows of a segment.
    #[must_use]
    #[inline(always)]
    pub const fn segment_bytes(word_bytes: u32, blocks: u32, row_len: u32) -> u64 {
        Self::header_bytes(blocks) + Workspace::half_bytes(word_bytes, blocks * row_len)
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use super::*;
    use std::vec;
    use std::vec::Vec;

    /// Every key is in one line, and the keys of a block are in the order of their indices.
    #[test]
    fn lines_cover_the_segment() {
        for blocks in [1, 2, 3, 7, 127] {
            for len in [0, 1, 31, 32, 33, 95, 96, 97, 1000, 4064, 4065, 10_000] {
                let mut seen = vec![false; len as usize];
                let mut with_keys = 0;
                for rank in 0..blocks {
                    let lines = SegmentLines::of(len, rank, blocks);
                    let indices: Vec<_> = (0..lines.keys).map(|key| lines.index(key)).collect();
                    assert!(indices.is_sorted());
                    for index in indices {
                        assert!(!core::mem::replace(&mut seen[index as usize], true), "{index} twice");
                    }
                    assert!((lines.keys > 0) == (rank < SegmentLines::blocks_with_keys(len, blocks)));
                    with_keys += u32::from(lines.keys > 0);
                }
                assert!(seen.iter().all(|&seen| seen), "{len} keys, {blocks} blocks");
                assert_eq!(with_keys, SegmentLines::blocks_with_keys(len, blocks));
            }
        }
    }

    /// Sorted keys: the best of a segment are whole lines.
    #[test]
    fn blocks_take_more_than_the_best_lines() {
        let len = 1 << 20;
        for (blocks, k) in [(127u32, 100u32), (127, 1024), (127, 4064), (65, 2048), (3, 1)] {
            let lines = SegmentLines::of(len, 0, blocks);
            let best = k.div_ceil(32).div_ceil(blocks) * 32;
            let candidates = lines.candidates(k, len);
            assert!(candidates == k || candidates > best, "{k} by {blocks}: {candidates}");
            assert!(candidates * blocks >= k);
        }
    }
}
