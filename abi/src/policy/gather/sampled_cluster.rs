//! `sampled_cluster`, which reads the keys once, and keeps those within a bound from a sample.

use crate::key_order::KeyWidth;
use crate::policy::tunables::SAMPLED_CLUSTER_THREADS;
use crate::policy::{GridMemory, GridPolicy, word_bytes};

/// What the kernel is compiled with for a key width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SampledClusterPolicy {
    /// Threads of a block: a power of two, 32 to 1,024.
    pub threads: u32,
    /// Bytes of an ordered key: 4 or 8.
    pub word_bytes: u32,
}

impl SampledClusterPolicy {
    /// Threads of a block.
    pub const THREADS: u32 = SAMPLED_CLUSTER_THREADS;

    /// Buckets of the histograms with which a block samples and selects.
    pub const BUCKETS: u32 = 2048;

    /// The most items of a segment that a block sorts.
    pub const MAX_SORTED_ITEMS: u32 = Self::SAMPLE_POLICY.sort_policy().capacity();

    /// The policy of a block's sample.
    const SAMPLE_POLICY: GridPolicy = GridPolicy { threads: Self::THREADS, buckets: Self::BUCKETS };

    /// That of the kernel for keys of this width.
    #[must_use]
    pub const fn for_key_width(width: KeyWidth) -> Self {
        Self { threads: Self::THREADS, word_bytes: word_bytes(width) }
    }

    /// The shared memory with which a block of `threads` threads selects up to `selected` items from the
    /// candidates of all, at its front.
    #[must_use]
    #[inline(always)]
    pub const fn selection_memory(threads: u32, word_bytes: u32, selected: u32) -> GridMemory {
        GridMemory::new(GridPolicy { threads, buckets: Self::BUCKETS }, word_bytes, 0, selected)
    }

    /// Room for the candidates of each of `blocks` blocks, for the `k` best of `len` keys of `width`: as many
    /// as the sample leaves, except in about one of a million segments.
    #[must_use]
    pub const fn candidates_per_block(width: KeyWidth, k: u32, len: u32, blocks: u32) -> u32 {
        let per_vector = 16 / width.bytes();
        let all = Self::SAMPLE_POLICY.candidate_capacity(width.bytes(), k, len);
        // Blocks take turns, each with the vectors of a warp.
        all.div_ceil(blocks) + all.div_ceil(blocks) / 8 + 2 * 32 * per_vector
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample of 8,192 of 131,072 keys has 128 of the 2,048 best, and its key of rank 193 bounds them; of
    /// 2^20 it has 8 of 1,024.
    #[test]
    fn rows_hold_what_the_sample_leaves() {
        let all = |k, len| SampledClusterPolicy::candidates_per_block(KeyWidth::W32, k, len, 1);
        assert!((32 * 136..32 * 240).contains(&(all(2048, 1 << 17) - 256)), "{}", all(2048, 1 << 17));
        assert!((8192..10_500).contains(&(all(1024, 1 << 20) - 256)), "{}", all(1024, 1 << 20));
        assert_eq!(all(1, 100), 4096 + 512 + 256);
        assert!(
            SampledClusterPolicy::candidates_per_block(KeyWidth::W32, 2048, 1 << 17, 8)
                < all(2048, 1 << 17) / 6
        );
    }
}
