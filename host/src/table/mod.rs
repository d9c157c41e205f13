//! Tables with a row for each segment: masks and page tables.

mod mask;
mod pages;

pub use mask::{Mask, MaskWord};
pub use pages::PageTable;

/// How the buffer of a table is cut into rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableRows {
    /// The buffer is one row, which all segments share.
    Shared,
    /// Each segment has a row of this many elements. More may follow.
    Pitched(usize),
    /// The segments divide the buffer evenly. Only deprecated methods ask for this.
    Divided,
}

impl TableRows {
    /// The elements of a row, in a buffer of `elements`.
    pub(crate) fn width(self, elements: usize, segments: usize) -> usize {
        match self {
            Self::Shared => elements,
            Self::Pitched(pitch) => pitch,
            Self::Divided => elements / segments.max(1),
        }
    }

    /// The elements from the row of a segment to that of the next.
    pub(crate) fn pitch(self, elements: usize, segments: usize) -> usize {
        if self == Self::Shared { 0 } else { self.width(elements, segments) }
    }
}
