//! The keys of a selection: how the engine reads `x`, and the shapes of the results.

use super::booleans::UnpackedMask;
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

/// The input `x` of a selection, as the engine reads it.
pub(super) struct SelectionKeys<'py> {
    pub(super) buffer: Buffer,
    pub(super) rows: RowLayout,
    /// How the rows are read if they are not evenly spaced. It is boxed because few calls need it.
    pub(super) uneven: Option<Box<UnevenStrategy>>,
    /// The ragged rows into which a one-dimensional `x` is divided, if any.
    pub(super) ragged: Option<RaggedRows>,
    pub(super) row_options: RowOptions,
    /// The caller's boolean mask, if it is to be read in place as an [`UnpackedMask`]. It is kept so that it
    /// can still be packed if the library cannot read booleans in this call.
    pub(super) mask_to_pack: Option<Argument<'py>>,
    /// The copy of `x` that owns `buffer`, if `x` had to be copied.
    pub(super) copy: Option<Array<'py>>,
    /// The dimension of the results along which a row's `k` items are stored.
    pub(super) dim: usize,
    pub(super) k: usize,
    /// The shape of the results that have `k` items per row.
    pub(super) item_shape: Dims,
    /// The shape of the results that have one element per row.
    pub(super) batch_shape: Dims,
    /// Whether a row may have fewer than `k` items.
    pub(super) may_have_short_rows: bool,
    /// Whether the engine writes the items along the last dimension although `dim` is not the last. They must
    /// then be copied into the results.
    pub(super) is_dim_moved_last: bool,
    /// Whether the caller has given row lengths in any form, including ends and offsets.
    pub(super) has_lengths: bool,
    /// Whether [`clamp_to_page_table`] has limited the row lengths, which it does with the framework's own
    /// kernels.
    pub(super) is_clamped_by_framework: bool,
}

/// The properties of a call that affect how its keys are imported.
pub(super) struct CallProperties {
    /// Whether `k` may exceed the length of the rows.
    pub(super) allows_large_k: bool,
    /// Whether any result has one element per row.
    pub(super) has_row_results: bool,
    /// Whether the call comes from `prepare_select`, which only loads the kernels for calls of other shapes.
    /// Those calls may need a packed mask, so a boolean mask is never read in place.
    pub(super) is_preparation: bool,
}

