//! The policy of the grid kernel, which is the gather algorithm without clusters. This file has the layouts
//! of its shared memory and its workspace, and the statistics of the bound that it estimates from a key
//! sample.

use crate::arith;
use crate::policy::tunables::GRID_THREADS;
use crate::policy::{BucketSortLayout, BucketSortPolicy, SelectMemory};

/// The values that the grid versions of gather and of the sort are compiled with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridPolicy {
    /// Threads per block: a power of two from 32 to 1,024.
    pub threads: u32,
    /// Number of histogram buckets: a power of two. There may be fewer buckets than threads.
    pub buckets: u32,
}

impl GridPolicy {
    /// The policy of the compiled grid kernels, which use the largest possible block size.
    pub const DEFAULT: Self = Self { threads: GRID_THREADS, buckets: 2048 };

    /// Maximum number of selected items that a block lists in shared memory before it writes them.
    pub const MAX_LIST_ITEMS: u32 = 4096;

    /// Maximum number of keys in a *run*. A block's sample consists of runs of adjacent keys.
    pub const MAX_SAMPLE_RUN: u32 = 32;

    /// Returns the number of 16-byte vectors that each thread samples, for keys of `key_bytes` bytes. A
    /// thread samples 16 keys, or 8 if the keys have 8 bytes.
    #[must_use]
    pub const fn sample_vectors_per_thread(key_bytes: u32) -> u32 {
        if key_bytes < 4 { key_bytes } else { 4 }
    }

    /// Returns the capacity needed for the candidates of a whole segment, when the `k` best of its `len` keys
    /// of `key_bytes` bytes are selected, and the bound is estimated from one block's sample.
    ///
    /// For keys in random order, the candidates exceed this capacity in about one in a million segments. The
    /// capacity is at least 4,096, as a margin for other orders.
    #[must_use]
    pub const fn candidate_capacity(self, key_bytes: u32, k: u32, len: u32) -> u32 {
        const MIN_CAPACITY: u32 = 4096;
        if len <= MIN_CAPACITY {
            return MIN_CAPACITY;
        }
        let max_sampled = self.threads * Self::sample_vectors_per_thread(key_bytes) * (16 / key_bytes);
        // The sample consists of whole vectors, and their number is a power of two. For a short segment, the
        // sample has at least a quarter of the keys.
        let sampled = if len / 2 >= max_sampled { max_sampled } else { len.next_power_of_two() / 4 };
        let max_candidates = max_keys_within_rank(sample_rank(k, len, sampled), len, sampled);
        arith::max(arith::min(max_candidates, len as u64), MIN_CAPACITY as u64) as u32
    }

    /// Minimum number of blocks that take one larger sample together. With fewer blocks, the tighter bound
    /// would save less time than the extra barrier costs.
    pub const MIN_BLOCKS_FOR_GROUP_SAMPLE: u32 = 32;

    /// Returns the configuration of the bucket sort with which a block sorts the selected items.
    #[must_use]
    pub const fn sort_policy(self) -> BucketSortPolicy {
        BucketSortPolicy { threads: self.threads, items_per_thread: 4 }
    }
}

/// The byte offsets of the shared memory regions of a block of the grid kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridMemory {
    /// Offset of the scratch memory for scans and reductions; a multiple of 16.
    pub scratch: u32,
    /// Offset of the histogram.
    pub histogram: u32,
    /// Offset of the candidate buffer; a multiple of 16.
    pub candidates: u32,
    /// Offset of the indices of candidates with 8-byte ordered keys. A 4-byte key is packed with its index.
    pub indices: u32,
    /// Offset of the region that holds either the list of selected items or the memory for sorting them; a
    /// multiple of 16.
    pub list_or_sort: u32,
    /// Total size in bytes.
    pub bytes: u32,
}

impl GridMemory {
    /// Number of 32-bit words at the start of shared memory through which a thread broadcasts results to its
    /// block.
    pub const BROADCAST_WORDS: u32 = 4;

