//! Rows that are numbered by several dimensions, each with a pitch of its own.

/// The count and the pitch of each dimension, the innermost first. There is one at least, and no count is 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowGrid<'a>(&'a [[usize; 2]]);

impl<'a> RowGrid<'a> {
    /// None unless the dimensions have so many `rows`, and that is not 0.
    pub(super) fn new(dimensions: &'a [[usize; 2]], rows: usize) -> Option<Self> {
        let all = dimensions.iter().try_fold(1usize, |all, &[count, _]| all.checked_mul(count));
        (!dimensions.is_empty() && rows > 0 && all == Some(rows)).then_some(Self(dimensions))
    }

    /// The start of the last row, which is the farthest.
    pub(super) fn last_row_start(self) -> u128 {
        self.0.iter().map(|&[count, pitch]| (count as u128 - 1) * pitch as u128).sum()
    }

    /// From one row of a *run* to the next: of those that differ only in the innermost dimension.
    pub(super) const fn inner_pitch(self) -> usize {
        self.0[0][1]
    }

    /// The start of a row, and how many rows its run has from it on.
    #[inline]
    pub(super) fn locate_row(self, row: usize) -> (usize, usize) {
        let [count, pitch] = self.0[0];
        let (mut rest, nth) = (row / count, row % count);
        let mut start = nth * pitch;
        for &[count, pitch] in &self.0[1..] {
            // The outermost dimension needs no division.
            let (outer, nth) = if rest < count { (0, rest) } else { (rest / count, rest % count) };
            (rest, start) = (outer, start + nth * pitch);
        }
        (start, count - nth)
    }
}
