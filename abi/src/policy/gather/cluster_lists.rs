//! The layout of the shared memory in which a cluster's leader receives the candidates of all blocks.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::policy::SampledClusterPolicy;

/// The byte offsets of the candidate lists in shared memory. The leader, which is the cluster's first block,
/// has one *row* of candidates for each block of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterLists {
    /// Offset of the rows' headers; a multiple of 16.
    pub headers: u32,
    /// Offset of the candidates; a multiple of 16.
    pub candidates: u32,
    /// Offset of the candidates' indices, which is used only for 8-byte ordered keys.
    pub indices: u32,
    /// Total size of a block's shared memory, in bytes.
    pub bytes: u32,
}

impl ClusterLists {
    /// Number of 8-byte words in the header of a row.
    pub const HEADER_WORDS: u32 = 2;

    /// Returns the layout for `rows` rows of `row_len` candidates. The lists follow the memory that a block
    /// needs to select up to `selected` items.
    #[must_use]
    #[inline(always)]
    pub const fn for_policy(policy: SampledClusterPolicy, rows: u32, row_len: u32, selected: u32) -> Self {
        let SampledClusterPolicy { threads, word_bytes } = policy;
        let selection = SampledClusterPolicy::selection_memory(threads, word_bytes, selected);
        Self::at_offset(selection.bytes.next_multiple_of(16), word_bytes, rows, row_len)
    }

    /// Returns the layout for `rows` rows of `row_len` candidates, starting at the byte offset `headers`,
    /// which must be a multiple of 16.
    #[inline(always)]
    pub const fn at_offset(headers: u32, word_bytes: u32, rows: u32, row_len: u32) -> Self {
        let candidates = headers + 8 * Self::HEADER_WORDS * MAX_CLUSTER_WIDTH;
        let indices = candidates + 8 * rows * row_len;
        let bytes = indices + if word_bytes > 4 { 4 * rows * row_len } else { 0 };
        Self { headers, candidates, indices, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    #[test]
    fn areas_are_aligned_and_apart() {
        for width in KeyWidth::ALL {
            let filter = SampledClusterPolicy::for_key_width(width);
            for (rows, selected) in [(1, 1), (8, 64), (16, 2048)] {
                let row_len = 2 * selected;
                let ClusterLists { headers, candidates, indices, bytes } =
                    ClusterLists::for_policy(filter, rows, row_len, selected);
                assert!(headers.is_multiple_of(16) && candidates.is_multiple_of(16));
                assert!(headers >= 8192);
                assert!(candidates >= headers + 8 * ClusterLists::HEADER_WORDS * 16);
                assert!(indices >= candidates + 8 * rows * row_len && bytes >= indices);
            }
        }
    }
}