    /// Returns the layout for a block that buffers up to `candidate_capacity` candidates, and lists or sorts
    /// up to `list_capacity` selected items. The ordered keys have `ordered_key_bytes` bytes (4 or 8).
    #[must_use]
    #[inline(always)]
    pub const fn new(
        policy: GridPolicy,
        ordered_key_bytes: u32,
        candidate_capacity: u32,
        list_capacity: u32,
    ) -> Self {
        let warps = policy.threads / 32;
        let scratch = 4 * Self::BROADCAST_WORDS;
        // The scratch memory holds either the minimum and maximum of each warp, or one sum per warp plus
        // three words.
        let histogram = (scratch + 2 * warps * ordered_key_bytes + 16).next_multiple_of(16);
        let candidates = (histogram + 4 * policy.buckets).next_multiple_of(16);
        let indices = candidates + 8 * candidate_capacity;
        let end = indices + if ordered_key_bytes > 4 { 4 * candidate_capacity } else { 0 };
        let list_or_sort = end.next_multiple_of(16);
        let sort_bytes = BucketSortLayout::new(policy.sort_policy(), ordered_key_bytes, list_capacity).bytes;
        // An index takes 4 bytes.
        let list_bytes = SelectMemory::list_bytes(ordered_key_bytes, 4, list_capacity);
        let bytes = if list_capacity > 0 {
            list_or_sort + if sort_bytes > list_bytes { sort_bytes } else { list_bytes }
        } else {
            end
        };
        Self { scratch, histogram, candidates, indices, list_or_sort, bytes }
    }

    /// Returns the regions that the block uses to select from its candidates in one histogram pass.
    #[must_use]
    #[inline(always)]
    pub const fn select_memory(&self) -> SelectMemory {
        SelectMemory { scratch: self.scratch, histogram: self.histogram, list: self.list_or_sort }
    }
}

/// The layout of the workspace through which the blocks of a *group* (the blocks that work on one segment)
/// exchange results on the grid backend. A group of a single block needs no workspace.
///
/// The workspace starts with one *exchange region* per group, which must be zero when the kernel starts. An
/// exchange region holds the state of the *roll call*, in which the blocks find out how many of them are
/// running. It also holds the barrier's arrival counter, and three *areas*, each with a few counters and a
/// histogram. The group moves on to the next area at each of its barriers.
///
/// After the exchange regions, each group has two candidate buffers, and switches between them at every
/// barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridWorkspace {
    /// Size of one group's exchange region, in bytes.
    pub exchange_bytes: u64,
    /// Combined size of one group's two candidate buffers, in bytes.
    pub buffer_bytes: u64,
    /// Number of groups.
    pub groups: u32,
}

impl GridWorkspace {
    /// Number of 32-bit words, equal to one cache line, that are reserved for counters. An exchange region
    /// starts with this many words, and so does each of its areas.
    pub const COUNTER_WORDS: u32 = 32;
    /// Number of areas in an exchange region. While the blocks add to one area and read the previous one, the
    /// third can be cleared.
    pub const AREA_COUNT: u32 = 3;

    /// Returns the size of one area of an exchange region, in 32-bit words.
    #[must_use]
    #[inline(always)]
    pub const fn area_words(buckets: u32) -> u32 {
        Self::COUNTER_WORDS + buckets
    }

    /// Returns the size of one group's exchange region, in 32-bit words.
    #[must_use]
    #[inline(always)]
    pub const fn exchange_words(buckets: u32) -> u32 {
        Self::COUNTER_WORDS + Self::AREA_COUNT * Self::area_words(buckets)
    }

