//! Describes how a request maps indices before it writes them.

use super::Number;
use super::number::Int;
use std::collections::BTreeMap;

/// An optional offset and an optional page table, which are applied to each index in that order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexMap {
    /// The offset that is added to each index. It must have no bounds, and must not be a
    /// [`Number::Constant`].
    pub offset: Option<Number>,
    /// The page table that translates the index after the offset is added.
    pub pages: Option<Pages>,
}

/// A page table. No row contains a page twice, so the checker can recover an index from its mapped value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pages {
    /// The number of entries per row.
    pub pitch: usize,
    /// The integer type of the entries.
    pub int: Int,
    /// The number of keys per page.
    pub page_size: usize,
    /// The table row of each segment. Without a row map, segment `i` uses row `i`.
    pub row_map: Option<Vec<i16>>,
    /// The entries in row-major order. There may be more than the call needs.
    pub entries: Vec<i128>,
}

impl IndexMap {
    /// The identity map: indices count from the start of their segment.
    pub const NONE: Self = Self { offset: None, pages: None };

    /// Replaces the mapped indices that were `written` for a segment by the original indices. A value whose
    /// page is not in the segment's table row becomes −1.
    pub fn undo(&self, segment: usize, written: &mut [i64]) {
        // A segment without items need not have a row in the page table.
        if written.is_empty() {
            return;
        }
        let offset = self.offset.as_ref().map_or(0, |offset| offset.value(segment) as i64);
        let Some(pages) = &self.pages else {
            written.iter_mut().for_each(|index| *index = index.wrapping_sub(offset));
            return;
        };
        let page_size = pages.page_size as i64;
        let places = pages.places(segment, written.iter().map(|index| index.div_euclid(page_size)));
        for index in written {
            *index = match places[&index.div_euclid(page_size).into()] {
                Some(place) => place as i64 * page_size + index.rem_euclid(page_size) - offset,
                None => -1,
            };
        }
    }
}

impl Pages {
    /// Returns a table of `len` entries that count down to 0.
    #[must_use]
    pub fn descending(len: usize, pitch: usize, page_size: usize) -> Self {
        Self { pitch, int: Int::I32, page_size, row_map: None, entries: (0..len as i128).rev().collect() }
    }

    /// Where each of `pages` stands in a segment's row. The row is read once: it may have a million entries.
    fn places(&self, segment: usize, pages: impl Iterator<Item = i64>) -> BTreeMap<i128, Option<usize>> {
        let row = self.row_map.as_ref().map_or(segment, |rows| rows[segment] as usize);
        let mut places: BTreeMap<_, _> = pages.map(|page| (i128::from(page), None)).collect();
        for (place, page) in self.entries[row * self.pitch..][..self.pitch].iter().enumerate() {
            if let Some(found) = places.get_mut(page) {
                *found = Some(place);
            }
        }
        places
    }
}