impl<'py> SelectionKeys<'py> {
    /// Determines how the engine reads `x`, and copies `x` if necessary. Consumes the `options` that say
    /// where the rows are, which keys are eligible, and how indices are mapped.
    #[inline]
    pub(super) fn import(
        inputs: &mut CallInputs<'_, 'py>,
        x: &Array<'py>,
        options: &mut Options<'py>,
        [dim, k]: [i128; 2],
        CallProperties { allows_large_k, has_row_results, is_preparation }: CallProperties,
    ) -> PyResult<Self> {
        let mut ragged = RaggedRows::from_options(options, inputs, x)?;
        let large_k_policy = if allows_large_k || ragged.is_some() {
            LargeKPolicy::Pad
        } else {
            LargeKPolicy::RejectAndSuggestSelect
        };
        let (dim, k) = checked_dim_and_k(&x.shape, dim, k, large_k_policy)?;
        let (mut item_shape, mut batch_shape) = (Dims::new(), Dims::new());
        if let Some(ragged) = ragged {
            item_shape.push(ragged.row_count());
            batch_shape.push(ragged.row_count());
        }
        for (axis, &length) in x.shape.iter().enumerate() {
            item_shape.push(if axis == dim { k } else { length });
            if axis != dim {
                batch_shape.push(length);
            }
        }
        let max_row_length = match (ragged, &options.max_length) {
            // The offsets determine the lengths of ragged rows, and the library checks the offsets.
            (Some(_), _) => 0,
            (None, Some(max_length)) => max_length.to_usize()?.min(outer_length_inner(&x.shape, dim)[1]),
            (None, None) => outer_length_inner(&x.shape, dim)[1],
        };
        check_shape_limits(element_count(&batch_shape), max_row_length).map_err(to_py_err)?;
        let allows_unpacked_mask =
            ragged.is_none() && options.starts.is_none() && options.mask_rows.is_none();
        let unpacked_mask = match &options.mask {
            Some(mask) if allows_unpacked_mask && !is_preparation => {
                UnpackedMask::try_import(inputs, mask, x, dim, k)?
            }
            _ => None,
        };
        let mask_to_pack = options.mask.take_if(|_| unpacked_mask.is_some());
        let mut row_options =
            options.import_row_options(inputs, &batch_shape, (&x.shape, dim), ragged.is_some())?;
        row_options.unpacked_mask = unpacked_mask;
        let has_lengths = row_options.lengths.is_some() || ragged.is_some();
        let [_, length, inner] = outer_length_inner(&x.shape, dim);
        let mut is_clamped_by_framework = false;
        if x.device == Device::Cpu {
            // SAFETY: `inputs` keeps the starts and lengths alive, they are on the CPU like `x`, and the GIL
            // is held.
            unsafe { check_starts(&row_options, &batch_shape, length) }?;
        } else {
            is_clamped_by_framework =
                clamp_to_page_table(inputs, options, &batch_shape, (&mut row_options, &mut ragged))?;
            // The CPU engine rejects a row that is longer than its mask. A kernel cannot, so on a GPU such a
            // row is truncated.
            if let Some(mask_length) = row_options.mask.map(RowTable::max_masked_keys) {
                row_options.lengths = row_options
                    .lengths
                    .map(|lengths| RowLengths { max_length: lengths.max_length.min(mask_length), ..lengths });
                ragged = ragged.map(|rows| rows.clamp_length(mask_length));
            }
        }
        let allowed_layouts = if row_options.starts.is_some() || row_options.lengths.is_some() {
            AllowedLayouts::PitchedOnly
        } else {
            AllowedLayouts::Any
        };
        let may_have_short_rows = row_options.lengths.is_some()
            || row_options.ks.is_some()
            || row_options.mask.is_some()
            || unpacked_mask.is_some()
            || row_options.skips_negative_infinity
            || ragged.is_some()
            || k > length;
        // Uneven rows, which have no common pitch, may be split into several calls, or read together with
        // extra rows. Per-row options would not match those rows, so only calls without such options read
        // uneven rows in place.
        let allows_uneven_rows = !may_have_short_rows
            && k > 0
            && row_options.index_offsets.is_none()
            && row_options.pages.is_none();
        let uneven_call = UnevenCall { dim, k, is_on_gpu: x.device != Device::Cpu, has_row_results };
        // Read `x` in place as evenly spaced rows, or else as uneven rows, or else copy it.
        let (rows, buffer, uneven, copy) = if let Some((rows, buffer)) =
            x.view().and_then(|x| RowLayout::try_from_view(x, dim, allowed_layouts))
        {
            (rows, buffer, None, None)
        } else if let Some(view) = x.view().filter(|_| allows_uneven_rows)
            && let Some((rows, uneven)) = UnevenStrategy::choose(view, uneven_call)
        {
            (rows, view.buffer, Some(Box::new(uneven)), None)
        } else {
            let (rows, buffer, copy) = RowLayout::view_or_copy(inputs.framework, x, dim, allowed_layouts)?;
            (rows, buffer, None, copy)
        };
        // The results of ragged rows have an extra leading dimension, which numbers the rows.
        let dim = if ragged.is_some() { dim + 1 } else { dim };
        // `inner` is the product of the dimensions after `dim`. If it exceeds 1, a row's items are strided in
        // the results, but the engine writes the items of pitched rows consecutively. The results of a
        // superset are copied out through their own strides instead.
        let is_dim_moved_last = inner > 1
            && matches!(rows, RowLayout::Pitched { .. })
            && uneven.as_deref().and_then(UnevenStrategy::as_superset).is_none();
        Ok(Self {
            buffer,
            rows,
            uneven,
            ragged,
            row_options,
            mask_to_pack,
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

    pub(super) fn row_labels(&self) -> RowLabels<'_> {
        self.row_options.row_labels(&self.batch_shape)
    }

    /// Returns the larger set of rows that the engine processes, if `x` is read as a [`RowSuperset`].
    pub(super) fn superset(&self) -> Option<&RowSuperset> {
        self.uneven.as_ref()?.as_superset()
    }
}

/// Rejects a row that, counted from its entry in `starts`, extends beyond `length`, the row length of the
/// array. The library would reject it too, but only after the array had been copied.
///
/// # Safety
///
/// The starts and lengths in `row_options` must be in live host memory that nothing writes during the call.
unsafe fn check_starts(row_options: &RowOptions, batch_shape: &[usize], length: usize) -> PyResult<()> {
    let (Some(starts), Some(RowLengths { sizes, are_ends: sizes_are_ends, next_n, max_length })) =
        (row_options.starts, row_options.lengths)
    else {
        return Ok(());
    };
    // SAFETY: the caller guarantees that both buffers are in live host memory that nothing writes.
    let [starts, sizes] = [starts, sizes].map(|buffer| unsafe { buffer.as_integers() });
    let layout = LayoutToCheck::Padded { sizes, starts: Some(starts), sizes_are_ends, next_n };
    let count = element_count(batch_shape);
    let rows = partial_checks::RowsToCheck { count, length, max_length: Some(max_length), layout };
    rows.check().map_err(|error| to_py_err_with_rows(&error, row_options.row_labels(batch_shape)))
}

/// Limits each row to the keys whose index, plus the row's index offset, is covered by the page table. Does
/// nothing, and returns false, unless the call has a page table and `index_offsets` is an array.
///
/// The framework computes the new lengths, which takes extra launches. With a scalar offset or none, the
/// library shortens the rows itself at no cost.
fn clamp_to_page_table<'py>(
    inputs: &mut CallInputs<'_, 'py>,
    options: &Options<'py>,
    batch_shape: &[usize],
    (row_options, ragged): (&mut RowOptions, &mut Option<RaggedRows>),
) -> PyResult<bool> {
    let (Some((table, page_size)), Some(IndexOffsets::Shared(_) | IndexOffsets::PerRow(_)), Some(kwargs)) =
        (row_options.pages, row_options.index_offsets, &options.kwargs)
    else {
        return Ok(false);
    };
    // The number of keys that one row of the page table covers.
    let slots = table.width().saturating_mul(page_size).min(i64::MAX as usize);
    // `sizes` holds the ends of ragged rows, and the lengths of other rows.
    let (begins, sizes) = inputs.framework.clamp_to_page_table(kwargs, batch_shape, slots)?;
    let mut import_positions = |positions| {
        inputs.import_with_shape(Argument::new("lengths", positions), batch_shape, DtypeRule::OFFSETS)
    };
    let sizes = import_positions(sizes)?;
    if let (Some(ragged), Some(begins)) = (ragged, begins) {
        *ragged = ragged.with_windows(import_positions(begins)?, sizes);
    } else {
        let max_length = row_options.lengths.map_or(usize::MAX, |lengths| lengths.max_length);
        row_options.lengths = Some(RowLengths { sizes, are_ends: false, next_n: 1, max_length });
    }
    Ok(true)
}

/// How a function treats a `k` that exceeds the row length.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LargeKPolicy {
    /// Accept it, and pad the results.
    Pad,
    /// Reject it, with a message that suggests `select`.
    RejectAndSuggestSelect,
    /// Reject it, with a message that only states the limit.
    Reject,
}