    /// Returns the layout for `groups` groups of `blocks_per_group` blocks. Each buffer holds
    /// `candidate_capacity` candidates, which consist of an ordered key and a 4-byte index.
    #[must_use]
    pub const fn new(
        policy: GridPolicy,
        ordered_key_bytes: u32,
        groups: u32,
        blocks_per_group: u32,
        candidate_capacity: u32,
    ) -> Self {
        if blocks_per_group <= 1 {
            return Self { exchange_bytes: 0, buffer_bytes: 0, groups };
        }
        Self {
            exchange_bytes: 4 * Self::exchange_words(policy.buckets) as u64,
            // A candidate buffer has the same format as one half of a sort's double buffer.
            buffer_bytes: 2 * crate::policy::SortWorkspace::half_bytes(ordered_key_bytes, candidate_capacity),
            groups,
        }
    }

    /// Returns the number of bytes at the start of the workspace that must be zero when the kernel starts.
    #[must_use]
    pub const fn zeroed_bytes(self) -> u64 {
        self.exchange_bytes * self.groups as u64
    }

    /// Returns the total size in bytes.
    #[must_use]
    pub const fn bytes(self) -> u64 {
        (self.exchange_bytes + self.buffer_bytes) * self.groups as u64
    }
}

/// Returns the rank of the sampled key to use as a bound on the `k`-th key, when `sampled` out of `len` keys
/// are sampled. For keys in random order, fewer than `k` keys pass this bound in about one in a million
/// segments.
///
/// The sample is expected to contain `e = k · sampled / len` of the `k` best keys, with a standard deviation
/// of about √e. The rank is `e + 5 · √e + 5` (Floyd and Rivest, "Expected time bounds for selection", 1975).
#[must_use]
#[inline(always)]
pub const fn sample_rank(k: u32, len: u32, sampled: u32) -> u32 {
    // Every thread computes this, so it avoids integer division and an exact square root.
    let expected = k as f32 * sampled as f32 / len as f32;
    (expected + 5.0 * approx_sqrt(expected) + 5.0) as u32
}

/// Returns an upper bound on the number of keys that are at least as good as the sampled key of rank `rank`,
/// when `sampled` out of `len` keys are sampled. For keys in random order, it is exceeded in about one in a
/// million segments.
const fn max_keys_within_rank(rank: u32, len: u32, sampled: u32) -> u64 {
    // `random_margin` covers five standard deviations. `run_margin` is for sorted or equal keys, for which
    // all keys up to the next run of sampled keys pass the bound.
    let (random_margin, run_margin) =
        (5.0 * approx_sqrt(rank as f32) + 8.0, GridPolicy::MAX_SAMPLE_RUN as f32);
    // The kernel's search for the sampled key may stop at a rank that is up to a quarter larger.
    let max_rank = 1.25 * rank as f32 + if random_margin > run_margin { random_margin } else { run_margin };
    (max_rank * (len as f32 / sampled as f32)) as u64
}

