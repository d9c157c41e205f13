//! [`HostShape`], the validated shape of a call whose buffers are all in host memory. The host can read every
//! length, offset and `k` of such a call, so it checks each segment.
//!
//! [`HostShape::resolve`] runs the checks and builds the shape. The CPU engine then uses the methods in this
//! file to look up where each segment is.

mod indices;
pub mod partial_checks;
mod resolve;
mod row_grid;

use super::OutputRows;
use crate::args::{IntView, LoweredArg};
use crate::call::SegmentLayout;
use crate::memory::{HostMemory, Memory};
use cluster_topk_abi::params::AxisStrides;
use row_grid::RowGrid;

/// The shape of a validated call. Every segment is inside the key buffer, and every output row is inside its
/// output buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostShape<'a> {
    pub(crate) num_segments: usize,
    /// The actual length of the longest segment, which may be less than the declared bound.
    pub(crate) max_segment_size: u64,
    /// The value of an immediate `k`, and otherwise the declared upper bound of `k`.
    pub(crate) max_k: u64,
    /// The sum of the segment lengths.
    pub(crate) total_keys: u128,
    /// The geometry of the index or payload output.
    pub(crate) output_rows: OutputRows,
    /// The geometry of the key output, which may have its own pitch.
    pub(crate) key_output_rows: OutputRows,
    /// The strides of segments that run along an axis, and otherwise [`AxisStrides::NONE`].
    pub(crate) axis: AxisStrides,
    layout: ResolvedLayout<'a>,
    k: SegmentValues<'a>,
}

/// One segment of a validated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostSegment {
    /// The offset of the first key in the key buffer, in elements.
    pub(crate) start: usize,
    /// The number of keys.
    pub(crate) len: usize,
    /// The number of items requested, which may exceed `len`.
    pub(crate) k: usize,
}

/// A validated [`SegmentLayout`]. `pitch` is the distance between rows, and `stride` is the distance between
/// adjacent keys, both in elements. `starts`, `offsets`, `begins` and `ends` count keys, so they are
/// multiplied by `stride`. A *window* is a segment with its own begin and end.
#[derive(Clone, Copy)]
enum ResolvedLayout<'a> {
    Axis { axis: AxisStrides, length: usize },
    Rows { pitch: usize, size: SegmentValues<'a> },
    RowGrid { grid: RowGrid<'a>, length: usize },
    RowsWithStarts { pitch: usize, size: SegmentValues<'a>, starts: IntView<'a, HostMemory>, stride: usize },
    Ragged { offsets: IntView<'a, HostMemory>, stride: usize },
    Windows { begins: IntView<'a, HostMemory>, ends: IntView<'a, HostMemory>, stride: usize },
}

impl core::fmt::Debug for ResolvedLayout<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Axis { axis, length } => {
                f.debug_struct("Axis").field("axis", axis).field("length", length).finish()
            }
            Self::Rows { pitch, size } | Self::RowsWithStarts { pitch, size, .. } => {
                f.debug_struct("Rows").field("pitch", pitch).field("size", size).finish_non_exhaustive()
            }
            Self::RowGrid { grid, length } => {
                f.debug_struct("Grid").field("grid", grid).field("length", length).finish()
            }
            Self::Ragged { stride, .. } => {
                f.debug_struct("Ragged").field("stride", stride).finish_non_exhaustive()
            }
            Self::Windows { stride, .. } => {
                f.debug_struct("Windows").field("stride", stride).finish_non_exhaustive()
            }
        }
    }
}

/// The validated values of an argument such as the segment length or `k`: one for all segments, or one per
/// segment.
#[derive(Clone, Copy)]
enum SegmentValues<'a> {
    Uniform(usize),
    PerSegment(IntView<'a, HostMemory>),
    Derived(DerivedLengths<'a>),
}

/// Row lengths that are computed from the `size` argument, as a [`SizeRule`](crate::call::SizeRule)
/// describes.
#[derive(Clone, Copy)]
struct DerivedLengths<'a> {
    sizes: IntView<'a, HostMemory>,
    /// The number of adjacent rows that share one size.
    next_n: usize,
    /// The starts to subtract. They are only set if the sizes are end positions.
    starts: Option<IntView<'a, HostMemory>>,
}

impl DerivedLengths<'_> {
    /// Returns the length of row `i`, which may be negative.
    fn get(&self, i: usize) -> i128 {
        // The size applies to the last row that shares it, and each earlier row is one key shorter.
        let later_rows = (self.next_n - 1 - i % self.next_n) as i128;
        let start = self.starts.and_then(|starts| starts.get(i)).unwrap_or(0);
        self.sizes.get(i / self.next_n).unwrap_or(0) - later_rows - start.max(0)
    }
}

