//! *Uneven* rows are rows that have no common pitch, as in `x[:, :-1]` or `x.transpose(0, 1)` of a
//! three-dimensional `x`. This module decides whether and how an engine reads them in place.
//!
//! The costs on a GPU are estimates of time, expressed as the number of bytes that the GPU could read in that
//! time.

use super::rows::{RowLayout, outer_length_inner};
use crate::array::{Dims, StridedView};
use crate::dtype;
use crate::xla::MAX_SM_COUNT;
use cluster_topk_abi::params::ColumnParams;
use cluster_topk_abi::plan::Columns;
use std::cmp::Reverse;

const MIB: usize = 1 << 20;

/// Inputs smaller than this are always copied. Such a copy stays in a cache, and takes one launch on a GPU.
const MIN_BYTES_TO_READ_IN_PLACE: usize = MIB;

/// The estimated cost of launching a copy or a small kernel, as the bytes that a GPU could read in the same
/// time.
const LAUNCH_COST_BYTES: usize = 8 * MIB;

/// The typical size of an item in the results: a 32-bit value and a 64-bit index.
const ITEM_BYTES: usize = 12;

/// How an engine reads uneven rows in place.
pub(crate) enum UnevenStrategy {
    /// One call on the CPU, which takes the `[count, pitch]` of each batch dimension, innermost first.
    MultiDim(Dims<[usize; 2]>),
    Runs(RowRuns),
    Superset(RowSuperset),
}

/// A GPU strategy that makes one call for each *run*. A run consists of the rows along one batch dimension,
/// which are evenly spaced in both the keys and the results.
pub(crate) struct RowRuns {
    /// The batch dimensions other than the runs' own. There is one run for each combination of their indices.
    other_dims: Dims<BatchDim>,
    /// The distance in output rows between consecutive rows of a run.
    pub(super) output_row_stride: usize,
}

/// A GPU strategy that makes one call on a larger set of evenly spaced rows, which includes all rows of the
/// view. The results of the view's rows are then copied out. It suits a permuted view, or one that omits few
/// rows.
pub(crate) struct RowSuperset {
    /// The number of rows in the superset.
    pub(crate) row_count: usize,
    /// The stride of each dimension of the view, in rows of the superset. It is 0 for `dim`.
    row_strides: Dims,
    /// The dimension along which the call selects.
    dim: usize,
    /// The number of consecutive rows whose items are interleaved in the results. It is 1 unless the call
    /// selects along an [axis](RowLayout::Axis).
    interleaved_rows: usize,
}

/// The properties of a call that determine its [`UnevenStrategy`].
#[derive(Clone, Copy)]
pub(crate) struct UnevenCall {
    pub(crate) dim: usize,
    pub(crate) k: usize,
    pub(crate) is_on_gpu: bool,
    /// Whether any result has one element per row. The engines can write such results only contiguously.
    pub(crate) has_row_results: bool,
}

/// A batch dimension of the view, or several adjacent ones that have been merged because they have a common
/// pitch.
#[derive(Clone, Copy)]
struct BatchDim {
    count: usize,
    /// The distance between consecutive rows, in elements of the keys.
    pitch: usize,
    /// The distance between consecutive rows, in rows of the results.
    output_row_stride: usize,
}

/// The layout of all rows of a view.
struct UnevenRows {
    /// The batch dimensions, innermost first.
    batch_dims: Dims<BatchDim>,
    row_count: usize,
    length: usize,
    /// The distance in elements between consecutive keys of a row.
    stride: usize,
    row_bytes: usize,
}

impl UnevenStrategy {
    /// Chooses a strategy for a view that [`RowLayout::try_from_view`] has rejected, and returns it with the
    /// row layout of each engine call. Returns `None` if the keys must be copied, or if copying is much
    /// faster.
    #[cold]
    pub(crate) fn choose(x: StridedView<'_>, call: UnevenCall) -> Option<(RowLayout, Self)> {
        let rows =
            UnevenRows::from_view(x, call.dim).filter(|rows| rows.bytes() >= MIN_BYTES_TO_READ_IN_PLACE)?;
        if call.is_on_gpu {
            return rows.choose_gpu_strategy(x, call);
        }
        let dimensions = rows.batch_dims.iter().map(|batch_dim| [batch_dim.count, batch_dim.pitch]).collect();
        Some((rows.pitched_layout(rows.row_count, 0), Self::MultiDim(dimensions)))
    }

    pub(crate) fn as_multi_dim(&self) -> Option<&[[usize; 2]]> {
        if let Self::MultiDim(dimensions) = self { Some(dimensions) } else { None }
    }

    pub(crate) const fn as_runs(&self) -> Option<&RowRuns> {
        if let Self::Runs(runs) = self { Some(runs) } else { None }
    }

    pub(crate) const fn as_superset(&self) -> Option<&RowSuperset> {
        if let Self::Superset(superset) = self { Some(superset) } else { None }
    }

