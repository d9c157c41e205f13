//! Validation of the sizes of masks and page tables, and of the range of translated indices.

use super::{check_buffer_len, elements_spanned_by_rows};
use crate::args::LIMIT;
use crate::error::{ArgumentName, BufferName, Error};
use crate::table::{Spacing, TableLayout};
use core::ops::RangeInclusive;

/// Checks that each row of a mask or page table has at least `min_width` elements, and that its buffer is
/// long enough for `segments` segments, unless the layout is `Mapped`. Returns the number of elements per
/// row. `buffer` and `pitch_name` are only used in errors.
fn checked_table_width(
    buffer: BufferName,
    pitch_name: ArgumentName,
    (buffer_len, layout): (usize, TableLayout),
    segments: u64,
    min_width: u64,
) -> Result<u64, Error> {
    let required = match layout {
        // All segments use the same row, and a call without segments needs none.
        TableLayout::Shared => u128::from(segments.min(1) * min_width),
        TableLayout::Pitched(Spacing { width, .. }) | TableLayout::Mapped(Spacing { width, .. })
            if segments > 0 && (width as u64) < min_width =>
        {
            return Err(Error::PitchTooSmall {
                argument: pitch_name,
                required: min_width,
                given: width as u64,
            });
        }
        TableLayout::Pitched(Spacing { width, pitch }) => {
            elements_spanned_by_rows(segments, pitch as u64, width as u64, 1)
        }
        // Which rows are needed depends on the row map, whose entries are checked separately.
        TableLayout::Mapped(_) => 0,
    };
    check_buffer_len(buffer, required, buffer_len)?;
    Ok(layout.width(buffer_len) as u64)
}

/// Checks the page size, and that the rows of a page table cover `length` keys. Returns the number of entries
/// per row. `table` is the length of the buffer and its layout.
pub(crate) fn checked_page_table_width(
    table: (usize, TableLayout),
    page_size: usize,
    segments: u64,
    length: u64,
) -> Result<u64, Error> {
    IndexRange { argument: ArgumentName::PageSize, range: 1..=LIMIT.into() }
        .check_contains(None, page_size as i128)?;
    // A row needs at least one entry, because the engine uses the last entry for any index beyond the row.
    let min_width = length.div_ceil(page_size as u64).max(1);
    checked_table_width(BufferName::PageTable, ArgumentName::PageTablePitch, table, segments, min_width)
}

/// Checks that the rows of a mask cover `length` keys, and returns the number of words per row. `mask` is the
/// length of the buffer and its layout.
pub(crate) fn checked_mask_width(
    mask: (usize, TableLayout),
    segments: u64,
    length: u64,
) -> Result<u64, Error> {
    checked_table_width(BufferName::Mask, ArgumentName::MaskPitch, mask, segments, length.div_ceil(32))
}

/// The valid range of an index: either the values that the output type can hold, or the indices that a page
/// table can translate.
#[derive(Clone, Debug)]
pub(crate) struct IndexRange {
    /// The name of the index in error messages.
    argument: ArgumentName,
    pub(crate) range: RangeInclusive<i128>,
}

impl IndexRange {
    pub(crate) const U32: Self = Self::for_output(0, u32::MAX as i128);
    pub(crate) const I32: Self = Self::for_output(i32::MIN as i128, i32::MAX as i128);
    /// The range ends at `i64::MAX`, because the engines write a `u64` index as an `i64`.
    pub(crate) const U64: Self = Self::for_output(0, i64::MAX as i128);
    pub(crate) const I64: Self = Self::for_output(i64::MIN as i128, i64::MAX as i128);

    const fn for_output(lo: i128, hi: i128) -> Self {
        Self { argument: ArgumentName::OutputIndex, range: lo..=hi }
    }

    /// Returns the indices that a page table row of `pages` entries can translate. The range is capped at
    /// `i64::MAX`, because the engines compute the sum of an index and its offset as an `i64`.
    pub(crate) fn for_page_table(pages: u64, page_size: usize) -> Self {
        let last = (i128::from(pages) * page_size as i128 - 1).min(i64::MAX.into());
        Self { argument: ArgumentName::PagedIndex, range: 0..=last }
    }

    /// Checks that `value` is in the range. `segment` is only used in the error.
    pub(crate) fn check_contains(&self, segment: Option<usize>, value: i128) -> Result<(), Error> {
        let (argument, lo, hi) = (self.argument, *self.range.start(), *self.range.end());
        if self.range.contains(&value) {
            Ok(())
        } else {
            Err(Error::OutOfBounds { argument, segment, lo, hi, value })
        }
    }

    /// Checks that the `count` indices from `first` on are all in the range. The error reports the first
    /// index that is not.
    pub(crate) fn check_contains_range(&self, segment: usize, first: i128, count: u64) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        self.check_contains(Some(segment), first)?;
        // Clamp the last index, so that an error names the first index beyond the range.
        self.check_contains(Some(segment), (first + i128::from(count - 1)).min(self.range.end() + 1))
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
    fn a_shared_row_must_cover_the_longest_segment() {
        let mask_width = |words, length| checked_mask_width((words, Shared), 3, length);
        assert_eq!((mask_width(7, 224), mask_width(0, 0)), (Ok(7), Ok(0)));
        assert_eq!(mask_width(7, 225), too_short(BufferName::Mask, 8, 7));
    }

    #[test]
    fn the_last_row_needs_no_trailing_gap() {
        let spacing = Spacing { width: 2, pitch: 5 };
        assert_eq!(checked_mask_width((12, Pitched(spacing)), 3, 64), Ok(2));
        assert_eq!(checked_mask_width((11, Pitched(spacing)), 3, 64), too_short(BufferName::Mask, 12, 11));
        assert_eq!(
            [1, 2, 11, 12].map(|words| TableLayout::Mapped(spacing).row_count(words, 9)),
            [0, 1, 2, 3]
        );
    }

    #[test]
    fn a_pitched_row_must_cover_the_longest_segment() {
        let pitch_too_small =
            |argument, required, given| Err(Error::PitchTooSmall { argument, required, given });
        let mask_width = |words, length| checked_mask_width((words, Pitched(Spacing::dense(2))), 3, length);
        assert_eq!([mask_width(6, 64), mask_width(7, 64), mask_width(600, 1)], [Ok(2), Ok(2), Ok(2)]);
        assert_eq!(mask_width(5, 1), too_short(BufferName::Mask, 6, 5));
        assert_eq!(mask_width(600, 65), pitch_too_small(ArgumentName::MaskPitch, 3, 2));
        let page_table_width = |pitch, segments, length| {
            checked_page_table_width((100, Pitched(Spacing::dense(pitch))), 10, segments, length)
        };
        assert_eq!([page_table_width(4, 3, 40), page_table_width(0, 0, 40)], [Ok(4), Ok(0)]);
        assert_eq!(page_table_width(4, 3, 41), pitch_too_small(ArgumentName::PageTablePitch, 5, 4));
        assert_eq!(page_table_width(0, 3, 0), pitch_too_small(ArgumentName::PageTablePitch, 1, 0));
        for page_size in [0, 1 << 31] {
            let result = checked_page_table_width((12, Pitched(Spacing::dense(4))), page_size, 3, 1);
            assert_matches!(result, Err(Error::OutOfBounds { lo: 1, .. }));
        }
    }
}
