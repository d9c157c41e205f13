//! What indices are mapped to before they are written.

use super::Number;
use super::number::Int;

/// Nothing, an offset, a page table, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexMap {
    /// What is added: without bounds, and not a constant.
    pub offset: Option<Number>,
    /// What translates the sums.
    pub pages: Option<Pages>,
}

/// A page table whose rows hold no page twice, so that an index can be told from what it was mapped to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pages {
    /// A row for each segment, and maybe more.
    pub entries: Vec<i128>,
    /// Entries of a row.
    pub pitch: usize,
    /// Their type.
    pub int: Int,
    /// Keys of a page.
    pub page_size: usize,
}

impl IndexMap {
    /// Indices count from the start of their segment.
    pub const NONE: Self = Self { offset: None, pages: None };

    /// Whether indices stay as they are.
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.offset.is_none() && self.pages.is_none()
    }

    /// The numbers of offset and page table that lie in memory, with their types.
    #[must_use]
    pub fn stored(&self) -> [(Int, Vec<i128>); 2] {
        let none = || (Int::U8, Vec::new());
        let pages = self.pages.as_ref().map(|pages| (pages.int, pages.entries.clone()));
        [self.offset.as_ref().map_or_else(none, Number::stored), pages.unwrap_or_else(none)]
    }

    /// The index that segment `segment` maps to `mapped`. −1 if there is none.
    #[must_use]
    pub fn undone(&self, segment: usize, mapped: i64) -> i64 {
        let sum = match &self.pages {
            None => mapped,
            Some(Pages { entries, pitch, page_size, .. }) => {
                let (row, size) = (&entries[segment * pitch..][..*pitch], *page_size as i64);
                let Some(page) = row.iter().position(|page| *page == (mapped / size).into()) else {
                    return -1;
                };
                page as i64 * size + mapped % size
            }
        };
        sum.wrapping_sub(self.offset.as_ref().map_or(0, |offset| offset.value(segment) as i64))
    }
}