    /// Returns a line to append to the library's plan, which describes only one engine call.
    pub(super) fn plan_note(&self) -> String {
        match self {
            Self::MultiDim(_) => String::new(),
            Self::Runs(runs) => format!("\nx is read in place, by {} such calls", runs.count()),
            Self::Superset(_) => "\nx is read in place, with any rows between its own".into(),
        }
    }
}

/// Describes uneven rows along the last dimension as rows with a pitch of 0 and individual starts. Jobs such
/// as sampling use this instead of an [`UnevenStrategy`], because their per-row arguments need one call with
/// exactly the view's rows.
///
/// Returns the layout, and the `(count, pitch)` of each batch dimension, innermost first, from which the
/// caller computes the starts. Starts and pitches count keys, so their unit is the stride within a row.
/// Returns `None` if a pitch is not a multiple of that stride, or if copying is faster.
#[cold]
pub(crate) fn layout_with_row_starts(
    x: StridedView<'_>,
    is_on_gpu: bool,
) -> Option<(RowLayout, Vec<(usize, usize)>)> {
    let rows = UnevenRows::from_view(x, x.shape.len() - 1)
        .filter(|rows| rows.bytes() >= MIN_BYTES_TO_READ_IN_PLACE)?;
    // To compute the starts, the framework launches about two kernels per batch dimension: a range and an
    // addition.
    let is_slower = is_on_gpu && 2 * rows.batch_dims.len() * LAUNCH_COST_BYTES > rows.copy_cost();
    if is_slower || rows.batch_dims.iter().any(|batch_dim| batch_dim.pitch % rows.stride != 0) {
        return None;
    }
    let dimensions =
        rows.batch_dims.iter().map(|batch_dim| (batch_dim.count, batch_dim.pitch / rows.stride)).collect();
    Some((rows.pitched_layout(rows.row_count, 0), dimensions))
}

impl UnevenRows {
    /// Returns `None` if `x` has only one row, or if the stride within a row is 0.
    fn from_view(x: StridedView<'_>, dim: usize) -> Option<Self> {
        let stride = x.merged_stride(dim..dim + 1).filter(|&stride| stride > 0)?;
        let (mut batch_dims, mut row_count) = (Dims::<BatchDim>::new(), 1usize);
        for axis in (0..x.shape.len()).rev().filter(|&axis| axis != dim && x.shape[axis] > 1) {
            let pitch = x.merged_stride(axis..axis + 1)?;
            let output_row_stride = row_count;
            row_count = row_count.checked_mul(x.shape[axis])?;
            match batch_dims.last_mut() {
                Some(inner) if inner.pitch.checked_mul(inner.count) == Some(pitch) => {
                    inner.count *= x.shape[axis];
                }
                _ => batch_dims.push(BatchDim { count: x.shape[axis], pitch, output_row_stride }),
            }
        }
        let length = outer_length_inner(x.shape, dim)[1];
        let row_bytes = length.checked_mul(dtype::size(x.buffer.dtype))?;
        (!batch_dims.is_empty()).then_some(Self { batch_dims, row_count, length, stride, row_bytes })
    }

    const fn bytes(&self) -> usize {
        self.row_count.saturating_mul(self.row_bytes)
    }

    /// Returns the cost of copying the keys. A copy takes a launch, and reads and writes every key. That cost
    /// is doubled, as a penalty for the extra memory.
    const fn copy_cost(&self) -> usize {
        self.bytes().saturating_mul(2).saturating_add(LAUNCH_COST_BYTES).saturating_mul(2)
    }

    fn pitched_layout(&self, count: usize, pitch: usize) -> RowLayout {
        RowLayout::Pitched { count, length: self.length, pitch, stride: self.stride }
    }

    /// Chooses the cheapest of a superset, runs and a copy, and returns `None` for a copy. Each cost is the
    /// time that the strategy adds to a call on contiguous keys.
    fn choose_gpu_strategy(
        &self,
        x: StridedView<'_>,
        call: UnevenCall,
    ) -> Option<(RowLayout, UnevenStrategy)> {
        /// The cost of an extra selection call, which includes leaving part of the GPU idle at its start and
        /// end.
        const CALL_COST_BYTES: usize = 20 * MIB;
        // Only the column kernel is fast with gaps between the keys of a row. Other calls need a copy.
        if self.stride != 1 {
            return self.as_columns(x, call);
        }
        // Results with one element per row are written contiguously, so their runs must use the innermost
        // dimension.
        let eligible_dims = if call.has_row_results { 1 } else { self.batch_dims.len() };
        // The runs use the longest dimension. On a tie, prefer the innermost, whose output rows are closest
        // together.
        let run_dim = (0..eligible_dims).rev().max_by_key(|&i| self.batch_dims[i].count)?;
        // The smallest superset has the largest pitch that divides the pitches of all batch dimensions.
        let pitch = self.batch_dims.iter().fold(0, |pitch, batch_dim| gcd(pitch, batch_dim.pitch)).max(1);
        let row_count = 1 + self
            .batch_dims
            .iter()
            .map(|batch_dim| (batch_dim.count - 1) * (batch_dim.pitch / pitch))
            .sum::<usize>();

        let extra_key_bytes = row_count.saturating_sub(self.row_count).saturating_mul(self.row_bytes);
        let superset_cost = extra_key_bytes.saturating_add(result_copy_cost(row_count, call.k));
        let runs_cost = (self.row_count / self.batch_dims[run_dim].count - 1).saturating_mul(CALL_COST_BYTES);
        let copy_cost = self.copy_cost();
        if superset_cost <= runs_cost.min(copy_cost) && i32::try_from(row_count).is_ok() {
            let superset = RowSuperset::new(x, call.dim, row_count, 1, |stride| stride / pitch);
            return Some((self.pitched_layout(row_count, pitch), UnevenStrategy::Superset(superset)));
        }
        (runs_cost <= copy_cost).then(|| self.split_into_runs(run_dim))
    }

