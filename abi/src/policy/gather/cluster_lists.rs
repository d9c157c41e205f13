//! The layout of the shared memory in which a cluster's leader receives the candidates of all blocks.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::policy::SampledClusterPolicy;

/// The byte offsets of the candidate lists in shared memory. The leader, which is the cluster's first block,
/// has one list for each block of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterLists {
    /// Offset of the lists' headers; a multiple of 16. A header holds its list's length and bound.
    pub headers: u32,
    /// Offset of the candidates, which take 8 bytes each; a multiple of 16.
    pub candidates: u32,
    /// Offset of the indices of candidates with 8-byte ordered keys. A 4-byte key is packed with its index.
    pub indices: u32,
    /// Total size of a block's shared memory, in bytes.
    pub bytes: u32,
}

impl ClusterLists {
    /// Number of 8-byte words in the header of a list.
    pub const HEADER_WORDS: u32 = 2;

    /// Returns the layout for `list_count` lists of up to `list_capacity` candidates each. The lists follow
    /// the memory that a block needs to select up to `selected` items.
    #[must_use]
    #[inline(always)]
    pub const fn for_policy(
        policy: SampledClusterPolicy,
        list_count: u32,
        list_capacity: u32,
        selected: u32,
    ) -> Self {
        let SampledClusterPolicy { threads, ordered_key_bytes } = policy;
        let selection = SampledClusterPolicy::selection_memory(threads, ordered_key_bytes, selected);
        Self::at_offset(selection.bytes.next_multiple_of(16), ordered_key_bytes, list_count, list_capacity)
    }

    /// Returns the layout for `list_count` lists of up to `list_capacity` candidates each, starting at the
    /// byte offset `headers`, which must be a multiple of 16.
    #[inline(always)]
    pub const fn at_offset(
        headers: u32,
        ordered_key_bytes: u32,
        list_count: u32,
        list_capacity: u32,
    ) -> Self {
        let candidates = headers + 8 * Self::HEADER_WORDS * MAX_CLUSTER_WIDTH;
        let indices = candidates + 8 * list_count * list_capacity;
        let bytes = indices + if ordered_key_bytes > 4 { 4 * list_count * list_capacity } else { 0 };
        Self { headers, candidates, indices, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    #[test]
    fn regions_are_aligned_and_disjoint() {
        for key_width in KeyWidth::ALL {
            let policy = SampledClusterPolicy::for_key_width(key_width);
            for (list_count, selected) in [(1, 1), (8, 64), (16, 2048)] {
                let list_capacity = 2 * selected;
                let ClusterLists { headers, candidates, indices, bytes } =
                    ClusterLists::for_policy(policy, list_count, list_capacity, selected);
                assert!(headers.is_multiple_of(16) && candidates.is_multiple_of(16));
                assert!(headers >= 8192);
                assert!(candidates >= headers + 8 * ClusterLists::HEADER_WORDS * 16);
                assert!(indices >= candidates + 8 * list_count * list_capacity && bytes >= indices);
            }
        }
    }
}
