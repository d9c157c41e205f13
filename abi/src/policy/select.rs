//! Shared memory of the stage that selects and sorts in one histogram pass.

/// Where a block has the parts of that memory; offsets in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SelectMemory {
    /// Where the scratch of scans and reductions starts.
    pub scratch: u32,
    /// Where the histogram starts; a multiple of 16.
    pub histogram: u32,
    /// Where the list of the selected items starts; a multiple of 8.
    pub list: u32,
}

impl SelectMemory {
    /// The most candidates of one bucket that are ranked by counting. The list has room for so many more than
    /// are selected.
    pub const MAX_RANKED_CANDIDATES: u32 = 128;

    /// Bytes of a list of `listed` items. An ordered key of four bytes shares eight with its index; one of
    /// eight has `index_bytes` more.
    #[must_use]
    #[inline(always)]
    pub const fn list_bytes(word_bytes: u32, index_bytes: u32, listed: u32) -> u32 {
        (listed + Self::MAX_RANKED_CANDIDATES) * if word_bytes > 4 { 8 + index_bytes } else { 8 }
    }
}
