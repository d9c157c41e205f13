//! Checks the values in a call's list arguments before they are copied to a GPU, where a kernel could only
//! clamp invalid values. `_functions/ranges.py` collects the arguments, and the library makes the checks.
//! Calls with a `DTensor` on the CPU are checked here too.
//!
//! An argument with the wrong type or shape is skipped here. It is rejected later, when it is imported.

use crate::argument::Object;
use crate::dtype::{self, INDEX_DTYPES};
use crate::error::{catch_panic, to_py_err, to_py_err_with_rows};
use crate::inputs::element_count;
use crate::jobs::min_allowed_k;
use crate::messages::RowLabels;
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
use cluster_topk::args::{DeferredSequence, LIMIT};
use cluster_topk::partial_checks::{
    LayoutToCheck, MaybeKnownIntegers, RowsToCheck, SelectionToCheck, TableToCheck, check_filters,
};
use cluster_topk::sampling::{Draw, filter_logits_in_place, sample};
use cluster_topk::{Env, KeyType, in_default_float_mode, try_filled_vec};
use pyo3::prelude::*;
use std::collections::HashMap;

/// Maps each argument's name to its shape, and to its flattened values if they are available on the host.
type ArgumentDescriptions<T> = HashMap<String, (Vec<usize>, Option<T>)>;

/// Calls `function` in the default floating-point mode, in which subnormal numbers are not flushed to zero.
/// `_to_float` in `_arguments/scalars.py` says what `function` may do.
#[pyfunction]
pub(crate) fn call_in_default_float_mode<'py>(function: &Object<'py>) -> PyResult<Object<'py>> {
    in_default_float_mode(|| function.call0())
}

/// Raises the error that the CPU engine would raise for these `arguments` and keys of this `shape`. The
/// arguments describe a selection if they include `k`, and otherwise a call on logits, such as `sample`.
/// `index_dtype` names the dtype of a selection's indices, and is ignored for logits.
#[pyfunction]
pub(crate) fn check_numbers(
    shape: Vec<usize>,
    index_dtype: &str,
    arguments: ArgumentDescriptions<Object<'_>>,
) -> PyResult<()> {
    catch_panic(|| {
        if !arguments.contains_key("k") {
            let Some((&length, batch_shape)) = shape.split_last() else { return Ok(()) };
            check_sampling_filters(batch_shape, &arguments)?;
            check_ids(&arguments)?;
            return check_ks(batch_shape, length, &arguments);
        }
        let integers = arguments.into_iter().map(|(name, (shape, numbers))| {
            (name, (shape, numbers.and_then(|numbers| numbers.extract().ok())))
        });
        let integers = IntegerArguments(integers.collect());
        let index_type = INDEX_DTYPES.iter().copied().find(|&key_type| dtype::name(key_type) == index_dtype);
        let Some((selection, batch_shape)) =
            integers.describe_selection(shape, index_type.unwrap_or(KeyType::I64))
        else {
            return Ok(());
        };
        let are_lengths_given =
            matches!(selection.rows.layout, LayoutToCheck::Padded { sizes_are_ends: false, next_n: 1, .. });
        selection.check().map_err(|error| {
            to_py_err_with_rows(&error, RowLabels { shape: &batch_shape, are_lengths_given })
        })
    })
}

/// Checks the per-row values of `temperature`, `min_p` and `top_p`.
fn check_sampling_filters(
    batch_shape: &[usize],
    arguments: &ArgumentDescriptions<Object<'_>>,
) -> PyResult<()> {
    let floats = ["temperature", "min_p", "top_p"].map(|name| {
        let description = arguments.get(name).filter(|(shape, _)| shape == batch_shape);
        let doubles: Vec<f64> =
            description.and_then(|(_, numbers)| numbers.as_ref()?.extract().ok()).unwrap_or_default();
        // Round to float32, as the engine will see the values, without flushing subnormal numbers.
        in_default_float_mode(|| doubles.iter().map(|&double| double as f32).collect())
    });
    check_filters(floats.each_ref().map(Vec::as_slice))
        .map_err(|error| to_py_err_with_rows(&error, RowLabels::from_shape(batch_shape)))
}

