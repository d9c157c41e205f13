//! The keys of a call, and the shapes of its results.

use super::options::{IndexOffsets, Options, RowLengths, RowOptions};
use super::ragged::RaggedRows;
use super::rows::{AllowedLayouts, RowLayout, outer_length_inner};
use super::uneven::{RowSuperset, UnevenCall, UnevenStrategy};
use crate::argument::Argument;
use crate::array::{Array, Device, Dims};
use crate::buffer::Buffer;
use crate::error::{to_py_err, to_py_err_with_rows};
use crate::inputs::{CallInputs, DtypeRule, RowTable, element_count};
use crate::messages::RowLabels;
use cluster_topk::args::LIMIT;
use cluster_topk::partial_checks::{self, LayoutToCheck, check_shape_limits};
use pyo3::exceptions::{PyIndexError, PyValueError};
use pyo3::prelude::*;

pub(super) struct SelectionKeys<'py> {
    pub(super) buffer: Buffer,
    pub(super) rows: RowLayout,
    /// What else it takes to read them, if those of `x` are not evenly spaced. Boxed, since few calls have
    /// it.
    pub(super) uneven: Option<Box<UnevenStrategy>>,
    /// How the only row is cut, if it is.
    pub(super) ragged: Option<RaggedRows>,
    pub(super) row_options: RowOptions,
    /// The array of the buffer, if that is not `x`.
    pub(super) copy: Option<Array<'py>>,
    /// The dimension of the results that has the `k` items of a row.
    pub(super) dim: usize,
    pub(super) k: usize,
    /// That of the results with items.
    pub(super) item_shape: Dims,
    /// That of the results with an element for each row.
    pub(super) batch_shape: Dims,
    /// Whether a row may have fewer than `k` items.
    pub(super) may_have_short_rows: bool,
    /// Whether the engine writes `dim` as the last dimension, which it is not.
    pub(super) is_dim_moved_last: bool,
    /// Whether the caller has given the rows lengths, in any form.
    pub(super) has_lengths: bool,
    /// Whether the framework's kernels have cut the rows to their page table.
    pub(super) is_clamped_by_framework: bool,
}

/// What the function and its results mean for the keys.
pub(super) struct CallProperties {
    /// Whether `k` may exceed the length of the rows.
    pub(super) allows_large_k: bool,
    /// See [`UnevenCall`].
    pub(super) has_row_results: bool,
}

impl<'py> SelectionKeys<'py> {
    /// Takes the options that say where the rows are, and which of their keys count.
    #[inline]
    pub(super) fn import(
        inputs: &mut CallInputs<'_, 'py>,
        x: &Array<'py>,
        options: &mut Options<'py>,
        [dim, k]: [i128; 2],
        CallProperties { allows_large_k, has_row_results }: CallProperties,
    ) -> PyResult<Self> {
        let mut ragged = RaggedRows::from_options(options, inputs, x)?;
        let large = if allows_large_k || ragged.is_some() {
            LargeKPolicy::Pad
        } else {
            LargeKPolicy::RejectAndSuggestSelect
        };
        let (dim, k) = checked_dim_and_k(&x.shape, dim, k, large)?;
        let (mut item_shape, mut batch_shape) = (Dims::new(), Dims::new());
        if let Some(ragged) = ragged {
            item_shape.push(ragged.row_count());
            batch_shape.push(ragged.row_count());
        }
        for (other, &length) in x.shape.iter().enumerate() {
            item_shape.push(if other == dim { k } else { length });
            if other != dim {
                batch_shape.push(length);
            }
        }
        let longest = match (ragged, &options.max_length) {
            // Their offsets decide, and the library checks those.
            (Some(_), _) => 0,
            (None, Some(most)) => most.to_usize()?.min(outer_length_inner(&x.shape, dim)[1]),
            (None, None) => outer_length_inner(&x.shape, dim)[1],
        };
        check_shape_limits(element_count(&batch_shape), longest).map_err(to_py_err)?;
        let mut row_options =
            options.import_row_options(inputs, &batch_shape, (&x.shape, dim), ragged.is_some())?;
        let has_lengths = row_options.lengths.is_some() || ragged.is_some();
        let [_, length, inner] = outer_length_inner(&x.shape, dim);
        let mut is_clamped_by_framework = false;
        if x.device == Device::Cpu {
            // SAFETY: they are live arrays on the CPU, and this thread has the GIL.
            unsafe { check_starts(&row_options, &batch_shape, length) }?;
        } else {
            is_clamped_by_framework =
                clamp_to_page_table(inputs, options, &batch_shape, (&mut row_options, &mut ragged))?;
            // The CPU refuses a row that leaves its mask.
            if let Some(keys) = row_options.mask.map(RowTable::max_masked_keys) {
                row_options.lengths =
                    row_options.lengths.map(|all| RowLengths { max_length: all.max_length.min(keys), ..all });
                ragged = ragged.map(|rows| rows.clamp_length(keys));
            }
        }
        let reading = if row_options.starts.is_some() || row_options.lengths.is_some() {
            AllowedLayouts::PitchedOnly
        } else {
            AllowedLayouts::Any
        };
        let may_have_short_rows = row_options.lengths.is_some()
            || row_options.ks.is_some()
            || row_options.mask.is_some()
            || row_options.skips_negative_infinity
            || ragged.is_some()
            || k > length;
        // What an option has for each row would have to follow the rows of each call.
        let is_plain = !may_have_short_rows
            && k > 0
            && row_options.index_offsets.is_none()
            && row_options.pages.is_none();
        let demand = UnevenCall { dim, k, is_on_gpu: x.device != Device::Cpu, has_row_results };
        let (rows, buffer, uneven, copy) =
            if let Some((rows, buffer)) = x.view().and_then(|x| RowLayout::try_from_view(x, dim, reading)) {
                (rows, buffer, None, None)
            } else if let Some(view) = x.view().filter(|_| is_plain)
                && let Some((rows, uneven)) = UnevenStrategy::choose(view, demand)
            {
                (rows, view.buffer, Some(Box::new(uneven)), None)
            } else {
                let (rows, buffer, copy) = RowLayout::view_or_copy(inputs.framework, x, dim, reading)?;
                (rows, buffer, None, copy)
            };
        // The results of ragged rows have one more dimension in front.
        let dim = if ragged.is_some() { dim + 1 } else { dim };
        let is_dim_moved_last = inner > 1
            && matches!(rows, RowLayout::Pitched { .. })
            && uneven.as_deref().and_then(UnevenStrategy::as_superset).is_none();
        Ok(Self {
            buffer,
            rows,
            uneven,
            ragged,
            row_options,
            copy,
            dim,
            k,
            item_shape,
            batch_shape,
            may_have_short_rows,
            is_dim_moved_last,
            has_lengths,
            is_clamped_by_framework,
        })
    }

