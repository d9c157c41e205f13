//! The shared memory in which the blocks of a cluster bring their candidates together.

use crate::arch::MAX_CLUSTER_WIDTH;
use crate::policy::SampledClusterPolicy;

/// Shared memory of a block; offsets in bytes. The first block has the candidates of all blocks, a *row* for
/// each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterLists {
    /// Where the headers of the rows start; a multiple of 16.
    pub headers: u32,
    /// Where the candidates start; a multiple of 16.
    pub candidates: u32,
    /// Where their indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// All of it.
    pub bytes: u32,
}

impl ClusterLists {
    /// Words of eight bytes in the header of a row.
    pub const HEADER_WORDS: u32 = 2;

    /// `rows` rows of `row_len` candidates, up to `selected` of which are selected.
    #[must_use]
    #[inline(always)]
    pub const fn for_policy(filter: SampledClusterPolicy, rows: u32, row_len: u32, selected: u32) -> Self {
        let SampledClusterPolicy { threads, word_bytes } = filter;
        let selection = SampledClusterPolicy::selection_memory(threads, word_bytes, selected);
        Self::at_offset(selection.bytes.next_multiple_of(16), word_bytes, rows, row_len)
    }

    /// `rows` rows of `row_len` candidates from byte `headers` on, a multiple of 16.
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
