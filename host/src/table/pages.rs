//! Where the pages of each segment lie.

use super::{Spacing, TableRows};
use crate::args::{IntView, Integer};
use crate::memory::{Input, Memory};

/// For each segment a row with the numbers of its pages, in any integer type.
/// [`Request::paged`](crate::Request::paged) has an example.
#[derive(Clone, Copy)]
pub struct PageTable<'a, M: Memory> {
    pub(crate) entries: IntView<'a, M>,
    pub(crate) rows: TableRows,
    /// The row of each segment. Without a map, segment `i` has row `i`.
    pub(crate) row_map: Option<IntView<'a, M>>,
}

impl<'a, M: Memory> PageTable<'a, M> {
    /// A row of `pitch` entries for each segment. The buffer may have more rows than the call has segments.
    #[must_use]
    pub fn rows<T: Integer>(entries: impl Input<'a, Elem = T, Memory = M>, pitch: usize) -> Self {
        Self {
            entries: T::int_view::<M>(entries.into_view()),
            rows: TableRows::Pitched(Spacing::dense(pitch)),
            row_map: None,
        }
    }

    /// Gives segment `i` row `map[i]` of the table: the tokens of one sequence share a row, for example.
    /// `map` may be of any integer type.
    ///
    /// The table then has as many rows as fit its buffer. A row outside it is
    /// [`Error::OutOfBounds`](crate::Error::OutOfBounds), unless the segment is empty or its `k` is 0.
    /// In a map in device memory it counts as the nearest row.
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
    #[must_use]
    pub fn row_map<T: Integer>(self, map: impl Input<'a, Elem = T, Memory = M>) -> Self {
        Self { rows: self.rows.mapped(), row_map: Some(T::int_view::<M>(map.into_view())), ..self }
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