/// Checks that the `ks` of a call on rows of `length` logits are within the range that `max_k` allows.
fn check_ks(
    batch_shape: &[usize],
    length: usize,
    arguments: &ArgumentDescriptions<Object<'_>>,
) -> PyResult<()> {
    let integers = |name, required_shape: &[usize]| {
        let (_, numbers) = arguments.get(name).filter(|(shape, _)| shape == required_shape)?;
        numbers.as_ref()?.extract::<Vec<i64>>().ok()
    };
    let (Some(ks), Some(&[max_k])) = (integers("ks", batch_shape), integers("max_k", &[]).as_deref()) else {
        return Ok(());
    };
    let bounds = min_allowed_k(max_k as usize, length)..=max_k as usize;
    // Run the library's check through a call on rows of length 0, for which the CPU engine still checks `ks`.
    let filtering =
        filter_logits_in_place(&mut [0f32; 0], [ks.len(), 0], DeferredSequence::new(&ks).bounds(bounds));
    filtering
        .run(&Env::cpu())
        .map_err(|error| to_py_err_with_rows(&error, RowLabels::from_shape(batch_shape)))
}

/// Checks that the token `ids` are in range after `id_offset` has been added.
fn check_ids(arguments: &ArgumentDescriptions<Object<'_>>) -> PyResult<()> {
    let integers = |name| arguments.get(name)?.1.as_ref()?.extract::<Vec<i64>>().ok();
    // Skip the check unless both are known on the host, and the offset is one non-negative integer.
    let (Some(ids), Some(&[offset @ (0..)])) = (integers("ids"), integers("id_offset").as_deref()) else {
        return Ok(());
    };
    // Plan a dummy call of `sample` on one row. Planning checks the ids without reading any logits.
    let (logits, mut token) = (try_filled_vec(0f32, ids.len()).map_err(to_py_err)?, [0]);
    let sampling = sample(&logits, 1, Draw { seed: 0, position: 0 }, &mut token);
    sampling.ids(&ids).id_offset(offset as usize).plan(&Env::cpu()).map(drop).map_err(to_py_err)
}

/// The arguments of a selection, with their values read as integers.
struct IntegerArguments(ArgumentDescriptions<Vec<i64>>);

impl IntegerArguments {
    /// Returns the value of the argument `name`, or `None` unless it is a scalar that is known on the host.
    fn scalar(&self, name: &str) -> Option<i64> {
        let (shape, numbers) = self.0.get(name)?;
        numbers.as_ref().filter(|_| shape.is_empty())?.first().copied()
    }

    fn scalar_usize(&self, name: &str) -> Option<usize> {
        self.scalar(name)?.try_into().ok()
    }

