//! How blocks that hold all keys in registers divide a segment, how many candidates each has, and where
//! `held_workspace` keeps the candidates.

use crate::arith::scrambled;
use crate::policy::{ClusterLists, Workspace, sample_rank};
use crate::policy::{GridMemory, HeldTile};

/// The keys that one of several blocks takes of a segment: *lines* of up to 32 adjacent keys. The blocks take
/// turns, so that each has keys from everywhere in the segment. If the best keys lie side by side, as in
/// sorted input, no block has many of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentLines {
    /// The number of the block.
    pub rank: u32,
    /// The number of blocks: at least 1.
    pub blocks: u32,
    /// The keys in all lines of the block.
    pub keys: u32,
    /// If the order of the turns changes: the lines that a block takes before it does. Otherwise 0.
    pub round: u32,
    /// Keys of a line: a power of two, at most [`LEN`](Self::LEN).
    pub line: u32,
    /// Whether the turns are [rotated](Self::rotated).
    pub is_rotated: bool,
}

impl SegmentLines {
    /// Keys of a whole line: one for each lane of a warp.
    pub const LEN: u32 = 32;

    /// The keys that a block loads at once: one for each of its threads.
    pub const STRETCH: u32 = 512;

    /// The lines that block `rank` of `blocks` takes of a segment of `len` keys.
    #[must_use]
    #[inline(always)]
    pub const fn of(len: u32, rank: u32, blocks: u32) -> Self {
        Self { rank, blocks, keys: 0, round: 0, line: Self::LEN, is_rotated: false }.counted(len)
    }

    /// The same for many blocks, each of which has room for few candidates. A line of keys of `key_bytes` is
    /// a sector of the cache then, or 8 keys: with whole lines, every second running sum gives some block
    /// more of the best than it has room for.
    ///
    /// So would a period of the keys, if the turns were not rotated.
    #[must_use]
    #[inline(always)]
    pub const fn short(len: u32, rank: u32, blocks: u32, key_bytes: u32) -> Self {
        Self::rotating(len, rank, blocks, if key_bytes < 4 { 32 / key_bytes } else { 8 })
    }

    /// Lines of `line` keys, or vectors, whose turns are [rotated](Self::rotated).
    #[must_use]
    #[inline(always)]
    pub const fn rotating(len: u32, rank: u32, blocks: u32, line: u32) -> Self {
        Self { rank, blocks, keys: 0, round: 0, line, is_rotated: true }.counted(len)
    }

    /// Whole lines if the order of the turns changes after each `round` lines of a block, for a number of
    /// blocks that is a power of two. Otherwise keys whose period is one, too, would go to some of the
    /// blocks only.
    #[must_use]
    #[inline(always)]
    pub const fn shuffled(len: u32, rank: u32, blocks: u32, round: u32) -> Self {
        Self { rank, blocks, keys: 0, round, line: Self::LEN, is_rotated: false }.counted(len)
    }

    #[inline(always)]
    const fn counted(mut self, len: u32) -> Self {
        // A kernel has no path for a division by zero.
        self.blocks = if self.blocks == 0 { 1 } else { self.blocks };
        let whole = len / self.line / self.blocks * self.line;
        // Not every block has a whole line of the last turns.
        let rest = len.saturating_sub(self.index(whole));
        Self { keys: whole + if rest < self.line { rest } else { self.line }, ..self }
    }

    /// Which turn the block has in round `round`. Rounds at any distance that is a power of two have
    /// different ones.
    #[must_use]
    #[inline(always)]
    pub const fn turn(self, round: u32) -> u32 {
        if self.round == 0 { self.rank } else { self.rank ^ ((round ^ round >> 3) & 7 & (self.blocks - 1)) }
    }

    /// The rotated turn of the line with the block's key `key`. The first line has that of its rank.
    ///
    /// One pseudorandom amount belongs to the thread and one to the [stretch](Self::STRETCH), of which eight
    /// share most of the work. If the second grew in equal steps, some period would follow it.
    #[must_use]
    #[inline(always)]
    pub const fn rotated(self, key: u32) -> u32 {
        let (of_eight, nth) = (scrambled(key / (8 * Self::STRETCH)), scrambled(key / Self::STRETCH % 8));
        let of_thread = self.later(self.rank, scrambled(key % Self::STRETCH / self.line));
        self.later(of_thread, of_eight.wrapping_mul(nth | 1).wrapping_add(nth))
    }

