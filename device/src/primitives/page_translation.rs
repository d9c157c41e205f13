//! What is written for an index: its page's entry times the size of a page, plus its place in the page.
//!
//! A row with an offset counts as one page, whose entry is the offset and whose size is 1.

use super::scalars::ScalarReader;

/// That of one row. Any thread.
#[derive(Clone, Copy, Debug)]
pub struct PageTranslation {
    /// One for each page of the row.
    pub entries: ScalarReader,
    /// What an entry is multiplied by.
    pub page_size: u32,
}

impl PageTranslation {
    /// The lower 32 bits, for which the lower half of the `entry` suffices.
    #[inline(always)]
    pub fn translate_u32(self, entry: u32, in_page: u32) -> u32 {
        entry.wrapping_mul(self.page_size).wrapping_add(in_page)
    }

    /// All 64 bits, from both halves of the `entry`.
    #[inline(always)]
    pub fn translate_u64(self, entry: [u32; 2], in_page: u32) -> u64 {
        self.entries.join_halves(entry).wrapping_mul(self.page_size.into()).wrapping_add(in_page.into())
    }
}
