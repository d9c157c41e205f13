//! Checks of masks, page tables, and the indices that offsets and page tables lead to.

use super::{check_buffer_len, elements_spanned_by_rows};
use crate::args::LIMIT;
use crate::error::{ArgumentName, BufferName, Error};
use crate::table::{Spacing, TableLayout};
use core::ops::RangeInclusive;

/// The elements of a row of a table, which must be `needed` at least. `names` are those of its buffer and its
/// pitch.
fn checked_table_width(
    buffer: BufferName,
    argument: ArgumentName,
    (elements, rows): (usize, TableLayout),
    segments: u64,
    needed: u64,
) -> Result<u64, Error> {
    let required = match rows {
        TableLayout::Shared => u128::from(segments.min(1) * needed),
        TableLayout::Pitched(Spacing { width, .. }) | TableLayout::Mapped(Spacing { width, .. })
            if segments > 0 && (width as u64) < needed =>
        {
            return Err(Error::PitchTooSmall { argument, required: needed, given: width as u64 });
        }
        TableLayout::Pitched(Spacing { width, pitch }) => {
            elements_spanned_by_rows(segments, pitch as u64, width as u64, 1)
        }
        // The row map says which rows are needed.
        TableLayout::Mapped(_) => 0,
    };
    check_buffer_len(buffer, required, elements)?;
    Ok(rows.width(elements) as u64)
}

/// The entries of a row of a page table. The longest segment has `length` keys as far as the host knows.
pub(crate) fn checked_page_table_width(
    table: (usize, TableLayout),
    page_size: usize,
    segments: u64,
    length: u64,
) -> Result<u64, Error> {
    IndexRange { argument: ArgumentName::PageSize, range: 1..=LIMIT.into() }
        .check_contains(None, page_size as i128)?;
    // One entry at least: an engine reads the last one for an index beyond.
    let needed = length.div_ceil(page_size as u64).max(1);
    checked_table_width(BufferName::PageTable, ArgumentName::PageTablePitch, table, segments, needed)
}

/// The words of a row of a mask. The longest segment has `length` keys as far as the host knows.
pub(crate) fn checked_mask_width(
    mask: (usize, TableLayout),
    segments: u64,
    length: u64,
) -> Result<u64, Error> {
    checked_table_width(BufferName::Mask, ArgumentName::MaskPitch, mask, segments, length.div_ceil(32))
}

/// The values that an index may have on its way to the output.
#[derive(Clone, Debug)]
pub(crate) struct IndexRange {
    argument: ArgumentName,
    pub(crate) range: RangeInclusive<i128>,
}

impl IndexRange {
    pub(crate) const U32: Self = Self::for_output(0, u32::MAX as i128);
    pub(crate) const I32: Self = Self::for_output(i32::MIN as i128, i32::MAX as i128);
    pub(crate) const U64: Self = Self::for_output(0, i64::MAX as i128);
    pub(crate) const I64: Self = Self::for_output(i64::MIN as i128, i64::MAX as i128);

    const fn for_output(lo: i128, hi: i128) -> Self {
        Self { argument: ArgumentName::OutputIndex, range: lo..=hi }
    }

    /// What a row of a page table translates. Engines hold the sum of index and offset as an `i64`.
    pub(crate) fn for_page_table(pages: u64, page_size: usize) -> Self {
        let last = (i128::from(pages) * page_size as i128 - 1).min(i64::MAX.into());
        Self { argument: ArgumentName::PagedIndex, range: 0..=last }
    }

    pub(crate) fn check_contains(&self, segment: Option<usize>, value: i128) -> Result<(), Error> {
        let (argument, lo, hi) = (self.argument, *self.range.start(), *self.range.end());
        if self.range.contains(&value) {
            Ok(())
        } else {
            Err(Error::OutOfBounds { argument, segment, lo, hi, value })
        }
    }

    /// The same for the indices of a segment of so many `keys`, which count from the `first`. It names the
    /// least that is outside.
    pub(crate) fn check_contains_range(&self, segment: usize, first: i128, keys: u64) -> Result<(), Error> {
        if keys == 0 {
            return Ok(());
        }
        self.check_contains(Some(segment), first)?;
        self.check_contains(Some(segment), (first + i128::from(keys - 1)).min(self.range.end() + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TableLayout::{Pitched, Shared};
    use std::assert_matches;

    fn too_short(buffer: BufferName, required: u128, given: u128) -> Result<u64, Error> {
        Err(Error::BufferTooShort { buffer, required, given })
    }

    #[test]
    fn a_shared_row_covers_the_longest_segment() {
        let mask = |words, length| checked_mask_width((words, Shared), 3, length);
        assert_eq!((mask(7, 224), mask(0, 0)), (Ok(7), Ok(0)));
        assert_eq!(mask(7, 225), too_short(BufferName::Mask, 8, 7));
    }

    #[test]
    fn the_last_row_needs_no_gap_behind_it() {
        let rows = Spacing { width: 2, pitch: 5 };
        assert_eq!(checked_mask_width((12, Pitched(rows)), 3, 64), Ok(2));
        assert_eq!(checked_mask_width((11, Pitched(rows)), 3, 64), too_short(BufferName::Mask, 12, 11));
        assert_eq!([1, 2, 11, 12].map(|words| TableLayout::Mapped(rows).row_count(words, 9)), [0, 1, 2, 3]);
    }

    #[test]
    fn a_stated_pitch_covers_the_longest_segment() {
        let narrow = |argument, required, given| Err(Error::PitchTooSmall { argument, required, given });
        let mask = |words, length| checked_mask_width((words, Pitched(Spacing::dense(2))), 3, length);
        assert_eq!([mask(6, 64), mask(7, 64), mask(600, 1)], [Ok(2), Ok(2), Ok(2)]);
        assert_eq!(mask(5, 1), too_short(BufferName::Mask, 6, 5));
        assert_eq!(mask(600, 65), narrow(ArgumentName::MaskPitch, 3, 2));
        let pages = |pitch, segments, length| {
            checked_page_table_width((100, Pitched(Spacing::dense(pitch))), 10, segments, length)
        };
        assert_eq!([pages(4, 3, 40), pages(0, 0, 40)], [Ok(4), Ok(0)]);
        assert_eq!(pages(4, 3, 41), narrow(ArgumentName::PageTablePitch, 5, 4));
        assert_eq!(pages(0, 3, 0), narrow(ArgumentName::PageTablePitch, 1, 0));
        for page_size in [0, 1 << 31] {
            let refused = checked_page_table_width((12, Pitched(Spacing::dense(4))), page_size, 3, 1);
            assert_matches!(refused, Err(Error::OutOfBounds { lo: 1, .. }));
        }
    }
}
