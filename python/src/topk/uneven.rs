//! Rows that have no common pitch, as in `x[:, :-1]` or `x.transpose(0, 1)`, and how an engine reads them in
//! place.

use super::rows::{RowLayout, outer_length_inner};
use crate::array::{Dims, StridedView};
use crate::dtype;

const MIB: usize = 1 << 20;

/// Fewer bytes of keys are copied. The copy stays in a cache, and takes one launch on a GPU.
const MIN_BYTES_TO_READ_IN_PLACE: usize = MIB;

/// What the launch of a copy, or of a small kernel, adds to a call on a GPU. That is counted in bytes of keys
/// that the GPU reads meanwhile, and is an estimate.
const LAUNCH_COST_BYTES: usize = 8 * MIB;

pub(crate) enum UnevenStrategy {
    /// On the CPU: one call, with the count and the pitch of each dimension of the rows, the innermost first.
    MultiDim(Dims<[usize; 2]>),
    Runs(RowRuns),
    Superset(RowSuperset),
}

/// On a GPU: a call for each *run*, the rows along one dimension, which have a pitch in the keys and in the
/// results.
pub(crate) struct RowRuns {
    /// The other dimensions.
    other_dims: Dims<BatchDim>,
    /// The rows of the results from one row of a run to the next.
    pub(super) output_row_stride: usize,
}

/// On a GPU: one call for evenly spaced rows among which are those of the view. Its results are copied to
/// their places. So a permuted view, or one that lacks few rows, gets the launch of the whole array.
pub(crate) struct RowSuperset {
    /// How many rows the call has.
    pub(crate) row_count: usize,
    /// For each dimension of the keys, the rows of the call from one element to the next. Along a row it is
    /// 0.
    row_strides: Dims,
    dim: usize,
}

/// The call whose keys are in question.
#[derive(Clone, Copy)]
pub(crate) struct UnevenCall {
    pub(crate) dim: usize,
    pub(crate) k: usize,
    pub(crate) is_on_gpu: bool,
    /// Whether a result has one element for each row. The engines write these without gaps.
    pub(crate) has_row_results: bool,
}

/// A dimension of the rows, or neighbouring ones that have a common pitch.
#[derive(Clone, Copy)]
struct BatchDim {
    count: usize,
    /// In elements of the keys.
    pitch: usize,
    /// The same in rows of the results.
    output_row_stride: usize,
}

/// All rows of a view.
struct UnevenRows {
    /// The innermost is the first.
    batch_dims: Dims<BatchDim>,
    row_count: usize,
    length: usize,
    stride: usize,
    row_bytes: usize,
}

impl UnevenStrategy {
    /// For a view that [`RowLayout::in_place`] has refused: the rows of each call, and what else it takes. None if
    /// the keys must be copied, or if that is much faster.
    #[cold]
    pub(crate) fn choose(x: StridedView<'_>, demand: UnevenCall) -> Option<(RowLayout, Self)> {
        let all =
            UnevenRows::from_view(x, demand.dim).filter(|all| all.bytes() >= MIN_BYTES_TO_READ_IN_PLACE)?;
        if demand.is_on_gpu {
            return all.choose_gpu_strategy(x, demand);
        }
        let dimensions = all.batch_dims.iter().map(|level| [level.count, level.pitch]).collect();
        Some((all.pitched_layout(all.row_count, 0), Self::MultiDim(dimensions)))
    }

    pub(crate) fn as_multi_dim(&self) -> Option<&[[usize; 2]]> {
        if let Self::MultiDim(dimensions) = self { Some(dimensions) } else { None }
    }

    pub(crate) const fn as_runs(&self) -> Option<&RowRuns> {
        if let Self::Runs(runs) = self { Some(runs) } else { None }
    }

    pub(crate) const fn as_superset(&self) -> Option<&RowSuperset> {
        if let Self::Superset(cover) = self { Some(cover) } else { None }
    }

    /// What a plan must add, which describes one call of the engine.
    pub(super) fn plan_note(&self) -> String {
        match self {
            Self::MultiDim(_) => String::new(),
            Self::Runs(runs) => format!("\nx is read in place, by {} such calls", runs.count()),
            Self::Superset(_) => "\nx is read in place, with any rows between its own".into(),
        }
    }
}

/// For a job, whose rows have further arguments: one call in which each row has a start. It takes a view that
/// [`RowLayout::in_place`] has refused along the last dimension, and gives its rows, and the count and the pitch
/// in keys of each dimension that numbers them, the innermost first.
///
/// None if a start would lie between two keys, or if a copy is faster.
#[cold]
pub(crate) fn layout_with_row_starts(
    x: StridedView<'_>,
    is_on_gpu: bool,
) -> Option<(RowLayout, Vec<(usize, usize)>)> {
    let all = UnevenRows::from_view(x, x.shape.len() - 1)
        .filter(|all| all.bytes() >= MIN_BYTES_TO_READ_IN_PLACE)?;
    // The framework counts along each dimension, and adds up.
    let is_slower = is_on_gpu && 2 * all.batch_dims.len() * LAUNCH_COST_BYTES > all.copy_cost();
    if is_slower || all.batch_dims.iter().any(|level| level.pitch % all.stride != 0) {
        return None;
    }
    let dimensions = all.batch_dims.iter().map(|level| (level.count, level.pitch / all.stride)).collect();
    Some((all.pitched_layout(all.row_count, 0), dimensions))
}

