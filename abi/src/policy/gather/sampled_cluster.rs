//! The policy of the kernel `sampled_cluster`, which is the gather algorithm with clusters. It estimates a
//! bound from a sample of the keys, then reads all keys once and keeps those that pass the bound.

use crate::key_order::KeyWidth;
use crate::policy::tunables::SAMPLED_CLUSTER_THREADS;
use crate::policy::{GridMemory, GridPolicy, word_bytes};

/// The values that the kernel `sampled_cluster` is compiled with for one key width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SampledClusterPolicy {
    /// Threads per block: a power of two from 32 to 1,024.
    pub threads: u32,
    /// Size of an ordered key in bytes: 4 or 8.
    pub ordered_key_bytes: u32,
}

impl SampledClusterPolicy {
    /// Threads per block, which is the same for all key widths.
    pub const THREADS: u32 = SAMPLED_CLUSTER_THREADS;

    /// Number of buckets in the histograms that a block uses to find its bound and to select.
    pub const BUCKETS: u32 = 2048;

    /// Maximum number of items per segment that a block can sort.
    pub const MAX_SORTED_ITEMS: u32 = Self::EQUIVALENT_GRID_POLICY.sort_policy().capacity();

    /// The policy of a grid kernel whose blocks sample and sort in the same way as this kernel's blocks.
    const EQUIVALENT_GRID_POLICY: GridPolicy = GridPolicy { threads: Self::THREADS, buckets: Self::BUCKETS };

    /// Returns the policy of the kernel for keys of the given width.
    #[must_use]
    pub const fn for_key_width(width: KeyWidth) -> Self {
        Self { threads: Self::THREADS, ordered_key_bytes: word_bytes(width) }
    }

    /// Returns the layout of the memory with which a block of `threads` threads selects up to `selected`
    /// items from the candidates of all blocks. This memory is at the start of shared memory.
    #[must_use]
    #[inline(always)]
    pub const fn selection_memory(threads: u32, ordered_key_bytes: u32, selected: u32) -> GridMemory {
        // The capacity for candidates is 0, because they are stored in the `ClusterLists` instead.
        GridMemory::new(GridPolicy { threads, buckets: Self::BUCKETS }, ordered_key_bytes, 0, selected)
    }

    /// Returns the candidate capacity that each of `blocks` blocks needs to select the `k` best of `len`
    /// keys. For keys in random order, the candidates exceed this capacity in about one in a million
    /// segments.
    #[must_use]
    pub const fn candidates_per_block(width: KeyWidth, k: u32, len: u32, blocks: u32) -> u32 {
        let keys_per_vector = 16 / width.bytes();
        let total = Self::EQUIVALENT_GRID_POLICY.candidate_capacity(width.bytes(), k, len);
        // The blocks take turns reading *runs* of 32 vectors, one per lane, so their portions of the
        // candidates are only roughly equal. The margin is an eighth of a portion, plus two runs.
        total.div_ceil(blocks) + total.div_ceil(blocks) / 8 + 2 * 32 * keys_per_vector
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample of 8,192 out of 131,072 keys is expected to contain 128 of the 2,048 best keys, and its key
    /// of rank 193 is the bound. A sample of the same size out of 2^20 keys is expected to contain 8 of the
    /// 1,024 best keys.
    #[test]
    fn candidate_capacity_covers_the_keys_that_pass_the_bound() {
        let single_block_capacity =
            |k, len| SampledClusterPolicy::candidates_per_block(KeyWidth::W32, k, len, 1);
        // The 256 is the fixed margin of two runs.
        assert!(
            (32 * 136..32 * 240).contains(&(single_block_capacity(2048, 1 << 17) - 256)),
            "{}",
            single_block_capacity(2048, 1 << 17)
        );
        assert!(
            (8192..10_500).contains(&(single_block_capacity(1024, 1 << 20) - 256)),
            "{}",
            single_block_capacity(1024, 1 << 20)
        );
        assert_eq!(single_block_capacity(1, 100), 4096 + 512 + 256);
        assert!(
            SampledClusterPolicy::candidates_per_block(KeyWidth::W32, 2048, 1 << 17, 8)
                < single_block_capacity(2048, 1 << 17) / 6
        );
    }
}
