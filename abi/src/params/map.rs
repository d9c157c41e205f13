use super::{KernelParams, ScalarForm, ScalarSource, ScalarType, TableRows};

/// A page table: where each page of a segment lies.
///
/// The table has a row of entries for each segment. Key `i` of a segment is key `i % page_size` of page `i /
/// page_size`, and page `p` holds the keys from `row[p] * page_size` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PageTable {
    /// Device address of the entries, aligned to them.
    pub address: u64,
    /// Its rows, whose pitch is at least 1. A negative row counts as 0.
    pub rows: TableRows,
    /// Keys of a page; 0 if there is no table.
    pub page_size: u32,
    /// Type of the entries.
    pub entry_type: ScalarType,
    /// Zero.
    pub reserved: [u8; 3],
}

impl PageTable {
    /// No table: indices stay as they are.
    pub const NONE: Self = Self {
        address: 0,
        rows: TableRows::SHARED,
        page_size: 0,
        entry_type: ScalarType::U8,
        reserved: [0; 3],
    };

    /// The page of the key with index `index`, in a row of `pages` entries, and its place in the page. No
    /// entry outside the row is named.
    #[must_use]
    #[inline(always)]
    pub fn page_and_offset(pages: u64, page_size: u32, index: i64) -> (u64, u32) {
        let (index, size) = (index.max(0) as u64, u64::from(page_size.max(1)));
        // A division of 64 bits costs a GPU about a hundred instructions.
        let page = if size.is_power_of_two() { index >> size.trailing_zeros() } else { index / size };
        (page.min(pages.saturating_sub(1)), (index - page * size) as u32)
    }

    /// Where the key with index `index` lies, if `entry` gives the entries of its segment's row.
    ///
    /// An index below 0 counts as 0, and one beyond the last page as a key of that page: no entry outside the
    /// row is read. The result wraps around where 64 bits do not hold it.
    #[must_use]
    #[inline(always)]
    pub fn translate(pages: u64, page_size: u32, index: i64, entry: impl FnOnce(u64) -> i64) -> i64 {
        let (page, within) = Self::page_and_offset(pages, page_size, index);
        entry(page).wrapping_mul(page_size.max(1).into()).wrapping_add(within.into())
    }
}

/// What an index becomes before it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct IndexMap {
    /// What is added to the indices of each segment, without bounds.
    pub offset: ScalarSource,
    /// The page table that translates the sums.
    pub pages: PageTable,
}

impl IndexMap {
    /// Indices stay as they are.
    pub const NONE: Self = Self { offset: ScalarSource::immediate(0), pages: PageTable::NONE };

    /// Whether indices stay as they are.
    #[must_use]
    #[inline(always)]
    pub const fn is_identity(&self) -> bool {
        let adds = !matches!(self.offset.form, ScalarForm::Immediate) || self.offset.immediate != 0;
        !adds && self.pages.page_size == 0
    }
}

/// Parameters of the kernel `map_indices`, which rewrites the indices that another kernel has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct MapIndicesParams {
    /// The call, whose output holds indices.
    pub call: KernelParams,
    /// The threads that share a segment: two to this power.
    pub threads_log2: u32,
    /// Zero.
    pub reserved: u32,
}

#[cfg(test)]
mod tests {
    use super::PageTable;

    #[test]
    fn indices_lead_to_pages() {
        let row = [7i64, 2, 5];
        let translate = |index| PageTable::translate(3, 10, index, |page| row[page as usize]);
        assert_eq!([0, 9, 10, 29].map(translate), [70, 79, 20, 59]);
        // Outside the row: the first key, and a key of the last page.
        assert_eq!([-1, i64::MIN, 30, 47].map(translate), [70, 70, 50, 57]);
        assert_eq!(PageTable::translate(1, 3, 1, |_| i64::MAX), i64::MAX.wrapping_mul(3).wrapping_add(1));
    }
}
