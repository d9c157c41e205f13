//! Masks and page tables. Both are *tables*: buffers of rows, of which each segment uses one.

mod booleans;
mod mask;
mod pages;

use crate::args::IntView;
use crate::memory::HostMemory;
#[cfg_attr(not(feature = "gpu"), allow(unreachable_pub, reason = "only the module `gpu` exports it"))]
pub use booleans::BooleanRows;
pub(crate) use mask::{DeclaredLengths, MaskLengthMismatch, MaskLengthRange};
pub use mask::{Mask, MaskWord};
pub use pages::PageTable;

/// How the buffer of a table is divided into rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableLayout {
    /// The whole buffer is one row, which all segments share. A shared mask keeps this layout if it gets a
    /// row map.
    Shared,
    /// Segment `i` uses row `i`. The buffer may have more rows than there are segments.
    Pitched(Spacing),
    /// A *row map* gives the row of each segment. The table has as many rows as fit in the buffer.
    Mapped(Spacing),
}

/// The geometry of a table's rows: each row has `width` elements, and the rows start `pitch` elements apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Spacing {
    pub(crate) width: usize,
    pub(crate) pitch: usize,
}

impl Spacing {
    /// Returns the spacing of rows that have no gaps between them.
    pub(crate) const fn dense(width: usize) -> Self {
        Self { width, pitch: width }
    }
}

impl TableLayout {
    /// Returns the number of elements per row, for a buffer of `buffer_len` elements.
    pub(crate) const fn width(self, buffer_len: usize) -> usize {
        match self {
            Self::Shared => buffer_len,
            Self::Pitched(spacing) | Self::Mapped(spacing) => spacing.width,
        }
    }

    /// Returns the row stride in elements, which is 0 for a shared row.
    pub(crate) const fn pitch(self) -> usize {
        match self {
            Self::Shared => 0,
            Self::Pitched(spacing) | Self::Mapped(spacing) => spacing.pitch,
        }
    }

    /// Returns the number of rows that segments can refer to, for a buffer of `buffer_len` elements. A mapped
    /// table with a pitch of 0 has none.
    pub(crate) fn row_count(self, buffer_len: usize, segment_count: usize) -> usize {
        match self {
            Self::Shared => 1,
            Self::Mapped(Spacing { width, pitch }) => {
                let last_row =
                    buffer_len.checked_sub(width).and_then(|max_start| max_start.checked_div(pitch));
                last_row.map_or(0, |row| row + 1)
            }
            Self::Pitched(_) => segment_count,
        }
    }

    /// Returns the layout that the table has once a row map is added.
    const fn with_row_map(self) -> Self {
        if let Self::Pitched(spacing) = self { Self::Mapped(spacing) } else { self }
    }
}

/// Returns the index of the table row that `segment` uses: its entry in `row_map`, or `segment` itself if
/// there is no map. The index is not checked, so it may be negative or beyond the last row. For a shared row,
/// any index gives the same offset, because the pitch is 0.
#[inline]
pub(crate) fn table_row_index(row_map: &Option<IntView<'_, HostMemory>>, segment: usize) -> i128 {
    row_map.and_then(|map| map.get(segment)).unwrap_or(segment as i128)
}