/// Approximates the square root of `value` by halving its exponent. The result is up to 6.1 % too large, and
/// never too small.
#[inline(always)]
const fn approx_sqrt(value: f32) -> f32 {
    // The shift also halves the exponent's bias of 127, and the constant (127 << 22) restores it.
    f32::from_bits((value.to_bits() >> 1) + 0x1fc0_0000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn approx_sqrt_errs_only_slightly_upwards() {
        for bits in (0x2000_0000u32..0x5f00_0000).step_by(9_999_991) {
            let value = f32::from_bits(bits);
            let root = approx_sqrt(value);
            assert!(root * root >= value && root * root <= 1.126 * value, "{value}: {root}");
        }
    }

    /// In the four cases, the sample is expected to contain 16, 4, 1 and 0.25 of the best keys. The formula
    /// then gives the ranks 41, 19, 11 and 7.75.
    #[test]
    fn sample_rank_matches_hand_computed_values() {
        for (k, len, sampled, rank) in [
            (1024, 1 << 20, 1 << 14, 41),
            (1024, 1 << 22, 1 << 14, 19),
            (1024, 1 << 24, 1 << 14, 11),
            (1024, 1 << 26, 1 << 14, 7),
        ] {
            assert_eq!(sample_rank(k, len, sampled), rank, "{k} of {len}");
        }
        // Even for the largest inputs, the rank exceeds the expected number of best keys in the sample.
        assert!(sample_rank(i32::MAX as u32, i32::MAX as u32, 1 << 16) > 1 << 16);
    }

    /// The search for rank 100 may stop at rank 125, and the margin adds 50 + 8 ranks. Each rank stands for
    /// 32 keys. The approximate square root can make the 50 up to 6.1 % larger.
    #[test]
    fn max_keys_within_rank_includes_the_margins() {
        let max_keys = max_keys_within_rank(100, 1 << 17, 1 << 12);
        assert!((32 * 183..=32 * 187).contains(&max_keys), "{max_keys}");
        assert_eq!(max_keys_within_rank(0, 100, 100), 32);
    }

    /// A changed layout would still be correct, because the kernels and the host share it. The offsets are
    /// recorded because any extra memory reduces the capacity for candidates.
    #[test]
    fn layouts_match_recorded_offsets() {
        let policy = GridPolicy::DEFAULT;
        for (ordered_key_bytes, list_capacity, expected) in [
            (4, 0, [16, 288, 8480, 9280, 9280, 9280]),
            (8, 0, [16, 544, 8736, 9536, 9936, 9936]),
            (4, 1, [16, 288, 8480, 9280, 9280, 9280 + 8 * (1 + 128)]),
        ] {
            let GridMemory { scratch, histogram, candidates, indices, list_or_sort, bytes } =
                GridMemory::new(policy, ordered_key_bytes, 100, list_capacity);
            assert_eq!(
                [scratch, histogram, candidates, indices, list_or_sort, bytes],
                expected,
                "{ordered_key_bytes} {list_capacity}"
            );
        }
    }

    #[test]
    fn regions_are_aligned_and_disjoint() {
        for policy in [
            GridPolicy::DEFAULT,
            GridPolicy { threads: 32, buckets: 16 },
            GridPolicy { threads: 64, buckets: 256 },
        ] {
            let warps = policy.threads / 32;
            for ordered_key_bytes in [4, 8] {
                for candidates in [1, 7, 4096] {
                    for list_capacity in [0, 1, 100] {
                        let memory = GridMemory::new(policy, ordered_key_bytes, candidates, list_capacity);
                        assert!(
                            memory.histogram
                                >= memory.scratch + (2 * warps * ordered_key_bytes).max(4 * (warps + 3))
                        );
                        assert!(memory.candidates >= memory.histogram + 4 * policy.buckets);
                        assert!(memory.indices >= memory.candidates + 8 * candidates);
                        assert!(
                            memory.list_or_sort
                                >= memory.indices + if ordered_key_bytes > 4 { 4 * candidates } else { 0 }
                        );
                        assert_eq!((memory.scratch % 16, memory.histogram % 16), (0, 0));
                        assert_eq!(
                            (memory.candidates % 16, memory.indices % 4, memory.list_or_sort % 16),
                            (0, 0, 0)
                        );
                        assert!(
                            memory.bytes >= memory.indices
                                && (list_capacity == 0 || memory.bytes > memory.list_or_sort)
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn workspace_is_per_group_and_empty_for_single_blocks() {
        let workspace = |groups, blocks_per_group| {
            GridWorkspace::new(GridPolicy::DEFAULT, 4, groups, blocks_per_group, 16_384)
        };
        assert_eq!(workspace(132, 1).bytes(), 0);
        let one_group = workspace(1, 132);
        assert_eq!(one_group.zeroed_bytes(), 4 * (32 + 3 * (32 + 2048)));
        assert_eq!(one_group.bytes(), one_group.zeroed_bytes() + 2 * 8 * 16_384);
        assert_eq!(workspace(3, 44).bytes(), 3 * one_group.bytes());
        assert_eq!(workspace(3, 44).zeroed_bytes(), 3 * one_group.zeroed_bytes());
        assert_eq!(one_group.exchange_bytes % 16, 0);
    }
}
