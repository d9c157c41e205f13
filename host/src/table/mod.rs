//! Tables with a row for each segment: masks and page tables.

mod mask;
mod pages;

use crate::args::IntView;
use crate::memory::HostMemory;
pub use mask::{Mask, MaskWord};
pub use pages::PageTable;

/// How the buffer of a table is cut into rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableRows {
    /// The buffer is one row, which all segments share.
    Shared,
    /// Each segment has a row of this many elements. More may follow.
    Pitched(usize),
    /// Rows of this many elements, as many as fit. The table has a row map.
    Mapped(usize),
    /// The segments divide the buffer evenly. Only deprecated methods ask for this.
    Divided,
}

impl TableRows {
    /// The elements of a row, in a buffer of `elements`.
    pub(crate) fn width(self, elements: usize, segments: usize) -> usize {
        match self {
            Self::Shared => elements,
            Self::Pitched(pitch) | Self::Mapped(pitch) => pitch,
            Self::Divided => elements / segments.max(1),
        }
    }

    /// The elements from one row to the next.
    pub(crate) fn pitch(self, elements: usize, segments: usize) -> usize {
        if self == Self::Shared { 0 } else { self.width(elements, segments) }
    }

    /// The number of rows that a row map may name.
    pub(crate) fn count(self, elements: usize, segments: usize) -> usize {
        match self {
            Self::Shared => 1,
            Self::Mapped(pitch) => elements.checked_div(pitch).unwrap_or(0),
            Self::Pitched(_) | Self::Divided => segments,
        }
    }

    /// The rows of a table that gets a row map.
    const fn mapped(self) -> Self {
        if let Self::Pitched(pitch) = self { Self::Mapped(pitch) } else { self }
    }
}

/// The number of a segment's row, which may be outside the table.
pub(crate) fn row_of(row_map: &Option<IntView<'_, HostMemory>>, segment: usize) -> i128 {
    row_map.and_then(|map| map.get(segment)).unwrap_or(segment as i128)
}
