//! The keys of a call, and the shapes of its results.

use super::options::{IndexOffsets, Lengths, Options, Tables};
use super::ragged::Ragged;
use super::rows::{Reading, Rows, around};
use super::uneven::{Cover, Problem, Uneven};
use crate::argument::Argument;
use crate::array::{Array, Device, Dims};
use crate::buffer::Buffer;
use crate::error::{raised, raised_for};
use crate::inputs::{Elements, Inputs, Table, element_count};
use crate::wording::RowNames;
use cluster_topk::args::LIMIT;
use cluster_topk::numbers::{self, Cut, within_limits};
use pyo3::exceptions::{PyIndexError, PyValueError};
use pyo3::prelude::*;

pub(super) struct Keys<'py> {
    pub(super) buffer: Buffer,
    pub(super) rows: Rows,
    /// What else it takes to read them, if those of `x` are not evenly spaced. Boxed, since few calls have
    /// it.
    pub(super) uneven: Option<Box<Uneven>>,
    /// How the only row is cut, if it is.
    pub(super) ragged: Option<Ragged>,
    pub(super) tables: Tables,
    /// The array of the buffer, if that is not `x`.
    pub(super) copy: Option<Array<'py>>,
    /// The dimension of the results that has the `k` items of a row.
    pub(super) dim: usize,
    pub(super) k: usize,
    /// That of the results with items.
    pub(super) shape: Dims,
    /// That of the results with an element for each row.
    pub(super) of_rows: Dims,
    /// Whether a row may have fewer than `k` items.
    pub(super) may_be_short: bool,
    /// Whether the engine writes `dim` as the last dimension, which it is not.
    pub(super) is_moved: bool,
    /// Whether the caller has given the rows lengths, in any form.
    pub(super) has_lengths: bool,
    /// Whether the framework's kernels have cut the rows to their page table.
    pub(super) is_cut_first: bool,
}

/// What the function and its results mean for the keys.
pub(super) struct Terms {
    /// Whether `k` may exceed the length of the rows.
    pub(super) may_exceed: bool,
    /// See [`Problem`].
    pub(super) has_row_results: bool,
}

impl<'py> Keys<'py> {
    /// Takes the options that say where the rows are, and which of their keys count.
    #[inline]
    pub(super) fn of(
        inputs: &mut Inputs<'_, 'py>,
        x: &Array<'py>,
        options: &mut Options<'py>,
        [dim, k]: [i128; 2],
        Terms { may_exceed, has_row_results }: Terms,
    ) -> PyResult<Self> {
        let mut ragged = Ragged::of(options, inputs, x)?;
        let large = if may_exceed || ragged.is_some() { LargeK::Padded } else { LargeK::LeftToSelect };
        let (dim, k) = checked(&x.shape, dim, k, large)?;
        let (mut shape, mut of_rows) = (Dims::new(), Dims::new());
        if let Some(ragged) = ragged {
            shape.push(ragged.count());
            of_rows.push(ragged.count());
        }
        for (other, &length) in x.shape.iter().enumerate() {
            shape.push(if other == dim { k } else { length });
            if other != dim {
                of_rows.push(length);
            }
        }
        let longest = match (ragged, &options.max_length) {
            // Their offsets decide, and the library checks those.
            (Some(_), _) => 0,
            (None, Some(most)) => most.count()?.min(around(&x.shape, dim)[1]),
            (None, None) => around(&x.shape, dim)[1],
        };
        within_limits(element_count(&of_rows), longest).map_err(raised)?;
        let mut tables = options.tables(inputs, &of_rows, (&x.shape, dim), ragged.is_some())?;
        let has_lengths = tables.lengths.is_some() || ragged.is_some();
        let [_, length, inner] = around(&x.shape, dim);
        let mut is_cut_first = false;
        if x.device == Device::Cpu {
            // SAFETY: they are live arrays on the CPU, and this thread has the GIL.
            unsafe { check_starts(&tables, &of_rows, length) }?;
        } else {
            is_cut_first = cut_to_pages(inputs, options, &of_rows, (&mut tables, &mut ragged))?;
            // The CPU refuses a row that leaves its mask.
            if let Some(keys) = tables.mask.map(Table::masked_keys) {
                tables.lengths = tables.lengths.map(|all| Lengths { most: all.most.min(keys), ..all });
                ragged = ragged.map(|rows| rows.cut_to(keys));
            }
        }
        let reading =
            if tables.starts.is_some() || tables.lengths.is_some() { Reading::Rows } else { Reading::Any };
        let may_be_short = tables.lengths.is_some()
            || tables.ks.is_some()
            || tables.mask.is_some()
            || tables.skips_negative_infinity
            || ragged.is_some()
            || k > length;
        // What an option has for each row would have to follow the rows of each call.
        let is_plain = !may_be_short && k > 0 && tables.index_offsets.is_none() && tables.pages.is_none();
        let demand = Problem { dim, k, is_on_gpu: x.device != Device::Cpu, has_row_results };
        let (rows, buffer, uneven, copy) =
            if let Some((rows, buffer)) = x.view().and_then(|x| Rows::in_place(x, dim, reading)) {
                (rows, buffer, None, None)
            } else if let Some(view) = x.view().filter(|_| is_plain)
                && let Some((rows, uneven)) = Uneven::of(view, demand)
            {
                (rows, view.buffer, Some(Box::new(uneven)), None)
            } else {
                let (rows, buffer, copy) = Rows::of(inputs.framework, x, dim, reading)?;
                (rows, buffer, None, copy)
            };
        // The results of ragged rows have one more dimension in front.
        let dim = if ragged.is_some() { dim + 1 } else { dim };
        let is_moved = inner > 1
            && matches!(rows, Rows::Pitched { .. })
            && uneven.as_deref().and_then(Uneven::cover).is_none();
        Ok(Self {
            buffer,
            rows,
            uneven,
            ragged,
            tables,
            copy,
            dim,
            k,
            shape,
            of_rows,
            may_be_short,
            is_moved,
            has_lengths,
            is_cut_first,
        })
    }

