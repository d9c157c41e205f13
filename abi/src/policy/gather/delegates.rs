//! `delegates_workspace`: how many candidates a block has, and where they lie in the workspace.

use crate::policy::{GridPolicy, GridTileWorkspace, HeldTile, sample_rank};

/// How each of several blocks prefilters its keys of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Prefilter {
    /// The rank of the delegate that bounds the block's candidates.
    pub rank: u32,
    /// Room for these candidates.
    pub row_len: u32,
}

impl Prefilter {
    /// What the kernels are compiled with.
    pub const POLICY: GridPolicy = GridPolicy { threads: HeldTile::THREADS, buckets: HeldTile::BUCKETS };

    /// Delegates of a thread. It has as many loads in flight.
    pub const DELEGATES: u32 = 8;

    /// Adjacent vectors of 16 bytes that a block reads in its turn: a line of the cache.
    pub const LINE: u32 = 8;

    /// That of `blocks` blocks, if the `k` best keys of `key_bytes` are wanted.
    ///
    /// A block has no more of the k best than the rank says, except in about one of a million segments whose
    /// keys are in random order. If the best keys lie side by side, it has whole lines of them, and a
    /// delegate for each vector. So the rank is at least three lines, and a row has room for
    /// five keys per delegate.
    #[must_use]
    #[inline(always)]
    pub const fn of(key_bytes: u32, k: u32, blocks: u32) -> Self {
        let (random, least) = (sample_rank(k, blocks, 1), 3 * Self::LINE);
        let rank = if random > least { random } else { least };
        let rank = if rank < k { rank } else { k };
        Self { rank, row_len: 5 * rank + 2 * Self::LINE * (16 / key_bytes) }
    }

    /// The most delegates within the bound. The search for the rank may stop at a quarter more, and a block
    /// with too few vectors for it keeps all.
    #[must_use]
    #[inline(always)]
    pub const fn max_delegates(self) -> u32 {
        self.rank + self.rank / 4 + Self::LINE
    }

    /// Bytes of the headers and rows of a segment's `blocks` blocks, for ordered keys of `word_bytes`.
    /// Nothing of them needs to be zero.
    #[must_use]
    #[inline(always)]
    pub const fn segment_bytes(self, word_bytes: u32, blocks: u32) -> u64 {
        GridTileWorkspace::segment_bytes(word_bytes, blocks, self.row_len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A block of 128 has 8 of the 1,024 best keys, give or take 2.8.
    #[test]
    fn ranks_are_a_share_of_k_and_a_margin() {
        let rank = |k, blocks| Prefilter::of(4, k, blocks).rank;
        assert_eq!([rank(1024, 128), rank(1024, 4), rank(100, 128), rank(10, 128)], [28, 341, 24, 10]);
    }

    /// Sorted keys: the best of a segment are whole lines. A block that has too many candidates keeps three
    /// quarters of a row.
    #[test]
    fn blocks_keep_more_than_the_best_lines() {
        for key_bytes in [1, 2, 4, 8] {
            let (vector, line) = (16 / key_bytes, 16 * Prefilter::LINE / key_bytes);
            for (k, blocks) in (1..=4096u32).flat_map(|k| [2, 7, 33, 127].map(|blocks| (k, blocks))) {
                let Prefilter { rank, row_len } = Prefilter::of(key_bytes, k, blocks);
                let kept = (rank * vector).min(row_len - row_len / 4);
                assert!(kept >= k || kept > k.div_ceil(line).div_ceil(blocks) * line, "{k} by {blocks}");
            }
        }
    }
}