    /// The turn that lies a `share` of a round, in units of 2^−32, behind `turn`.
    #[inline(always)]
    const fn later(self, turn: u32, share: u32) -> u32 {
        let sum = turn + ((share as u64 * self.blocks as u64) >> 32) as u32;
        let wrapped = sum.wrapping_sub(self.blocks);
        if wrapped < sum { wrapped } else { sum }
    }

    /// The index in the segment of the block's key `key`.
    #[must_use]
    #[inline(always)]
    pub const fn index(self, key: u32) -> u32 {
        let own = key / self.line;
        let turn = match own.checked_div(self.round) {
            Some(round) => self.turn(round),
            None if self.is_rotated => self.rotated(key),
            None => self.rank,
        };
        own.wrapping_mul(self.blocks).wrapping_add(turn).wrapping_mul(self.line).wrapping_add(key % self.line)
    }

    /// How many of the blocks have keys of a segment of `len`.
    #[must_use]
    #[inline(always)]
    pub const fn blocks_with_keys(self, len: u32) -> u32 {
        let lines = len.div_ceil(self.line);
        if lines < self.blocks { lines } else { self.blocks }
    }

    /// How many of its best keys the block takes as candidates, if the `k` best of the segment's `len` are
    /// wanted. It has no more of these than that, except in about one of a million segments whose keys
    /// are in random order. If the best keys lie side by side, it has a line of them, and some are left
    /// over to show that no more are missing.
    #[must_use]
    #[inline(always)]
    pub const fn candidates(self, k: u32, len: u32) -> u32 {
        let random = sample_rank(k, len, self.keys);
        let least = Self::LEN + 8;
        let candidates = if random > least { random } else { least };
        if candidates < k { candidates } else { k }
    }
}

/// The workspace of the kernel. Each segment has a header for each block, and behind these a *row* of
/// candidates for each. Nothing needs to be zero.
#[derive(Clone, Copy, Debug)]
pub struct GridTileWorkspace;

impl GridTileWorkspace {
    /// Places of a row: two for each lane of a warp.
    pub const ROW_LEN: u32 = 64;

    /// The most [candidates](SegmentLines::candidates) that a block may want: the bound of the last lets some
    /// more pass.
    pub const MAX_CANDIDATES: u32 = 48;

    /// Rows that a warp of the selecting block holds in registers.
    pub const ROWS_PER_WARP: u32 = 9;

    /// The most blocks of a segment for blocks of `threads` threads.
    #[must_use]
    pub const fn max_blocks(threads: u32) -> u32 {
        threads / 32 * Self::ROWS_PER_WARP
    }

    /// The items that the selecting block has room for at its second attempt, if it selects `k`.
    #[must_use]
    pub const fn reread(k: u32) -> u32 {
        k + k / 2 + 512
    }

    /// Bytes of shared memory of a block that holds `tile`.
    #[must_use]
    pub const fn shared_bytes(tile: HeldTile, k: u32) -> u32 {
        let (first, second) = (
            tile.shared_bytes(Self::ROW_LEN, k),
            GridMemory::of(tile.selection(), tile.word_bytes, Self::reread(k), k).bytes,
        );
        if first > second { first } else { second }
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
        type Form = fn(u32, u32, u32) -> SegmentLines;
        let forms: [(Form, [u32; 5]); 3] = [
            (SegmentLines::of, [1, 2, 3, 7, 127]),
            (|len, rank, blocks| SegmentLines::short(len, rank, blocks, 4), [1, 2, 3, 7, 127]),
            (|len, rank, blocks| SegmentLines::shuffled(len, rank, blocks, 2), [1, 2, 4, 8, 16]),
        ];
        for (of, blocks) in forms.into_iter().flat_map(|(of, all)| all.map(|blocks| (of, blocks))) {
            for len in [0, 1, 31, 32, 33, 95, 96, 97, 1000, 4064, 4065, 10_000] {
                let mut seen = vec![false; len as usize];
                let mut with_keys = 0;
                for rank in 0..blocks {
                    let lines = of(len, rank, blocks);
                    let indices: Vec<_> = (0..lines.keys).map(|key| lines.index(key)).collect();
                    assert!(indices.is_sorted());
                    for index in indices {
                        assert!(!core::mem::replace(&mut seen[index as usize], true), "{index} twice");
                    }
                    assert!((lines.keys > 0) == (rank < lines.blocks_with_keys(len)));
                    with_keys += u32::from(lines.keys > 0);
                }
                assert!(seen.iter().all(|&seen| seen), "{len} keys, {blocks} blocks");
                assert_eq!(with_keys, of(len, 0, blocks).blocks_with_keys(len));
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
