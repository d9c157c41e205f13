//! `sampled_cooperative`: its memory in a block and between blocks, and the rank of the sampled key that
//! bounds the k-th.

use crate::arith;
use crate::policy::tunables::GRID_THREADS;
use crate::policy::{BucketSortLayout, BucketSortPolicy, SelectMemory};

/// What the grid kernels are compiled with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridPolicy {
    /// Threads of a block: a power of two, 32 to 1,024.
    pub threads: u32,
    /// Buckets of a histogram: a power of two, a multiple of the threads or fewer.
    pub buckets: u32,
}

impl GridPolicy {
    /// As many threads as a block may have.
    pub const DEFAULT: Self = Self { threads: GRID_THREADS, buckets: 2048 };

    /// The most selected items that a block lists in shared memory before it writes them.
    pub const MAX_LIST_ITEMS: u32 = 4096;

    /// The most neighbouring keys in the sample of a block.
    pub const MAX_SAMPLE_RUN: u32 = 32;

    /// The vectors of 16 bytes that each thread samples, of keys of `key_bytes`: four, or as many as hold 16
    /// keys.
    #[must_use]
    pub const fn sample_vectors_per_thread(key_bytes: u32) -> u32 {
        if key_bytes < 4 { key_bytes } else { 4 }
    }

    /// Room for the candidates that a block's sample leaves of `len` keys of `key_bytes`, if the `k` best are
    /// wanted. It is too little for about one in a million segments whose keys are in random order. It is
    /// at least 4,096, as a margin for other orders.
    #[must_use]
    pub const fn candidate_capacity(self, key_bytes: u32, k: u32, len: u32) -> u32 {
        const MIN_CAPACITY: u32 = 4096;
        if len <= MIN_CAPACITY {
            return MIN_CAPACITY;
        }
        let most = self.threads * Self::sample_vectors_per_thread(key_bytes) * (16 / key_bytes);
        // The sample is a power of two of whole vectors. Of a short segment that is at least a quarter of the
        // keys.
        let sampled = if len / 2 >= most { most } else { len.next_power_of_two() / 4 };
        let kept = max_keys_within_rank(sample_rank(k, len, sampled), len, sampled);
        arith::max(arith::min(kept, len as u64), MIN_CAPACITY as u64) as u32
    }

    /// The least number of blocks that sample a segment together. Fewer gain less by a tighter bound than
    /// they lose by a barrier.
    pub const MIN_BLOCKS_FOR_GROUP_SAMPLE: u32 = 32;

    /// How a block sorts the selected items.
    #[must_use]
    pub const fn sort_policy(self) -> BucketSortPolicy {
        BucketSortPolicy { threads: self.threads, items_per_thread: 4 }
    }
}

/// Shared memory of a block of the grid kernel; offsets in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridMemory {
    /// Where the scratch of scans and reductions starts; a multiple of 16.
    pub scratch: u32,
    /// Where the histogram starts.
    pub histogram: u32,
    /// Where the candidate buffer starts; a multiple of 16.
    pub candidates: u32,
    /// Where the candidates' indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// Where the list of the selected items starts, or the memory that sorts them; a multiple of 16.
    pub list_or_sort: u32,
    /// All of it.
    pub bytes: u32,
}

impl GridMemory {
    /// Words through which the threads of the block share results, at the front.
    pub const BROADCAST_WORDS: u32 = 4;

    /// The memory of a block that buffers up to `candidates` candidates, whose ordered keys take
    /// `word_bytes`, 4 or 8, and lists or sorts up to `listed` of them.
    #[must_use]
    #[inline(always)]
    pub const fn new(policy: GridPolicy, word_bytes: u32, candidates: u32, listed: u32) -> Self {
        let warps = policy.threads / 32;
        let scratch = 4 * Self::BROADCAST_WORDS;
        // The extremes of each warp, or its sum and three words more.
        let histogram = (scratch + 2 * warps * word_bytes + 16).next_multiple_of(16);
        let first = (histogram + 4 * policy.buckets).next_multiple_of(16);
        let indices = first + 8 * candidates;
        let end = indices + if word_bytes > 4 { 4 * candidates } else { 0 };
        let list_or_sort = end.next_multiple_of(16);
        let sort = BucketSortLayout::new(policy.sort_policy(), word_bytes, listed).bytes;
        let list = SelectMemory::list_bytes(word_bytes, 4, listed);
        let bytes = if listed > 0 { list_or_sort + if sort > list { sort } else { list } } else { end };
        Self { scratch, histogram, candidates: first, indices, list_or_sort, bytes }
    }

