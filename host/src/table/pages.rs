//! Page tables, which translate the indices of a segment to slots of a paged cache.

use super::{Spacing, TableLayout};
use crate::args::{IntView, Integer};
use crate::memory::{Input, Memory};

/// A page table (block table) with one row of page numbers per segment.
///
/// The entries may have any integer type. See [`Request::paged`](crate::Request::paged) for an example.
#[derive(Clone, Copy)]
pub struct PageTable<'a, M: Memory> {
    pub(crate) entries: IntView<'a, M>,
    pub(crate) rows: TableLayout,
    /// The table row of each segment. Without a map, segment `i` uses row `i`.
    pub(crate) row_map: Option<IntView<'a, M>>,
}

impl<'a, M: Memory> PageTable<'a, M> {
    /// Creates a page table with one row of `pitch` entries per segment.
    ///
    /// The buffer may have more rows than the call has segments.
    #[must_use]
    pub fn rows<T: Integer>(entries: impl Input<'a, Elem = T, Memory = M>, pitch: usize) -> Self {
        Self {
            entries: T::int_view::<M>(entries.into_view()),
            rows: TableLayout::Pitched(Spacing::dense(pitch)),
            row_map: None,
        }
    }

    /// Chooses a row of the page table for each segment: segment `i` uses row `map[i]`.
    ///
    /// For example, this lets all query tokens of a sequence share one row. `map` may have any integer type.
    ///
    /// ```
    /// use cluster_topk::{PageTable, prelude::*};
    /// let scores = [1, 2, /**/ 4, 3, /**/ 5, 6];
    /// let table = PageTable::rows(&[7, 2], 1).row_map(&[1, 1, 0]); // three tokens of two sequences
    /// let mut slots = [0u32; 3];
    /// max_indices(Segments::rows(&scores, 3, 2), 1, &mut slots).paged(table, 10).run(&Env::cpu())?;
    /// assert_eq!(slots, [21, 20, 71]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// The table has as many rows as fit in its buffer. An element of `map` that is not the index of one of
    /// these rows returns [`Error::OutOfBounds`](crate::Error::OutOfBounds), unless the segment is empty or
    /// its `k` is 0. If the map is in device memory, such an element is clamped to the nearest row instead.
    #[must_use]
    pub fn row_map<T: Integer>(self, map: impl Input<'a, Elem = T, Memory = M>) -> Self {
        Self { rows: self.rows.with_row_map(), row_map: Some(T::int_view::<M>(map.into_view())), ..self }
    }
}

impl<M: Memory> core::fmt::Debug for PageTable<'_, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PageTable")
            .field("entries", &self.entries.len())
            .field("rows", &self.rows)
            .field("row_map", &self.row_map.map(|map| map.len()))
            .finish()
    }
}
