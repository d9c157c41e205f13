//! Rows that form a multidimensional grid, in which each dimension has its own pitch. Such rows come from an
//! array view whose leading dimensions are sliced or permuted.

/// Rows that form a multidimensional grid, described by the `[count, pitch]` of each dimension, innermost
/// first. There is at least one dimension, and no count is 0.
///
/// For example, `[[2, 6], [3, 2]]` describes six rows, which start at the elements 0, 6, 2, 8, 4 and 10.
///
/// A *run* is a sequence of rows that differ only in the innermost dimension, and so are evenly spaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowGrid<'a>(&'a [[usize; 2]]);

impl<'a> RowGrid<'a> {
    /// Returns `None` unless there is at least one dimension, and the counts multiply to a nonzero `rows`.
    pub(super) fn new(dimensions: &'a [[usize; 2]], rows: usize) -> Option<Self> {
        let product = dimensions.iter().try_fold(1usize, |product, &[count, _]| product.checked_mul(count));
        (!dimensions.is_empty() && rows > 0 && product == Some(rows)).then_some(Self(dimensions))
    }

    /// Returns the offset of the last row, in elements. No other row has a larger offset.
    pub(super) fn last_row_start(self) -> u128 {
        self.0.iter().map(|&[count, pitch]| (count as u128 - 1) * pitch as u128).sum()
    }

    /// Returns the distance between adjacent rows of the innermost dimension, in elements.
    pub(super) const fn inner_pitch(self) -> usize {
        self.0[0][1]
    }

    /// Returns the offset of `row` in elements, and the number of rows from `row` to the end of its
    /// [run](RowGrid), including `row` itself.
    #[inline]
    pub(super) fn locate_row(self, row: usize) -> (usize, usize) {
        let [run_len, inner_pitch] = self.0[0];
        let index_in_run = row % run_len;
        let mut start = index_in_run * inner_pitch;
        // The combined index of the dimensions that have not been handled yet.
        let mut outer_index = row / run_len;
        for &[count, pitch] in &self.0[1..] {
            // Avoid the division if the quotient is 0, which is always the case for the outermost dimension.
            let (quotient, index) = if outer_index < count {
                (0, outer_index)
            } else {
                (outer_index / count, outer_index % count)
            };
            start += index * pitch;
            outer_index = quotient;
        }
        (start, run_len - index_in_run)
    }
}
