//! A call whose numbers all lie in host memory, resolved segment by segment.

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

/// The checked shape of a call: every segment lies within the key buffer, every row within the outputs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostShape<'a> {
    pub(crate) num_segments: usize,
    /// The keys of the longest segment.
    pub(crate) max_segment_size: u64,
    pub(crate) max_k: u64,
    /// The keys of all segments together.
    pub(crate) total_keys: u128,
    pub(crate) output_rows: OutputRows,
    /// The rows of keys, which may have a pitch of their own.
    pub(crate) key_output_rows: OutputRows,
    /// How segments and output rows lie, if along an axis.
    pub(crate) axis: AxisStrides,
    layout: ResolvedLayout<'a>,
    k: SegmentValues<'a>,
}

/// One segment of a checked call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostSegment {
    /// The element of the key buffer that holds its first key.
    pub(crate) start: usize,
    /// The number of keys.
    pub(crate) len: usize,
    /// The number of items asked for.
    pub(crate) k: usize,
}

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

/// One number for all segments, or one per segment.
#[derive(Clone, Copy)]
enum SegmentValues<'a> {
    Uniform(usize),
    PerSegment(IntView<'a, HostMemory>),
    Derived(DerivedLengths<'a>),
}

/// Lengths that follow from the sizes by a [`SizeRule`](crate::call::SizeRule).
#[derive(Clone, Copy)]
struct DerivedLengths<'a> {
    sizes: IntView<'a, HostMemory>,
    next_n: usize,
    /// If the sizes are ends.
    starts: Option<IntView<'a, HostMemory>>,
}

impl DerivedLengths<'_> {
    fn get(&self, i: usize) -> i128 {
        let fewer = (self.next_n - 1 - i % self.next_n) as i128;
        let start = self.starts.and_then(|starts| starts.get(i)).unwrap_or(0);
        self.sizes.get(i / self.next_n).unwrap_or(0) - fewer - start.max(0)
    }
}

