//! Tables with a row for each segment: masks and page tables.

mod mask;
mod pages;

use crate::args::IntView;
use crate::memory::HostMemory;
pub(crate) use mask::{DeclaredLengths, MaskLengthMismatch, MaskLengthRange};
pub use mask::{Mask, MaskWord};
pub use pages::PageTable;

/// How the buffer of a table is cut into rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableLayout {
    /// The buffer is one row, which all segments share.
    Shared,
    /// Each segment has a row. More may follow.
    Pitched(Spacing),
    /// As many rows as fit. The table has a row map.
    Mapped(Spacing),
}

/// Rows of `width` elements, each of which begins `pitch` elements behind the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spacing {
    pub(crate) width: usize,
    pub(crate) pitch: usize,
}

impl Spacing {
    /// Rows that follow each other without a gap.
    pub(crate) const fn dense(width: usize) -> Self {
        Self { width, pitch: width }
    }
}

impl TableLayout {
    /// The elements of a row, in a buffer of `elements`.
    pub(crate) const fn width(self, elements: usize) -> usize {
        match self {
            Self::Shared => elements,
            Self::Pitched(rows) | Self::Mapped(rows) => rows.width,
        }
    }

    /// The elements from one row to the next.
    pub(crate) const fn pitch(self) -> usize {
        match self {
            Self::Shared => 0,
            Self::Pitched(rows) | Self::Mapped(rows) => rows.pitch,
        }
    }

    /// The number of rows that a row map may name.
    pub(crate) fn row_count(self, elements: usize, segments: usize) -> usize {
        match self {
            Self::Shared => 1,
            Self::Mapped(Spacing { width, pitch }) => {
                let behind_first = elements.checked_sub(width).and_then(|rest| rest.checked_div(pitch));
                behind_first.map_or(0, |rows| rows + 1)
            }
            Self::Pitched(_) => segments,
        }
    }

    /// The rows of a table that gets a row map.
    const fn with_row_map(self) -> Self {
        if let Self::Pitched(rows) = self { Self::Mapped(rows) } else { self }
    }
}

/// The number of a segment's row, which may be outside the table.
#[inline]
pub(crate) fn table_row_index(row_map: &Option<IntView<'_, HostMemory>>, segment: usize) -> i128 {
    row_map.and_then(|map| map.get(segment)).unwrap_or(segment as i128)
}
