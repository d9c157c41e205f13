//! `merge`, which combines several top-k lists, and `accumulate`, which adds a chunk of columns to an
//! `Accumulator`.

use super::{MaskedRows, import_ids, split_last_dim};
use crate::argument::{NamedArguments, Object};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::with_type;
use crate::error::{catch_panic, to_py_err};
use crate::framework::{ContiguousArray, Framework};
use crate::inputs::{CallInputs, DtypeRule, append_dim, element_count};
use crate::topk::keys::{LargeKPolicy, checked_dim_and_k};
use crate::topk::options::parse_nan_order;
use cluster_topk::args::DeferredSequence;
use cluster_topk::merging::{self, Accumulator, Adding, Lists, Merging};
use cluster_topk::partial_checks::check_shape_limits;
use cluster_topk::{Direction, Key, KeyType, NanOrder};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// The options and the output buffers that `merge` and `accumulate` have in common.
#[derive(Clone, Copy)]
struct MergeSettings {
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
    k: usize,
    values_out: Buffer,
    ids_out: Buffer,
}

impl MergeSettings {
    fn new(
        k: usize,
        arguments: &NamedArguments<'_>,
        [values, ids]: &[ContiguousArray<'_>; 2],
    ) -> PyResult<Self> {
        let direction =
            if arguments.get("largest")?.to_bool()? { Direction::Largest } else { Direction::Smallest };
        let nans = parse_nan_order(arguments.get("nans")?)?;
        let by_magnitude = arguments.get("by_magnitude")?.to_bool()?;
        Ok(Self { direction, nans, by_magnitude, k, values_out: values.buffer, ids_out: ids.buffer })
    }
}

/// Parses and checks `k`, which must happen before outputs with `k` columns are allocated.
fn parse_k(arguments: &NamedArguments<'_>) -> PyResult<usize> {
    // With `LargeKPolicy::Pad`, the limit on `k` does not depend on the shape, so any shape will do.
    let (_, k) = checked_dim_and_k(&[0], 0, arguments.get("k")?.to_integer()?, LargeKPolicy::Pad)?;
    Ok(k)
}

/// Allocates the outputs for the values, with this `dtype`, and for the int64 ids.
fn allocate_results<'py>(
    framework: &Framework<'py>,
    shape: &[usize],
    dtype: KeyType,
) -> PyResult<[ContiguousArray<'py>; 2]> {
    Ok([framework.allocate(shape, dtype, None)?, framework.allocate(shape, KeyType::I64, None)?])
}

