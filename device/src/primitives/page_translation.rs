//! Translates a key's index through a page table. The translated index is the entry of the key's page times
//! the page size, plus the key's offset within the page.
//!
//! A call may instead just add a per-row offset to its indices. The same formula handles that case: the row's
//! offset serves as the entry, it is multiplied by 1, and the key's whole index is added.

use super::scalars::ScalarReader;

/// The page table of one row, or the row's offset.
#[derive(Clone, Copy, Debug)]
pub struct PageTranslation {
    /// The entries of the page table, one for each page of the row. A per-row offset is a single entry.
    pub entries: ScalarReader,
    /// The factor by which an entry is multiplied: the number of keys per page, or 1 for a per-row offset.
    pub page_size: u32,
}

impl PageTranslation {
    /// Returns the low 32 bits of a translated index, given the low 32 bits of the page's entry.
    #[inline(always)]
    pub fn translate_u32(self, entry: u32, offset_in_page: u32) -> u32 {
        entry.wrapping_mul(self.page_size).wrapping_add(offset_in_page)
    }

    /// Returns all 64 bits of a translated index, given the lower and the upper half of the page's entry.
    #[inline(always)]
    pub fn translate_u64(self, entry: [u32; 2], offset_in_page: u32) -> u64 {
        self.entries
            .join_halves(entry)
            .wrapping_mul(self.page_size.into())
            .wrapping_add(offset_in_page.into())
    }
}