impl SegmentValues<'_> {
    /// Returns the value for segment `i`, or 0 if it is negative. Validation has ensured that the value
    /// exists and fits a `usize`.
    fn get(&self, i: usize) -> usize {
        match self {
            Self::Uniform(value) => *value,
            Self::PerSegment(view) => view.get(i).and_then(|value| usize::try_from(value).ok()).unwrap_or(0),
            Self::Derived(lengths) => usize::try_from(lengths.get(i)).unwrap_or(0),
        }
    }
}

impl core::fmt::Debug for SegmentValues<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Uniform(value) => write!(f, "{value}"),
            Self::PerSegment(_) | Self::Derived(_) => f.write_str("one per row"),
        }
    }
}

impl HostShape<'_> {
    /// Returns `layout` with the actual maximum segment length in place of the declared bound, so that a GPU
    /// launch is planned for the real lengths.
    ///
    /// The pitch of rows is made explicit. It defaults to the bound, and so would otherwise change with it.
    pub(crate) fn tighten_bounds<'f, M: Memory>(&self, layout: SegmentLayout<'f, M>) -> SegmentLayout<'f, M> {
        let max_len = i128::from(self.max_segment_size);
        match (layout, self.layout) {
            (
                SegmentLayout::Rows { count, size, starts, size_rule, .. },
                ResolvedLayout::Rows { pitch, .. } | ResolvedLayout::RowsWithStarts { pitch, .. },
            ) => {
                let size = LoweredArg { lo: size.lo.min(max_len), hi: max_len, ..size };
                SegmentLayout::Rows { count, size, pitch: Some(pitch), starts, size_rule }
            }
            (SegmentLayout::Ragged { offsets, .. }, _) => {
                SegmentLayout::Ragged { offsets, max_length: Some(max_len) }
            }
            (SegmentLayout::Windows { begins, ends, .. }, _) => {
                SegmentLayout::Windows { begins, ends, max_length: Some(max_len) }
            }
            (layout, _) => layout,
        }
    }

    /// Returns whether any output row may receive an item or padding. If not, all item counts are 0, and
    /// nothing else is written.
    pub(crate) const fn writes_rows(&self) -> bool {
        self.output_rows.required_elements > 0 || self.key_output_rows.required_elements > 0
    }

    /// Returns whether the call has one `k` for all segments.
    pub(crate) const fn has_uniform_k(&self) -> bool {
        matches!(self.k, SegmentValues::Uniform(_))
    }

    /// Returns `k`, if the call has one `k` for all segments.
    pub(crate) const fn uniform_k(&self) -> Option<usize> {
        if let SegmentValues::Uniform(k) = self.k { Some(k) } else { None }
    }

    /// Returns whether the call has one length and one `k` for all segments, and no per-segment starts.
    pub(crate) const fn is_uniform(&self) -> bool {
        self.has_uniform_k()
            && matches!(
                self.layout,
                ResolvedLayout::Axis { .. }
                    | ResolvedLayout::RowGrid { .. }
                    | ResolvedLayout::Rows { size: SegmentValues::Uniform(_), .. }
            )
    }

    /// Returns whether the segments form a [`RowGrid`] whose innermost pitch is more than twice the row
    /// length. The CPU engine uses this to decide how to prefetch short rows.
    pub(crate) const fn has_scattered_rows(&self) -> bool {
        matches!(self.layout, ResolvedLayout::RowGrid { grid, length } if grid.inner_pitch() > 2 * length)
    }

    /// Returns the start of segment `first`, if the segments `first..first + count` are the segments
    /// `0..count` shifted by that many elements. Only [uniform](Self::is_uniform) calls are examined, and any
    /// other returns `None`.
    ///
    /// A caller that has already looked up the segments `0..count` can then reuse them, and only add the
    /// offset.
    #[inline]
    pub(crate) fn offset_if_layout_repeats(&self, first: usize, count: usize) -> Option<usize> {
        match self.layout {
            ResolvedLayout::Rows { pitch, .. } if self.is_uniform() => Some(first.saturating_mul(pitch)),
            ResolvedLayout::RowGrid { grid, .. } if self.is_uniform() => {
                let (start, rows_left_in_run) = grid.locate_row(first);
                (count <= rows_left_in_run).then_some(start)
            }
            ResolvedLayout::Axis { axis, .. } if self.is_uniform() => {
                // Segments are evenly spaced within one outer index, and jump at the next. The pattern
                // repeats if the range starts an outer index, as segment 0 does, or if it contains no jump.
                let inner_index = first % axis.inner_size as usize;
                if inner_index == 0 || inner_index + count <= axis.inner_size as usize {
                    Some(axis.first_key_offset(first as u64) as usize)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// Fills `out` with the segments from `first` on, all of which must exist.
    ///
    /// This gives the same result as calling [`segment`](Self::segment) for each one. It is faster for common
    /// layouts, because it does not branch on the integer type or divide for every segment.
    pub(crate) fn look_up_segments(&self, first: usize, out: &mut [HostSegment]) {
        // `try_for_each::<!>` is a loop that cannot fail, and that branches on the integer type only once.
        if let ResolvedLayout::Rows { pitch, size: SegmentValues::PerSegment(sizes) } = self.layout {
            let Ok(()) = sizes.try_for_each::<!>(first..first + out.len(), |i, size| {
                out[i - first] = HostSegment {
                    start: i.saturating_mul(pitch),
                    len: size.max(0) as usize,
                    k: self.k.get(i),
                };
                Ok(())
            });
            return;
        }
        if let (
            ResolvedLayout::Rows { pitch, size: SegmentValues::Uniform(len) },
            SegmentValues::PerSegment(ks),
        ) = (self.layout, self.k)
        {
            let Ok(()) = ks.try_for_each::<!>(first..first + out.len(), |i, k| {
                out[i - first] = HostSegment { start: i.saturating_mul(pitch), len, k: k as usize };
                Ok(())
            });
            return;
        }
        if let ResolvedLayout::RowGrid { grid, length } = self.layout {
            // The rows of a *run* differ only in the innermost dimension, so only the first of them needs
            // `locate_row`.
            let (mut start, mut rows_left_in_run) = (0, 0);
            for (i, slot) in (first..).zip(out) {
                (start, rows_left_in_run) = if rows_left_in_run > 1 {
                    (start + grid.inner_pitch(), rows_left_in_run - 1)
                } else {
                    grid.locate_row(i)
                };
                *slot = HostSegment { start, len: length, k: self.k.get(i) };
            }
            return;
        }
        let ResolvedLayout::Ragged { offsets, stride } = self.layout else {
            return (first..).zip(out).for_each(|(i, slot)| *slot = self.segment(i));
        };
        let mut start = offsets.get(first).unwrap_or(0) as usize;
        let Ok(()) = offsets.try_for_each::<!>(first + 1..first + 1 + out.len(), |offset_index, end| {
            let (i, end) = (offset_index - 1, end as usize);
            out[i - first] =
                HostSegment { start: start.saturating_mul(stride), len: end - start, k: self.k.get(i) };
            start = end;
            Ok(())
        });
    }

    /// Returns segment `i`, which must exist.
    pub(crate) fn segment(&self, i: usize) -> HostSegment {
        let k = self.k.get(i);
        match self.layout {
            ResolvedLayout::Axis { axis, length } => {
                HostSegment { start: axis.first_key_offset(i as u64) as usize, len: length, k }
            }
            ResolvedLayout::Rows { pitch, size } => {
                // The product can only overflow for an empty row, whose start is never used.
                HostSegment { start: i.saturating_mul(pitch), len: size.get(i), k }
            }
            ResolvedLayout::RowGrid { grid, length } => {
                HostSegment { start: grid.locate_row(i).0, len: length, k }
            }
            ResolvedLayout::RowsWithStarts { pitch, size, starts, stride } => {
                let start_in_row = SegmentValues::PerSegment(starts).get(i).saturating_mul(stride);
                HostSegment {
                    start: i.saturating_mul(pitch).saturating_add(start_in_row),
                    len: size.get(i),
                    k,
                }
            }
            ResolvedLayout::Ragged { offsets, stride } => {
                let offset_at =
                    |i| offsets.get(i).and_then(|offset| usize::try_from(offset).ok()).unwrap_or(0);
                HostSegment {
                    start: offset_at(i).saturating_mul(stride),
                    len: offset_at(i + 1) - offset_at(i),
                    k,
                }
            }
            ResolvedLayout::Windows { begins, ends, stride } => {
                let window = window_range(&begins, &ends, i);
                HostSegment { start: window.start.saturating_mul(stride), len: window.len(), k }
            }
        }
    }
}

/// Returns the range of keys in window `i`, or `0..0` if it is empty. The windows must have been validated.
fn window_range(
    begins: &IntView<'_, HostMemory>,
    ends: &IntView<'_, HostMemory>,
    i: usize,
) -> core::ops::Range<usize> {
    let position_in = |view: &IntView<'_, HostMemory>| {
        view.get(i).and_then(|offset| usize::try_from(offset).ok()).unwrap_or(0)
    };
    let (begin, end) = (position_in(begins), position_in(ends));
    if begin < end { begin..end } else { 0..0 }
}
