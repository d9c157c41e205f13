//! Rows that have no common pitch, as in `x[:, :-1]` or `x.transpose(0, 1)`, and how an engine reads them in
//! place.

use super::rows::{Rows, around};
use crate::array::{Dims, View};
use crate::dtype;

const MIB: usize = 1 << 20;

/// Fewer bytes of keys are copied. The copy stays in a cache, and takes one launch on a GPU.
const FEWEST_BYTES: usize = MIB;

/// What the launch of a copy, or of a small kernel, adds to a call on a GPU. That is counted in bytes of keys
/// that the GPU reads meanwhile, and is an estimate.
const LAUNCH: usize = 8 * MIB;

pub(crate) enum Uneven {
    /// On the CPU: one call, with the count and the pitch of each dimension of the rows, the innermost first.
    Grid(Dims<[usize; 2]>),
    Runs(Runs),
    Cover(Cover),
}

/// On a GPU: a call for each *run*, the rows along one dimension, which have a pitch in the keys and in the
/// results.
pub(crate) struct Runs {
    /// The other dimensions.
    others: Dims<Level>,
    /// The rows of the results from one row of a run to the next.
    pub(super) result_step: usize,
}

/// On a GPU: one call for evenly spaced rows among which are those of the view. Its results are copied to
/// their places. So a permuted view, or one that lacks few rows, gets the launch of the whole array.
pub(crate) struct Cover {
    /// How many rows the call has.
    pub(crate) rows: usize,
    /// For each dimension of the keys, the rows of the call from one element to the next. Along a row it is
    /// 0.
    steps: Dims,
    dim: usize,
}

/// The call whose keys are in question.
#[derive(Clone, Copy)]
pub(crate) struct Problem {
    pub(crate) dim: usize,
    pub(crate) k: usize,
    pub(crate) is_on_gpu: bool,
    /// Whether a result has one element for each row. The engines write these without gaps.
    pub(crate) has_row_results: bool,
}

/// A dimension of the rows, or neighbouring ones that have a common pitch.
#[derive(Clone, Copy)]
struct Level {
    count: usize,
    /// In elements of the keys.
    pitch: usize,
    /// The same in rows of the results.
    result_step: usize,
}

/// All rows of a view.
struct Levels {
    /// The innermost is the first.
    levels: Dims<Level>,
    count: usize,
    length: usize,
    stride: usize,
    row_bytes: usize,
}

impl Uneven {
    /// For a view that [`Rows::in_place`] has refused: the rows of each call, and what else it takes. None if
    /// the keys must be copied, or if that is much faster.
    #[cold]
    pub(crate) fn of(x: View<'_>, demand: Problem) -> Option<(Rows, Self)> {
        let all = Levels::of(x, demand.dim).filter(|all| all.bytes() >= FEWEST_BYTES)?;
        if demand.is_on_gpu {
            return all.for_gpu(x, demand);
        }
        let dimensions = all.levels.iter().map(|level| [level.count, level.pitch]).collect();
        Some((all.rows(all.count, 0), Self::Grid(dimensions)))
    }

    pub(crate) fn grid(&self) -> Option<&[[usize; 2]]> {
        if let Self::Grid(dimensions) = self { Some(dimensions) } else { None }
    }

    pub(crate) const fn runs(&self) -> Option<&Runs> {
        if let Self::Runs(runs) = self { Some(runs) } else { None }
    }

    pub(crate) const fn cover(&self) -> Option<&Cover> {
        if let Self::Cover(cover) = self { Some(cover) } else { None }
    }

    /// What a plan must add, which describes one call of the engine.
    pub(super) fn note(&self) -> String {
        match self {
            Self::Grid(_) => String::new(),
            Self::Runs(runs) => format!("\nx is read in place, by {} such calls", runs.count()),
            Self::Cover(_) => "\nx is read in place, with any rows between its own".into(),
        }
    }
}

/// For a job, whose rows have further arguments: one call in which each row has a start. It takes a view that
/// [`Rows::in_place`] has refused along the last dimension, and gives its rows, and the count and the pitch
/// in keys of each dimension that numbers them, the innermost first.
///
/// None if a start would lie between two keys, or if a copy is faster.
#[cold]
pub(crate) fn by_starts(x: View<'_>, is_on_gpu: bool) -> Option<(Rows, Vec<(usize, usize)>)> {
    let all = Levels::of(x, x.shape.len() - 1).filter(|all| all.bytes() >= FEWEST_BYTES)?;
    // The framework counts along each dimension, and adds up.
    let is_slower = is_on_gpu && 2 * all.levels.len() * LAUNCH > all.cost_of_copy();
    if is_slower || all.levels.iter().any(|level| level.pitch % all.stride != 0) {
        return None;
    }
    let dimensions = all.levels.iter().map(|level| (level.count, level.pitch / all.stride)).collect();
    Some((all.rows(all.count, 0), dimensions))
}

