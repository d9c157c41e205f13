//! The shared memory layout of the *select stage*, in which one block selects from its candidates and sorts
//! the result with a single histogram pass.

/// The byte offsets of the shared memory regions with which a block selects and sorts in one histogram pass.
/// Such a pass can also sort items that are already selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SelectMemory {
    /// Offset of the scratch memory for scans and reductions.
    pub scratch: u32,
    /// Offset of the histogram; a multiple of 16.
    pub histogram: u32,
    /// Offset of the list of selected items; a multiple of 8.
    pub list: u32,
}

impl SelectMemory {
    /// Maximum number of candidates in one bucket that are ranked by comparing them with each other. The list
    /// has space for this many items in addition to the selected ones.
    pub const MAX_RANKED_CANDIDATES: u32 = 128;

    /// Returns the size in bytes of a list for `selected` items, whose ordered keys have `ordered_key_bytes`
    /// bytes. A 4-byte key is packed with its index into 8 bytes. An 8-byte key needs `index_bytes` more for
    /// its index.
    #[must_use]
    #[inline(always)]
    pub const fn list_bytes(ordered_key_bytes: u32, index_bytes: u32, selected: u32) -> u32 {
        (selected + Self::MAX_RANKED_CANDIDATES) * if ordered_key_bytes > 4 { 8 + index_bytes } else { 8 }
    }
}