    /// Returns a call along an axis of the underlying array, if `x` only permutes the dimensions of a contiguous
    /// array and that call uses the column kernel on every GPU.
    fn as_columns(&self, x: StridedView<'_>, call: UnevenCall) -> Option<(RowLayout, UnevenStrategy)> {
        let mut dims_in_memory_order = Dims::from_iter(0..x.shape.len());
        dims_in_memory_order.sort_by_key(|&dim| Reverse(x.strides[dim]));
        let is_permutation = x.merged_stride(dims_in_memory_order.into_iter()) == Some(1);
        let columns = Columns {
            key_width: x.buffer.dtype.width(),
            count: self.row_count.try_into().ok()?,
            adjacent: self.stride.try_into().ok()?,
            len: self.length.try_into().ok()?,
            items: call.k.try_into().ok()?,
        };
        let uses_kernel = columns.items <= ColumnParams::MAX_K
            && columns.is_faster(false, MAX_SM_COUNT)
            && !call.has_row_results;
        if !is_permutation || !uses_kernel || result_copy_cost(self.row_count, call.k) > self.copy_cost() {
            return None;
        }
        let (length, inner) = (self.length, self.stride);
        let to_rows = |stride| if stride < inner { stride } else { stride / length };
        let superset = RowSuperset::new(x, call.dim, self.row_count, inner, to_rows);
        let layout = RowLayout::Axis { shape: [self.row_count / inner, length, inner], stride: 1 };
        Some((layout, UnevenStrategy::Superset(superset)))
    }

    fn split_into_runs(&self, run_dim: usize) -> (RowLayout, UnevenStrategy) {
        let mut other_dims = self.batch_dims.clone();
        let BatchDim { count, pitch, output_row_stride } = other_dims.remove(run_dim);
        (self.pitched_layout(count, pitch), UnevenStrategy::Runs(RowRuns { other_dims, output_row_stride }))
    }
}

impl RowRuns {
    fn count(&self) -> usize {
        self.other_dims.iter().map(|batch_dim| batch_dim.count).product()
    }

    /// Returns, for each run, the offset of its first key in elements, and the index of its first output row.
    pub(super) fn starts(&self) -> impl Iterator<Item = (usize, usize)> {
        (0..self.count()).map(|mut remaining| {
            self.other_dims.iter().fold((0, 0), |(key_offset, output_row), batch_dim| {
                let index = remaining % batch_dim.count;
                remaining /= batch_dim.count;
                (key_offset + index * batch_dim.pitch, output_row + index * batch_dim.output_row_stride)
            })
        })
    }
}

impl RowSuperset {
    /// `to_rows` converts the stride of a batch dimension from elements of `x` to rows of the superset.
    fn new(
        x: StridedView<'_>,
        dim: usize,
        row_count: usize,
        interleaved_rows: usize,
        to_rows: impl Fn(usize) -> usize,
    ) -> Self {
        let row_stride = |axis| {
            let is_batch_dim = axis != dim && x.shape[axis] > 1;
            x.merged_stride(axis..axis + 1).filter(|_| is_batch_dim).map_or(0, &to_rows)
        };
        Self { row_count, row_strides: (0..x.shape.len()).map(row_stride).collect(), dim, interleaved_rows }
    }

    /// Returns the strides that select the view's results from the superset's results, which have `k` items
    /// per row.
    pub(crate) fn item_output_strides(&self, k: usize) -> Dims {
        let stride = |(dim, &row_stride): (usize, &usize)| match row_stride {
            _ if dim == self.dim => self.interleaved_rows,
            rows if rows < self.interleaved_rows => rows,
            rows => rows * k,
        };
        self.row_strides.iter().enumerate().map(stride).collect()
    }

    /// Works like [`item_output_strides`](Self::item_output_strides), for a result with one element per row.
    pub(super) fn row_output_strides(&self) -> Dims {
        let mut strides = self.row_strides.clone();
        strides.remove(self.dim);
        strides
    }
}

/// Returns the cost of copying the values and the indices out of temporary arrays.
const fn result_copy_cost(row_count: usize, k: usize) -> usize {
    row_count.saturating_mul(k).saturating_mul(2 * ITEM_BYTES).saturating_add(2 * LAUNCH_COST_BYTES)
}

const fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}