impl SegmentValues<'_> {
    /// The number of segment `i`; a negative one is 0. Checked before: it fits and exists.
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
    /// `form` with the bounds that were found instead of those declared: launches are planned by them.
    pub(crate) fn tighten_bounds<'f, M: Memory>(&self, form: SegmentLayout<'f, M>) -> SegmentLayout<'f, M> {
        let longest = i128::from(self.max_segment_size);
        match (form, self.layout) {
            (
                SegmentLayout::Rows { count, size, starts, size_rule, .. },
                ResolvedLayout::Rows { pitch, .. } | ResolvedLayout::RowsWithStarts { pitch, .. },
            ) => {
                let size = LoweredArg { lo: size.lo.min(longest), hi: longest, ..size };
                SegmentLayout::Rows { count, size, pitch: Some(pitch), starts, size_rule }
            }
            (SegmentLayout::Ragged { offsets, .. }, _) => {
                SegmentLayout::Ragged { offsets, max_length: Some(longest) }
            }
            (SegmentLayout::Windows { begins, ends, .. }, _) => {
                SegmentLayout::Windows { begins, ends, max_length: Some(longest) }
            }
            (form, _) => form,
        }
    }

    /// Whether an output row may get an item or be filled. If not, the counts of items are all 0, and nothing
    /// else is written.
    pub(crate) const fn writes_rows(&self) -> bool {
        self.output_rows.required_elements > 0 || self.key_output_rows.required_elements > 0
    }

    /// Whether the call has one `k` for all segments.
    pub(crate) const fn has_uniform_k(&self) -> bool {
        matches!(self.k, SegmentValues::Uniform(_))
    }

    /// That `k`.
    pub(crate) const fn uniform_k(&self) -> Option<usize> {
        if let SegmentValues::Uniform(k) = self.k { Some(k) } else { None }
    }

    /// Whether all segments have one length and one `k`.
    pub(crate) const fn is_uniform(&self) -> bool {
        self.has_uniform_k()
            && matches!(
                self.layout,
                ResolvedLayout::Axis { .. }
                    | ResolvedLayout::RowGrid { .. }
                    | ResolvedLayout::Rows { size: SegmentValues::Uniform(_), .. }
            )
    }

    /// Whether they are the rows of a grid, and most lie far from the row before.
    pub(crate) const fn has_scattered_rows(&self) -> bool {
        matches!(self.layout, ResolvedLayout::RowGrid { grid, length } if grid.inner_pitch() > 2 * length)
    }

    /// The start of segment `first`, if the `count` segments from it on equal the first `count` of the call,
    /// moved by that many elements.
    #[inline]
    pub(crate) fn offset_if_layout_repeats(&self, first: usize, count: usize) -> Option<usize> {
        match self.layout {
            ResolvedLayout::Rows { pitch, .. } if self.is_uniform() => Some(first.saturating_mul(pitch)),
            ResolvedLayout::RowGrid { grid, .. } if self.is_uniform() => {
                let (start, in_run) = grid.locate_row(first);
                (count <= in_run).then_some(start)
            }
            ResolvedLayout::Axis { axis, .. } if self.is_uniform() => {
                let place = first % axis.inner_size as usize;
                if place == 0 || place + count <= axis.inner_size as usize {
                    Some(axis.first_key_offset(first as u64) as usize)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// Stores the segments from `first` on in `out`. The call must have that many.
    pub(crate) fn look_up_segments(&self, first: usize, out: &mut [HostSegment]) {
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
            let (mut start, mut in_run) = (0, 0);
            for (i, to) in (first..).zip(out) {
                (start, in_run) =
                    if in_run > 1 { (start + grid.inner_pitch(), in_run - 1) } else { grid.locate_row(i) };
                *to = HostSegment { start, len: length, k: self.k.get(i) };
            }
            return;
        }
        let ResolvedLayout::Ragged { offsets, stride } = self.layout else {
            return (first..).zip(out).for_each(|(i, to)| *to = self.segment(i));
        };
        let mut start = offsets.get(first).unwrap_or(0) as usize;
        let Ok(()) = offsets.try_for_each::<!>(first + 1..first + 1 + out.len(), |next, end| {
            let (i, end) = (next - 1, end as usize);
            out[i - first] =
                HostSegment { start: start.saturating_mul(stride), len: end - start, k: self.k.get(i) };
            start = end;
            Ok(())
        });
    }

    /// Segment `i`, `i` < number of segments.
    pub(crate) fn segment(&self, i: usize) -> HostSegment {
        let k = self.k.get(i);
        match self.layout {
            ResolvedLayout::Axis { axis, length } => {
                HostSegment { start: axis.first_key_offset(i as u64) as usize, len: length, k }
            }
            ResolvedLayout::Rows { pitch, size } => {
                // An empty row may lie anywhere, even where the product overflows.
                HostSegment { start: i.saturating_mul(pitch), len: size.get(i), k }
            }
            ResolvedLayout::RowGrid { grid, length } => {
                HostSegment { start: grid.locate_row(i).0, len: length, k }
            }
            ResolvedLayout::RowsWithStarts { pitch, size, starts, stride } => {
                let within = SegmentValues::PerSegment(starts).get(i).saturating_mul(stride);
                HostSegment { start: i.saturating_mul(pitch).saturating_add(within), len: size.get(i), k }
            }
            ResolvedLayout::Ragged { offsets, stride } => {
                let at = |i| offsets.get(i).and_then(|offset| usize::try_from(offset).ok()).unwrap_or(0);
                HostSegment { start: at(i).saturating_mul(stride), len: at(i + 1) - at(i), k }
            }
            ResolvedLayout::Windows { begins, ends, stride } => {
                let window = window_range(&begins, &ends, i);
                HostSegment { start: window.start.saturating_mul(stride), len: window.len(), k }
            }
        }
    }
}

/// The keys of segment `i`; 0..0 where it is empty. Checked before: it lies within the keys.
fn window_range(
    begins: &IntView<'_, HostMemory>,
    ends: &IntView<'_, HostMemory>,
    i: usize,
) -> core::ops::Range<usize> {
    let at = |view: &IntView<'_, HostMemory>| {
        view.get(i).and_then(|offset| usize::try_from(offset).ok()).unwrap_or(0)
    };
    let (begin, end) = (at(begins), at(ends));
    if begin < end { begin..end } else { 0..0 }
}