    /// The parts with which the block selects from its candidates.
    #[must_use]
    #[inline(always)]
    pub const fn select_memory(&self) -> SelectMemory {
        SelectMemory { scratch: self.scratch, histogram: self.histogram, list: self.list_or_sort }
    }
}

/// The workspace of a call on the grid backend, through which the blocks of a segment exchange results. Each
/// group of blocks has a part of its own; a group that is a single block needs none.
///
/// The front, [`exchange_bytes`](Self::exchange_bytes) for each group, must be zero when the kernel starts.
/// It holds the word of the roll call, a counter of arrivals and three areas that barriers take in turn, each with a few numbers and a
/// histogram. Behind it each group has two buffers for candidates, which barriers take in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridWorkspace {
    /// Bytes of the front for each group.
    pub exchange_bytes: u64,
    /// Bytes of the buffers for each group.
    pub buffer_bytes: u64,
    /// The number of groups.
    pub groups: u32,
}

impl GridWorkspace {
    /// Words of an area in front of its histogram, and words in front of the first area: a line each.
    pub const COUNTER_WORDS: u32 = 32;
    /// The areas.
    pub const AREA_COUNT: u32 = 3;

    /// Words of an area.
    #[must_use]
    #[inline(always)]
    pub const fn area_words(buckets: u32) -> u32 {
        Self::COUNTER_WORDS + buckets
    }

    /// Words of the front for a group.
    #[must_use]
    #[inline(always)]
    pub const fn exchange_words(buckets: u32) -> u32 {
        Self::COUNTER_WORDS + Self::AREA_COUNT * Self::area_words(buckets)
    }

    /// The workspace for `groups` groups of `members` blocks each, whose candidates take `word_bytes` and
    /// four bytes each.
    #[must_use]
    pub const fn new(
        policy: GridPolicy,
        word_bytes: u32,
        groups: u32,
        members: u32,
        candidates: u32,
    ) -> Self {
        if members <= 1 {
            return Self { exchange_bytes: 0, buffer_bytes: 0, groups };
        }
        Self {
            exchange_bytes: 4 * Self::exchange_words(policy.buckets) as u64,
            buffer_bytes: 2 * crate::policy::SortWorkspace::half_bytes(word_bytes, candidates),
            groups,
        }
    }

    /// Bytes that must be zero when the kernel starts, from the front on.
    #[must_use]
    pub const fn zeroed_bytes(self) -> u64 {
        self.exchange_bytes * self.groups as u64
    }

    /// All bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        (self.exchange_bytes + self.buffer_bytes) * self.groups as u64
    }
}

/// The rank of the key in a sample of `sampled` of `len` keys that bounds the `k`-th of all. Fewer than `k`
/// items are within the bound in about one of a million segments whose keys are in random order.
///
/// The sample has `e = k · sampled / len` of the `k` best, give or take √e; the rank is `e + 5 · √e + 5`
/// (Floyd and Rivest, "Expected time bounds for selection", 1975).
#[must_use]
#[inline(always)]
pub const fn sample_rank(k: u32, len: u32, sampled: u32) -> u32 {
    // Every thread works this out, so it takes few instructions: no division of integers, and no exact root.
    let expected = k as f32 * sampled as f32 / len as f32;
    (expected + 5.0 * approx_sqrt(expected) + 5.0) as u32
}

/// An upper bound on the number of keys that are at least as good as the key of rank `rank` in a sample of
/// `sampled` of `len` keys. It is exceeded in about one in a million segments whose keys are in random order.
const fn max_keys_within_rank(rank: u32, len: u32, sampled: u32) -> u64 {
    // If keys are sorted or equal, all pass up to the next run of sampled keys.
    let (random, run) = (5.0 * approx_sqrt(rank as f32) + 8.0, GridPolicy::MAX_SAMPLE_RUN as f32);
    // The search for the rank may stop at a quarter more.
    let kept = 1.25 * rank as f32 + if random > run { random } else { run };
    (kept * (len as f32 / sampled as f32)) as u64
}