/// Validates `dim` and `k` for an array of this `shape`, and returns them. A negative `dim` counts from the
/// end. A zero-dimensional array counts as one row of one key.
pub(crate) fn checked_dim_and_k(
    shape: &[usize],
    dim: i128,
    k: i128,
    large_k_policy: LargeKPolicy,
) -> PyResult<(usize, usize)> {
    let ndim = shape.len().max(1) as i128;
    if !(-ndim..ndim).contains(&dim) {
        return Err(PyIndexError::new_err(format!(
            "dim is {dim}: it must be from {} to {}",
            -ndim,
            ndim - 1
        )));
    }
    let dim = if dim < 0 { dim + ndim } else { dim } as usize;
    if k < 0 {
        return Err(PyValueError::new_err(format!("k is {k}: it must not be negative")));
    }
    // A zero-dimensional result has no space for padding.
    let large_k_policy = if shape.is_empty() { LargeKPolicy::Reject } else { large_k_policy };
    let (max_k, explanation) = match large_k_policy {
        LargeKPolicy::Pad => (LIMIT as usize, ""),
        LargeKPolicy::RejectAndSuggestSelect => {
            (shape[dim], ", the length of a row. select takes a larger k, and pads its results")
        }
        LargeKPolicy::Reject => (outer_length_inner(shape, dim)[1], ", the length of a row"),
    };
    if k > max_k as i128 {
        return Err(PyValueError::new_err(format!("k is {k}: it must be at most {max_k}{explanation}")));
    }
    // As in torch, a zero-dimensional result has one element even if `k` is 0.
    Ok((dim, if shape.is_empty() { 1 } else { k as usize }))
}