    pub(super) fn row_names(&self) -> RowNames<'_> {
        self.tables.row_names(&self.of_rows)
    }

    pub(super) fn cover(&self) -> Option<&Cover> {
        self.uneven.as_ref()?.cover()
    }
}

/// Refuses a row that leaves the `length` of the array, before the array or its mask is copied.
///
/// # Safety
///
/// The buffers are those of live arrays in host memory, which nothing writes meanwhile.
unsafe fn check_starts(tables: &Tables, rows: &[usize], length: usize) -> PyResult<()> {
    let (Some(starts), Some(Lengths { sizes, are_ends, next_n, most })) = (tables.starts, tables.lengths)
    else {
        return Ok(());
    };
    // SAFETY: the caller's promise.
    let [starts, sizes] = [starts, sizes].map(|each| unsafe { each.integers() });
    let cut = Cut::Padded { sizes, starts: Some(starts), are_ends, next_n };
    let checked = numbers::Rows { count: element_count(rows), length, max_length: Some(most), cut }.check();
    checked.map_err(|error| raised_for(&error, tables.row_names(rows)))
}

/// Ends each row where its page table does, if an array has its offset, and says whether that is so. The
/// library cuts all other rows itself, without a launch.
fn cut_to_pages<'py>(
    inputs: &mut Inputs<'_, 'py>,
    options: &Options<'py>,
    rows: &[usize],
    (tables, ragged): (&mut Tables, &mut Option<Ragged>),
) -> PyResult<bool> {
    let (Some((table, page_size)), Some(IndexOffsets::Shared(_) | IndexOffsets::Rows(_)), Some(given)) =
        (tables.pages, tables.index_offsets, &options.given)
    else {
        return Ok(false);
    };
    let slots = table.width().saturating_mul(page_size).min(i64::MAX as usize);
    let (begins, sizes) = inputs.framework.rows_in_pages(given, rows, slots)?;
    let mut imported = |each| inputs.of_shape(Argument::new("lengths", each), rows, Elements::LIST_CAPACITY);
    let sizes = imported(sizes)?;
    if let (Some(ragged), Some(begins)) = (ragged, begins) {
        *ragged = ragged.between(imported(begins)?, sizes);
    } else {
        let most = tables.lengths.map_or(usize::MAX, |lengths| lengths.most);
        tables.lengths = Some(Lengths { sizes, are_ends: false, next_n: 1, most });
    }
    Ok(true)
}

/// What a function makes of a `k` above the length of the rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LargeK {
    Padded,
    /// It is refused, but `select` would take the call.
    LeftToSelect,
    Refused,
}

/// The dimension, counted from the front, and `k`.
pub(crate) fn checked(shape: &[usize], dim: i128, k: i128, large: LargeK) -> PyResult<(usize, usize)> {
    let dims = shape.len().max(1) as i128;
    if !(-dims..dims).contains(&dim) {
        return Err(PyIndexError::new_err(format!(
            "dim is {dim}: it must be from {} to {}",
            -dims,
            dims - 1
        )));
    }
    let dim = if dim < 0 { dim + dims } else { dim } as usize;
    if k < 0 {
        return Err(PyValueError::new_err(format!("k is {k}: it must not be negative")));
    }
    // A result without dimensions has no room for padding.
    let large = if shape.is_empty() { LargeK::Refused } else { large };
    let (most, why) = match large {
        LargeK::Padded => (LIMIT as usize, ""),
        LargeK::LeftToSelect => {
            (shape[dim], ", the length of a row. select takes a larger k, and pads its results")
        }
        LargeK::Refused => (around(shape, dim)[1], ", the length of a row"),
    };
    if k > most as i128 {
        return Err(PyValueError::new_err(format!("k is {k}: it must be at most {most}{why}")));
    }
    // As in torch: a result without dimensions has an element even if k is 0.
    Ok((dim, if shape.is_empty() { 1 } else { k as usize }))
}
