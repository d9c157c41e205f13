//! What indices are mapped to before they are written.

use super::Number;
use super::number::Int;
use std::collections::BTreeMap;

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
    /// Entries of a row.
    pub pitch: usize,
    /// Their type.
    pub int: Int,
    /// Keys of a page.
    pub page_size: usize,
    /// The row of each segment, if that is not its number.
    pub row_map: Option<Vec<i16>>,
    /// The rows, and maybe more.
    pub entries: Vec<i128>,
}

impl IndexMap {
    /// Indices count from the start of their segment.
    pub const NONE: Self = Self { offset: None, pages: None };

    /// Replaces what was written for a segment by the indices that are mapped to it, or by −1 if none is.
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
    /// A table of `len` entries that count down to 0.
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