/// Implements `cluster_topk.merge`. `values` has the shape `(parts, *rows, length)`, where each *part* holds
/// one list for every row. Returns the merged values and their ids.
#[pyfunction]
pub(crate) fn merge<'py>(
    adapter: &Object<'py>,
    values: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<[Object<'py>; 2]> {
    catch_panic(|| {
        let arguments = &NamedArguments(arguments);
        let (framework, values) = Framework::from_first_array(adapter, "values", values, &KeyType::ALL)?;
        let k = parse_k(arguments)?;
        let values_shape = values.shape.clone();
        let &[parts, ref batch_shape @ .., length] = &values_shape[..] else {
            return Err(PyValueError::new_err("values must have the shape (parts, *rows, length)"));
        };
        check_shape_limits(element_count(batch_shape), parts.saturating_mul(length)).map_err(to_py_err)?;
        let inputs = &mut CallInputs::new(&framework);
        let ids = inputs.import_with_shape(arguments.get("ids")?, &values.shape, DtypeRule::INDICES)?;
        let id_offsets = arguments.optional("id_offsets", |offsets| {
            inputs.import_with_shape(offsets, &[parts], DtypeRule::INT64)
        })?;
        let values = inputs.keep_contiguous(values)?;
        let results = allocate_results(&framework, &append_dim(batch_shape, k), values.dtype)?;
        let shape = [parts, element_count(batch_shape), length];
        let call = MergeCall {
            settings: MergeSettings::new(k, arguments, &results)?,
            values,
            ids,
            id_offsets,
            shape,
        };
        with_type!(values.dtype, K => {
            // SAFETY: all arrays are on the engine's device, and stay alive until `merge` returns. The
            // outputs are new, and `K` is the values' dtype.
            run_job!(&[], &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|result| result.array.object))
    })
}

/// The buffers and options of one `merge` call.
struct MergeCall {
    settings: MergeSettings,
    values: Buffer,
    ids: Buffer,
    id_offsets: Option<Buffer>,
    /// The shape of `values` and `ids`, as `[parts, rows, length]`.
    shape: [usize; 3],
}

impl MergeCall {
    /// Builds the library's job.
    ///
    /// # Safety
    ///
    /// The inputs must meet the conditions of [`BorrowableMemory::borrow_input`] for `M`, and the outputs
    /// those of [`BorrowableMemory::borrow_output`]. The input and output values must be of type `K`. The id
    /// offsets and the output ids must be int64.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Merging<'a, 'a, K, M> {
        let MergeSettings { direction, nans, by_magnitude, k, values_out, ids_out } = self.settings;
        // SAFETY: the caller guarantees that the values stay readable in `M`, and are of type `K`.
        let keys = unsafe { M::borrow_input::<K>(self.values) };
        let mut lists = with_type!(self.ids.dtype, I in [I64 i64, I32 i32, U32 u32] => {
            // SAFETY: the caller guarantees that the ids stay readable in `M`, and `I` is their dtype.
            Lists::new(keys, unsafe { M::borrow_input::<I>(self.ids) }, self.shape)
        });
        if let Some(offsets) = self.id_offsets {
            // SAFETY: the caller guarantees that the offsets stay readable in `M`, and they were imported as
            // int64.
            lists = lists.id_offsets(DeferredSequence::new(unsafe { M::borrow_input::<i64>(offsets) }));
        }
        // SAFETY: the caller guarantees exclusive access to the output values, whose type is `K`.
        let values_out = unsafe { M::borrow_output(values_out) };
        // SAFETY: the caller guarantees exclusive access to the output ids, which were allocated as int64.
        let ids_out = unsafe { M::borrow_output(ids_out) };
        let call = merging::merge(direction, lists, k, values_out, ids_out);
        if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans)
    }
}