    pub(super) fn row_names(&self) -> RowLabels<'_> {
        self.row_options.row_names(&self.batch_shape)
    }

    pub(super) fn superset(&self) -> Option<&RowSuperset> {
        self.uneven.as_ref()?.as_superset()
    }
}

/// Refuses a row that leaves the `length` of the array, before the array or its mask is copied.
///
/// # Safety
///
/// The buffers are those of live arrays in host memory, which nothing writes meanwhile.
unsafe fn check_starts(tables: &RowOptions, rows: &[usize], length: usize) -> PyResult<()> {
    let (Some(starts), Some(RowLengths { sizes, are_ends: sizes_are_ends, next_n, max_length: most })) =
        (tables.starts, tables.lengths)
    else {
        return Ok(());
    };
    // SAFETY: the caller's promise.
    let [starts, sizes] = [starts, sizes].map(|each| unsafe { each.as_integers() });
    let layout = LayoutToCheck::Padded { sizes, starts: Some(starts), sizes_are_ends, next_n };
    let checked =
        partial_checks::RowsToCheck { count: element_count(rows), length, max_length: Some(most), layout }
            .check();
    checked.map_err(|error| to_py_err_with_rows(&error, tables.row_names(rows)))
}

/// Ends each row where its page table does, if an array has its offset, and says whether that is so. The
/// library cuts all other rows itself, without a launch.
fn clamp_to_page_table<'py>(
    inputs: &mut CallInputs<'_, 'py>,
    options: &Options<'py>,
    rows: &[usize],
    (tables, ragged): (&mut RowOptions, &mut Option<RaggedRows>),
) -> PyResult<bool> {
    let (Some((table, page_size)), Some(IndexOffsets::Shared(_) | IndexOffsets::PerRow(_)), Some(given)) =
        (tables.pages, tables.index_offsets, &options.given)
    else {
        return Ok(false);
    };
    let slots = table.width().saturating_mul(page_size).min(i64::MAX as usize);
    let (begins, sizes) = inputs.framework.clamp_to_page_table(given, rows, slots)?;
    let mut imported =
        |each| inputs.import_with_shape(Argument::new("lengths", each), rows, DtypeRule::OFFSETS);
    let sizes = imported(sizes)?;
    if let (Some(ragged), Some(begins)) = (ragged, begins) {
        *ragged = ragged.with_windows(imported(begins)?, sizes);
    } else {
        let most = tables.lengths.map_or(usize::MAX, |lengths| lengths.max_length);
        tables.lengths = Some(RowLengths { sizes, are_ends: false, next_n: 1, max_length: most });
    }
    Ok(true)
}

/// What a function makes of a `k` above the length of the rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LargeKPolicy {
    Pad,
    /// It is refused, but `select` would take the call.
    RejectAndSuggestSelect,
    Reject,
}

/// The dimension, counted from the front, and `k`.
pub(crate) fn checked_dim_and_k(
    shape: &[usize],
    dim: i128,
    k: i128,
    large: LargeKPolicy,
) -> PyResult<(usize, usize)> {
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
    let large = if shape.is_empty() { LargeKPolicy::Reject } else { large };
    let (most, why) = match large {
        LargeKPolicy::Pad => (LIMIT as usize, ""),
        LargeKPolicy::RejectAndSuggestSelect => {
            (shape[dim], ", the length of a row. select takes a larger k, and pads its results")
        }
        LargeKPolicy::Reject => (outer_length_inner(shape, dim)[1], ", the length of a row"),
    };
    if k > most as i128 {
        return Err(PyValueError::new_err(format!("k is {k}: it must be at most {most}{why}")));
    }
    // As in torch: a result without dimensions has an element even if k is 0.
    Ok((dim, if shape.is_empty() { 1 } else { k as usize }))
}