    /// Returns the values of an argument, or `None` if the call lacks it. The values count as unknown unless
    /// the host has exactly `count` of them.
    fn integers(&self, name: &str, count: usize) -> Option<MaybeKnownIntegers<'_>> {
        let numbers = self.0.get(name)?.1.as_deref().filter(|numbers| numbers.len() == count);
        Some(numbers.map_or(MaybeKnownIntegers::UNKNOWN, MaybeKnownIntegers::known))
    }

    /// Describes the mask or page table `name`, whose row map is the argument `row_map`.
    fn table(&self, name: &str, row_map: &str, row_count: usize) -> Option<TableToCheck<'_>> {
        let (&width, leading_dims) = self.0.get(name)?.0.split_last()?;
        Some(TableToCheck {
            row_count: element_count(leading_dims),
            width,
            row_map: self.integers(row_map, row_count),
        })
    }

    /// Returns the layout of the rows and their batch shape, for keys of this `shape` with rows along `dim`.
    /// Returns `None` if the arguments do not fit `shape`.
    fn rows_and_shape(&self, mut shape: Vec<usize>, dim: usize) -> Option<(RowsToCheck<'_>, Vec<usize>)> {
        let length = if shape.is_empty() { 1 } else { shape.remove(dim) };
        let elements = |name| self.0.get(name).map(|(shape, _)| element_count(shape));
        // `shape` is now the batch shape. Ragged rows need one-dimensional keys, so for them the function
        // returns `None` unless `shape` is empty, and then pushes the number of rows onto it.
        let layout = if let Some(count) = elements("offsets") {
            shape.is_empty().then(|| shape.push(count.saturating_sub(1)))?;
            LayoutToCheck::Ragged { offsets: self.integers("offsets", count)? }
        } else if let Some(count) = elements("begins") {
            shape.is_empty().then(|| shape.push(count))?;
            LayoutToCheck::Windows {
                begins: self.integers("begins", count)?,
                ends: self.integers("ends", count)?,
            }
        } else {
            let (count, sizes_are_ends) = (element_count(&shape), !self.0.contains_key("lengths"));
            let next_n = self.scalar_usize("next_n").unwrap_or(1);
            let sizes =
                self.integers(if sizes_are_ends { "ends" } else { "lengths" }, count.checked_div(next_n)?);
            let starts = self.integers("starts", count);
            count.is_multiple_of(next_n).then_some(())?;
            sizes.map_or(LayoutToCheck::FullRows, |sizes| LayoutToCheck::Padded {
                sizes,
                starts,
                sizes_are_ends,
                next_n,
            })
        };
        Some((
            RowsToCheck {
                count: element_count(&shape),
                length,
                max_length: self.scalar_usize("max_length"),
                layout,
            },
            shape,
        ))
    }

    /// Returns the description for the library's check and the batch shape, or `None` if the call is
    /// malformed.
    fn describe_selection(
        &self,
        shape: Vec<usize>,
        index_type: KeyType,
    ) -> Option<(SelectionToCheck<'_>, Vec<usize>)> {
        let [dim, k] = [self.scalar("dim")?, self.scalar("k")?].map(i128::from);
        let (dim, k) = checked_dim_and_k(&shape, dim, k, LargeKPolicy::Pad).ok()?;
        let (rows, shape) = self.rows_and_shape(shape, dim)?;
        // Check the mask's width only if the mask is packed and the rows have starts or are ragged. For other
        // calls, the import checks the mask's shape, so the mask is given the maximum width here, which
        // passes the library's check. "mask has words" is not a real argument: `_functions/ranges.py` sets
        // it to 1 for a packed mask.
        let has_row_starts =
            !matches!(rows.layout, LayoutToCheck::FullRows | LayoutToCheck::Padded { starts: None, .. });
        let checks_mask_width = has_row_starts && self.scalar("mask has words") == Some(1);
        let mask = self.table("mask", "mask_rows", rows.count);
        let pages = self.table("page_table", "page_rows", rows.count).zip(self.scalar_usize("page_size"));
        // A page table with the wrong number of rows is rejected later, when it is imported.
        let pages = pages.filter(|(table, _)| table.row_map.is_some() || table.row_count == rows.count);
        let offset_count = if self.scalar("index_offsets").is_some() { 1 } else { rows.count };
        let selection = SelectionToCheck {
            rows,
            max_k: k,
            ks: self.integers("ks", rows.count),
            mask: mask.map(|mask| {
                if checks_mask_width { mask } else { TableToCheck { width: LIMIT as usize, ..mask } }
            }),
            skips_negative_infinity: self.scalar("skip_negative_infinity") == Some(1),
            index_offsets: self.integers("index_offsets", offset_count),
            page_table: pages.and_then(|(table, page_size)| {
                Some((
                    table,
                    self.integers("page_table", table.row_count.checked_mul(table.width)?)?,
                    page_size,
                ))
            }),
            index_type,
            packed_capacity: self.scalar_usize("size"),
        };
        Some((selection, shape))
    }
}