/// Merges the chunk `x` into `accumulator.best`, the values and ids of the best items so far, and returns
/// those two arrays. For the first chunk, it allocates them.
///
/// This function also updates the accumulator's `_columns_so_far` and `_has_ids`. No Python code runs between
/// the merge and that update, so a `KeyboardInterrupt` cannot leave a chunk merged but not counted. The
/// Python caller stores the returned arrays in `accumulator.best`.
#[pyfunction]
pub(crate) fn accumulate<'py>(
    adapter: &Object<'py>,
    x: &Object<'py>,
    arguments: Bound<'py, PyDict>,
    accumulator: &Object<'py>,
) -> PyResult<[Object<'py>; 2]> {
    catch_panic(|| {
        let arguments = &NamedArguments(arguments);
        let previous_best: Option<[Object<'py>; 2]> = accumulator.getattr("best")?.extract()?;
        // Without `best`, ignore `_columns_so_far` and `_has_ids`. They may be stale, because an interrupt
        // can come after the first chunk was counted but before Python has stored its results.
        let (next_id, had_ids): (u64, Option<bool>) = match previous_best {
            Some(_) => (
                accumulator.getattr("_columns_so_far")?.extract()?,
                accumulator.getattr("_has_ids")?.extract()?,
            ),
            None => (0, None),
        };
        let (framework, x) = Framework::from_first_array(adapter, "x", x, &KeyType::ALL)?;
        let (batch_shape, length) = split_last_dim(&x)?;
        let k = parse_k(arguments)?;
        let dtype = x.dtype;
        let inputs = &mut CallInputs::new(&framework);
        let ids = arguments.optional("ids", |ids| import_ids(inputs, &ids, &batch_shape, length))?;
        let chunk = MaskedRows::import(inputs, x, arguments.optional("mask", Ok)?)?;
        let shape = append_dim(&batch_shape, k);
        let resumes = previous_best.is_some();
        let import_best = |name, object, dtype| {
            let array = framework.import_output(name, object, &shape, &[dtype])?;
            match array.contiguous_buffer.filter(|buffer| !inputs.overlaps(*buffer)) {
                Some(buffer) => Ok(ContiguousArray { array, buffer }),
                None => {
                    Err(PyValueError::new_err(format!("{name} has gaps, or shares memory with an argument")))
                }
            }
        };
        let results = match previous_best {
            Some([values, ids]) => {
                [import_best("best.values", values, dtype)?, import_best("best.indices", ids, KeyType::I64)?]
            }
            None => allocate_results(&framework, &shape, dtype)?,
        };
        if results[0].buffer.overlaps(results[1].buffer) {
            return Err(PyValueError::new_err("best.values and best.indices share memory"));
        }
        let call = AccumulateCall {
            settings: MergeSettings::new(k, arguments, &results)?,
            chunk,
            ids,
            next_id: resumes.then_some(next_id),
            had_ids,
        };
        with_type!(dtype, K => {
            run_job!(
                &[],
                &framework,
                // SAFETY: the outputs are on the engine's device, stay alive until `accumulate` returns, and
                // overlap no other array. `K` is the values' dtype.
                [best = unsafe { call.to_accumulator::<K, M>() }]
                // SAFETY: the inputs are on the engine's device, and stay alive until `accumulate` returns.
                // `K` is the chunk's dtype.
                M => unsafe { call.to_job(&mut best) },
                with_workspace
            )
        })?;
        accumulator.setattr("_columns_so_far", next_id.saturating_add(length as u64))?;
        accumulator.setattr("_has_ids", if length > 0 { Some(ids.is_some()) } else { had_ids })?;
        Ok(results.map(|result| result.array.object))
    })
}

/// The buffers and options for adding one chunk to an accumulator.
struct AccumulateCall {
    settings: MergeSettings,
    chunk: MaskedRows,
    /// The ids of the chunk's columns, and their row pitch, which is 0 if all rows share them.
    ids: Option<(Buffer, usize)>,
    /// The number of columns in all earlier chunks, which is the id of the chunk's first column unless `ids`
    /// is given. `None` if this is the first chunk.
    next_id: Option<u64>,
    /// Whether the earlier chunks had explicit ids. `None` if no earlier chunk had any columns.
    had_ids: Option<bool>,
}

impl AccumulateCall {
    /// Builds the library's accumulator on the output buffers. After the first chunk, it resumes from the
    /// items that those buffers already hold.
    ///
    /// # Safety
    ///
    /// The outputs must meet the conditions of [`BorrowableMemory::borrow_output`] for `M`. The values must
    /// be of type `K`, and the ids int64.
    unsafe fn to_accumulator<'a, K: Key, M: BorrowableMemory>(&self) -> Accumulator<'a, K, M> {
        let MergeSettings { direction, nans, by_magnitude, k, values_out, ids_out } = self.settings;
        // SAFETY: the caller guarantees exclusive access to the values, whose type is `K`.
        let values = unsafe { M::borrow_output(values_out) };
        // SAFETY: the caller guarantees exclusive access to the ids, which were allocated or imported as
        // int64.
        let ids = unsafe { M::borrow_output(ids_out) };
        let best = Accumulator::new(direction, [self.chunk.row_count, k], values, ids).nan_order(nans);
        let best = if by_magnitude { best.by_magnitude() } else { best };
        if let Some(next_id) = self.next_id {
            best.resume(next_id).resume_id_mode(self.had_ids)
        } else {
            best
        }
    }

    /// Builds the job that adds the chunk to `accumulator`.
    ///
    /// # Safety
    ///
    /// The chunk, its mask and its ids must meet the conditions of [`BorrowableMemory::borrow_input`] for
    /// `M`. The keys must be of type `K`, and the ids int64.
    unsafe fn to_job<'a, 'o, K: Key, M: BorrowableMemory>(
        &self,
        accumulator: &'a mut Accumulator<'o, K, M>,
    ) -> Adding<'a, 'a, 'o, K, M> {
        // SAFETY: the caller guarantees that the chunk and its mask stay readable in `M`, and that the keys
        // are of type `K`.
        let (rows, mask) = unsafe { self.chunk.as_segments_and_mask::<K, M>() };
        let adding =
            if let Some(mask) = mask { accumulator.add(rows).mask(mask) } else { accumulator.add(rows) };
        let Some((ids, pitch)) = self.ids else { return adding };
        // SAFETY: the caller guarantees that the ids stay readable in `M`, and they were imported as int64.
        adding.id_rows(unsafe { M::borrow_input(ids) }, pitch)
    }
}
