//! Where the pages of each segment lie.

use super::TableRows;
use crate::args::{IntView, Integer};
use crate::memory::{Input, Memory};

/// For each segment a row with the numbers of its pages, in any integer type. [`Request::paged`](crate::Request::paged) has an example.
#[derive(Clone, Copy)]
pub struct PageTable<'a, M: Memory> {
    pub(crate) entries: IntView<'a, M>,
    pub(crate) rows: TableRows,
}

impl<'a, M: Memory> PageTable<'a, M> {
    /// A row of `pitch` entries for each segment. The buffer may have more rows than the call has segments.
    #[must_use]
    pub fn rows<T: Integer>(entries: impl Input<'a, Elem = T, Memory = M>, pitch: usize) -> Self {
        Self { entries: T::int_view::<M>(entries.into_view()), rows: TableRows::Pitched(pitch) }
    }
}

impl<M: Memory> core::fmt::Debug for PageTable<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PageTable").field("entries", &self.entries.len()).field("rows", &self.rows).finish()
    }
}