impl UnevenRows {
    /// None if it has no rows to step through, or each repeats one key.
    fn from_view(x: StridedView<'_>, dim: usize) -> Option<Self> {
        let stride = x.merged_stride(dim..dim + 1).filter(|&stride| stride > 0)?;
        let (mut batch_dims, mut row_count) = (Dims::<BatchDim>::new(), 1usize);
        for other in (0..x.shape.len()).rev().filter(|&other| other != dim && x.shape[other] > 1) {
            let pitch = x.merged_stride(other..other + 1)?;
            let output_row_stride = row_count;
            row_count = row_count.checked_mul(x.shape[other])?;
            match batch_dims.last_mut() {
                Some(inner) if inner.pitch.checked_mul(inner.count) == Some(pitch) => {
                    inner.count *= x.shape[other];
                }
                _ => batch_dims.push(BatchDim { count: x.shape[other], pitch, output_row_stride }),
            }
        }
        let length = outer_length_inner(x.shape, dim)[1];
        let row_bytes = length.checked_mul(dtype::size(x.buffer.dtype))?;
        (!batch_dims.is_empty()).then_some(Self { batch_dims, row_count, length, stride, row_bytes })
    }

    const fn bytes(&self) -> usize {
        self.row_count.saturating_mul(self.row_bytes)
    }

    /// It reads and writes the keys. That counts twice, since it also takes their memory.
    const fn copy_cost(&self) -> usize {
        self.bytes().saturating_mul(2).saturating_add(LAUNCH_COST_BYTES).saturating_mul(2)
    }

    fn pitched_layout(&self, count: usize, pitch: usize) -> RowLayout {
        RowLayout::Pitched { count, length: self.length, pitch, stride: self.stride }
    }

    /// The way that adds the least to the time of a dense call. It is counted as [`LAUNCH_COST_BYTES`] is.
    fn choose_gpu_strategy(
        &self,
        x: StridedView<'_>,
        demand: UnevenCall,
    ) -> Option<(RowLayout, UnevenStrategy)> {
        /// A selection also leaves a part of the GPU idle at its start and its end.
        const CALL_COST_BYTES: usize = 20 * MIB;
        const ITEM_BYTES: usize = 12;
        // The fast path takes a copy of keys with gaps, but not the keys.
        if self.stride != 1 {
            return None;
        }
        let candidates = if demand.has_row_results { 1 } else { self.batch_dims.len() };
        // Of equal ones the innermost, whose rows are the nearest in the results.
        let longest = (0..candidates).rev().max_by_key(|&level| self.batch_dims[level].count)?;
        let pitch = self.batch_dims.iter().fold(0, |pitch, level| gcd(pitch, level.pitch)).max(1);
        let row_count =
            1 + self.batch_dims.iter().map(|level| (level.count - 1) * (level.pitch / pitch)).sum::<usize>();

        let surplus = row_count.saturating_sub(self.row_count).saturating_mul(self.row_bytes);
        let results = row_count.saturating_mul(demand.k).saturating_mul(ITEM_BYTES);
        let by_cover =
            surplus.saturating_add(results.saturating_mul(2)).saturating_add(2 * LAUNCH_COST_BYTES);
        let by_runs = (self.row_count / self.batch_dims[longest].count - 1).saturating_mul(CALL_COST_BYTES);
        let by_copy = self.copy_cost();
        if by_cover <= by_runs.min(by_copy) && i32::try_from(row_count).is_ok() {
            let step = |other| {
                let is_of_rows = other != demand.dim && x.shape[other] > 1;
                x.merged_stride(other..other + 1).filter(|_| is_of_rows).map_or(0, |step| step / pitch)
            };
            let cover = RowSuperset {
                row_count,
                row_strides: (0..x.shape.len()).map(step).collect(),
                dim: demand.dim,
            };
            return Some((self.pitched_layout(row_count, pitch), UnevenStrategy::Superset(cover)));
        }
        (by_runs <= by_copy).then(|| self.split_into_runs(longest))
    }

    fn split_into_runs(&self, level: usize) -> (RowLayout, UnevenStrategy) {
        let mut other_dims = self.batch_dims.clone();
        let BatchDim { count, pitch, output_row_stride } = other_dims.remove(level);
        (self.pitched_layout(count, pitch), UnevenStrategy::Runs(RowRuns { other_dims, output_row_stride }))
    }
}

impl RowRuns {
    fn count(&self) -> usize {
        self.other_dims.iter().map(|level| level.count).product()
    }

    /// For each run its first element of the keys, and its first row of the results.
    pub(super) fn starts(&self) -> impl Iterator<Item = (usize, usize)> {
        (0..self.count()).map(|mut rest| {
            self.other_dims.iter().fold((0, 0), |(element, row), level| {
                let nth = rest % level.count;
                rest /= level.count;
                (element + nth * level.pitch, row + nth * level.output_row_stride)
            })
        })
    }
}

impl RowSuperset {
    /// The strides at which the results of the view lie among those of the call, which has `k` in a row.
    pub(crate) fn item_output_strides(&self, k: usize) -> Dims {
        let stride = |(dim, &step): (usize, &usize)| if dim == self.dim { 1 } else { step * k };
        self.row_strides.iter().enumerate().map(stride).collect()
    }

    /// The same for a result with one element for each row.
    pub(super) fn row_output_strides(&self) -> Dims {
        let mut strides = self.row_strides.clone();
        strides.remove(self.dim);
        strides
    }
}

const fn gcd(one: usize, other: usize) -> usize {
    if other == 0 { one } else { gcd(other, one % other) }
}
