//! Translation of the selected indices by an offset and a page table.

use super::{KernelParams, ScalarForm, ScalarSource, ScalarType, TableRows};

/// A page table, which translates the index of a key in its segment to a position in paged storage.
///
/// Each segment uses one row of the table. Index `i` is translated to
/// `row[i / page_size] * page_size + i % page_size`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PageTable {
    /// Device address of the entries, aligned to their type.
    pub address: u64,
    /// The layout of the table's rows, and which row each segment uses. The pitch is at least 1, and a
    /// negative row index is clamped to 0.
    pub rows: TableRows,
    /// Number of keys per page; 0 if there is no table.
    pub page_size: u32,
    /// Type of the entries.
    pub entry_type: ScalarType,
    /// Padding; always 0.
    pub reserved: [u8; 3],
}

impl PageTable {
    /// The absence of a page table, which leaves indices unchanged.
    pub const NONE: Self = Self {
        address: 0,
        rows: TableRows::SHARED,
        page_size: 0,
        entry_type: ScalarType::U8,
        reserved: [0; 3],
    };

    /// Returns the page that contains `index`, and the offset within that page. A row of the table has
    /// `pages` entries, so the page is clamped to `pages − 1`.
    #[must_use]
    #[inline(always)]
    pub fn page_and_offset(pages: u64, page_size: u32, index: i64) -> (u64, u32) {
        let (index, size) = (index.max(0) as u64, u64::from(page_size.max(1)));
        // Shift if possible, because a 64-bit division takes about a hundred instructions on a GPU.
        let page = if size.is_power_of_two() { index >> size.trailing_zeros() } else { index / size };
        (page.min(pages.saturating_sub(1)), (index - page * size) as u32)
    }

    /// Translates `index` through a table row of `pages` entries. `load_entry` returns the entry for a page.
    ///
    /// No entry outside the row is read: a negative index is treated as 0, and an index past the last page
    /// uses the entry of the last page. The result wraps around if it overflows 64 bits.
    #[must_use]
    #[inline(always)]
    pub fn translate(pages: u64, page_size: u32, index: i64, load_entry: impl FnOnce(u64) -> i64) -> i64 {
        let (page, offset) = Self::page_and_offset(pages, page_size, index);
        load_entry(page).wrapping_mul(page_size.max(1).into()).wrapping_add(offset.into())
    }
}

/// The translation that is applied to a selected index before it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct IndexMap {
    /// The offset that is added to the indices of each segment. It is not clamped.
    pub offset: ScalarSource,
    /// The page table, which is applied after the offset.
    pub pages: PageTable,
}

impl IndexMap {
    /// The map that leaves indices unchanged.
    pub const NONE: Self = Self { offset: ScalarSource::immediate(0), pages: PageTable::NONE };

    /// Returns whether this map leaves indices unchanged.
    #[must_use]
    #[inline(always)]
    pub const fn is_identity(&self) -> bool {
        let has_offset = !matches!(self.offset.form, ScalarForm::Immediate) || self.offset.immediate != 0;
        !has_offset && self.pages.page_size == 0
    }
}

/// Parameters of the kernel `map_indices`, which rewrites the indices that another kernel has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct MapIndicesParams {
    /// The parameters of the whole call. The kernel translates the indices in the call's output in place.
    pub call: KernelParams,
    /// Log2 of the number of threads per segment.
    pub threads_log2: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

#[cfg(test)]
mod tests {
    use super::PageTable;

    #[test]
    fn translate_looks_up_pages_and_clamps_to_the_row() {
        let row = [7i64, 2, 5];
        let translate = |index| PageTable::translate(3, 10, index, |page| row[page as usize]);
        assert_eq!([0, 9, 10, 29].map(translate), [70, 79, 20, 59]);
        // A negative index is treated as 0, and an index past the end uses the entry of the last page.
        assert_eq!([-1, i64::MIN, 30, 47].map(translate), [70, 70, 50, 57]);
        assert_eq!(PageTable::translate(1, 3, 1, |_| i64::MAX), i64::MAX.wrapping_mul(3).wrapping_add(1));
    }
}