impl Levels {
    /// None if it has no rows to step through, or each repeats one key.
    fn of(x: View<'_>, dim: usize) -> Option<Self> {
        let stride = x.step(dim..dim + 1).filter(|&stride| stride > 0)?;
        let (mut levels, mut count) = (Dims::<Level>::new(), 1usize);
        for other in (0..x.shape.len()).rev().filter(|&other| other != dim && x.shape[other] > 1) {
            let pitch = x.step(other..other + 1)?;
            let result_step = count;
            count = count.checked_mul(x.shape[other])?;
            match levels.last_mut() {
                Some(inner) if inner.pitch.checked_mul(inner.count) == Some(pitch) => {
                    inner.count *= x.shape[other];
                }
                _ => levels.push(Level { count: x.shape[other], pitch, result_step }),
            }
        }
        let length = around(x.shape, dim)[1];
        let row_bytes = length.checked_mul(dtype::size(x.buffer.dtype))?;
        (!levels.is_empty()).then_some(Self { levels, count, length, stride, row_bytes })
    }

    const fn bytes(&self) -> usize {
        self.count.saturating_mul(self.row_bytes)
    }

    /// It reads and writes the keys. That counts twice, since it also takes their memory.
    const fn cost_of_copy(&self) -> usize {
        self.bytes().saturating_mul(2).saturating_add(LAUNCH).saturating_mul(2)
    }

    fn rows(&self, count: usize, pitch: usize) -> Rows {
        Rows::Pitched { count, length: self.length, pitch, stride: self.stride }
    }

    /// The way that adds the least to the time of a dense call. It is counted as [`LAUNCH`] is.
    fn for_gpu(&self, x: View<'_>, demand: Problem) -> Option<(Rows, Uneven)> {
        /// A selection also leaves a part of the GPU idle at its start and its end.
        const CALL: usize = 20 * MIB;
        const ITEM_BYTES: usize = 12;
        // The fast path takes a copy of keys with gaps, but not the keys.
        if self.stride != 1 {
            return None;
        }
        let candidates = if demand.has_row_results { 1 } else { self.levels.len() };
        // Of equal ones the innermost, whose rows are the nearest in the results.
        let longest = (0..candidates).rev().max_by_key(|&level| self.levels[level].count)?;
        let pitch = self.levels.iter().fold(0, |pitch, level| common_divisor(pitch, level.pitch)).max(1);
        let rows =
            1 + self.levels.iter().map(|level| (level.count - 1) * (level.pitch / pitch)).sum::<usize>();

        let surplus = rows.saturating_sub(self.count).saturating_mul(self.row_bytes);
        let results = rows.saturating_mul(demand.k).saturating_mul(ITEM_BYTES);
        let by_cover = surplus.saturating_add(results.saturating_mul(2)).saturating_add(2 * LAUNCH);
        let by_runs = (self.count / self.levels[longest].count - 1).saturating_mul(CALL);
        let by_copy = self.cost_of_copy();
        if by_cover <= by_runs.min(by_copy) && i32::try_from(rows).is_ok() {
            let step = |other| {
                let is_of_rows = other != demand.dim && x.shape[other] > 1;
                x.step(other..other + 1).filter(|_| is_of_rows).map_or(0, |step| step / pitch)
            };
            let cover = Cover { rows, steps: (0..x.shape.len()).map(step).collect(), dim: demand.dim };
            return Some((self.rows(rows, pitch), Uneven::Cover(cover)));
        }
        (by_runs <= by_copy).then(|| self.runs(longest))
    }

    fn runs(&self, level: usize) -> (Rows, Uneven) {
        let mut others = self.levels.clone();
        let Level { count, pitch, result_step } = others.remove(level);
        (self.rows(count, pitch), Uneven::Runs(Runs { others, result_step }))
    }
}

impl Runs {
    fn count(&self) -> usize {
        self.others.iter().map(|level| level.count).product()
    }

    /// For each run its first element of the keys, and its first row of the results.
    pub(super) fn starts(&self) -> impl Iterator<Item = (usize, usize)> {
        (0..self.count()).map(|mut rest| {
            self.others.iter().fold((0, 0), |(element, row), level| {
                let nth = rest % level.count;
                rest /= level.count;
                (element + nth * level.pitch, row + nth * level.result_step)
            })
        })
    }
}

impl Cover {
    /// The strides at which the results of the view lie among those of the call, which has `k` in a row.
    pub(crate) fn strides_of_items(&self, k: usize) -> Dims {
        let stride = |(dim, &step): (usize, &usize)| if dim == self.dim { 1 } else { step * k };
        self.steps.iter().enumerate().map(stride).collect()
    }

    /// The same for a result with one element for each row.
    pub(super) fn strides_of_rows(&self) -> Dims {
        let mut strides = self.steps.clone();
        strides.remove(self.dim);
        strides
    }
}

const fn common_divisor(one: usize, other: usize) -> usize {
    if other == 0 { one } else { common_divisor(other, one % other) }
}