/// The square root of `value`, or up to 6.1 % more, from halving the exponent.
#[inline(always)]
const fn approx_sqrt(value: f32) -> f32 {
    f32::from_bits((value.to_bits() >> 1) + 0x1fc0_0000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roots_are_a_little_too_large() {
        for bits in (0x2000_0000u32..0x5f00_0000).step_by(9_999_991) {
            let value = f32::from_bits(bits);
            let root = approx_sqrt(value);
            assert!(root * root >= value && root * root <= 1.126 * value, "{value}: {root}");
        }
    }

    /// Values worked out by hand: of 16 keys expected 41, of 4 19, of one 11, of a quarter 7.75.
    #[test]
    fn ranks_of_the_sample() {
        for (k, len, sampled, rank) in [
            (1024, 1 << 20, 1 << 14, 41),
            (1024, 1 << 22, 1 << 14, 19),
            (1024, 1 << 24, 1 << 14, 11),
            (1024, 1 << 26, 1 << 14, 7),
        ] {
            assert_eq!(sample_rank(k, len, sampled), rank, "{k} of {len}");
        }
        // At least what is expected, whatever that is.
        assert!(sample_rank(i32::MAX as u32, i32::MAX as u32, 1 << 16) > 1 << 16);
    }

    /// Rank 100, or 125 where the search stops: 125 + 50 + 8 parts of 32 keys each, and up to 6.1 % more of
    /// the 50.
    #[test]
    fn a_rank_leaves_its_part_of_the_keys() {
        let kept = max_keys_within_rank(100, 1 << 17, 1 << 12);
        assert!((32 * 183..=32 * 187).contains(&kept), "{kept}");
        assert_eq!(max_keys_within_rank(0, 100, 100), 32);
    }

    /// Kernels and host take them from here, but a byte more in a block is a candidate less.
    #[test]
    fn layouts_are_as_small_as_they_were() {
        let policy = GridPolicy::DEFAULT;
        for (word, sorted, expected) in [
            (4, 0, [16, 288, 8480, 9280, 9280, 9280]),
            (8, 0, [16, 544, 8736, 9536, 9936, 9936]),
            (4, 1, [16, 288, 8480, 9280, 9280, 9280 + 8 * (1 + 128)]),
        ] {
            let GridMemory { scratch, histogram, candidates, indices, list_or_sort, bytes } =
                GridMemory::new(policy, word, 100, sorted);
            assert_eq!(
                [scratch, histogram, candidates, indices, list_or_sort, bytes],
                expected,
                "{word} {sorted}"
            );
        }
    }

    #[test]
    fn parts_are_aligned_and_apart() {
        for policy in [
            GridPolicy::DEFAULT,
            GridPolicy { threads: 32, buckets: 16 },
            GridPolicy { threads: 64, buckets: 256 },
        ] {
            let warps = policy.threads / 32;
            for word in [4, 8] {
                for candidates in [1, 7, 4096] {
                    for sorted in [0, 1, 100] {
                        let memory = GridMemory::new(policy, word, candidates, sorted);
                        assert!(memory.histogram >= memory.scratch + (2 * warps * word).max(4 * (warps + 3)));
                        assert!(memory.candidates >= memory.histogram + 4 * policy.buckets);
                        assert!(memory.indices >= memory.candidates + 8 * candidates);
                        assert!(
                            memory.list_or_sort >= memory.indices + if word > 4 { 4 * candidates } else { 0 }
                        );
                        assert_eq!((memory.scratch % 16, memory.histogram % 16), (0, 0));
                        assert_eq!(
                            (memory.candidates % 16, memory.indices % 4, memory.list_or_sort % 16),
                            (0, 0, 0)
                        );
                        assert!(
                            memory.bytes >= memory.indices
                                && (sorted == 0 || memory.bytes > memory.list_or_sort)
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn the_workspace_is_small() {
        let of = |groups, members| GridWorkspace::new(GridPolicy::DEFAULT, 4, groups, members, 16_384);
        assert_eq!(of(132, 1).bytes(), 0);
        let one = of(1, 132);
        assert_eq!(one.zeroed_bytes(), 4 * (32 + 3 * (32 + 2048)));
        assert_eq!(one.bytes(), one.zeroed_bytes() + 2 * 8 * 16_384);
        assert_eq!(of(3, 44).bytes(), 3 * one.bytes());
        assert_eq!(of(3, 44).zeroed_bytes(), 3 * one.zeroed_bytes());
        assert_eq!(one.exchange_bytes % 16, 0);
    }
}
