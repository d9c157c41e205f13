//! `merge`, and the step of an `Accumulator`.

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

/// What is selected, and where it is written.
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

/// It is checked before results of that length are allocated.
fn parse_k(arguments: &NamedArguments<'_>) -> PyResult<usize> {
    let (_, k) = checked_dim_and_k(&[0], 0, arguments.get("k")?.to_integer()?, LargeKPolicy::Pad)?;
    Ok(k)
}

fn allocate_results<'py>(
    framework: &Framework<'py>,
    shape: &[usize],
    dtype: KeyType,
) -> PyResult<[ContiguousArray<'py>; 2]> {
    Ok([framework.allocate(shape, dtype, None)?, framework.allocate(shape, KeyType::I64, None)?])
}

/// Returns the values and the ids.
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
        let of_values = values.shape.clone();
        let &[parts, ref rows @ .., length] = &of_values[..] else {
            return Err(PyValueError::new_err("values must have the shape (parts, *rows, length)"));
        };
        check_shape_limits(element_count(rows), parts.saturating_mul(length)).map_err(to_py_err)?;
        let inputs = &mut CallInputs::new(&framework);
        let ids = inputs.import_with_shape(arguments.get("ids")?, &values.shape, DtypeRule::INDICES)?;
        let id_offsets = arguments
            .optional("id_offsets", |each| inputs.import_with_shape(each, &[parts], DtypeRule::INT64))?;
        let values = inputs.keep_contiguous(values)?;
        let results = allocate_results(&framework, &append_dim(rows, k), values.dtype)?;
        let shape = [parts, element_count(rows), length];
        let call = MergeCall {
            settings: MergeSettings::new(k, arguments, &results)?,
            values,
            ids,
            id_offsets,
            shape,
        };
        with_type!(values.dtype, K => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
            // results are new.
            run_job!(&[], &framework, M => unsafe { call.to_job::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct MergeCall {
    settings: MergeSettings,
    values: Buffer,
    ids: Buffer,
    id_offsets: Option<Buffer>,
    shape: [usize; 3],
}

impl MergeCall {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`BorrowableMemory`] requires for inputs and outputs. The values are `K`s.
    unsafe fn to_job<'a, K: Key, M: BorrowableMemory>(&self) -> Merging<'a, 'a, K, M> {
        let MergeSettings { direction, nans, by_magnitude, k, values_out, ids_out } = self.settings;
        // SAFETY: the caller's promise, here and below. The import has checked the other types.
        let keys = unsafe { M::borrow_input::<K>(self.values) };
        let mut lists = with_type!(self.ids.dtype, I in [I64 i64, I32 i32, U32 u32] => {
            // SAFETY: as above.
            Lists::new(keys, unsafe { M::borrow_input::<I>(self.ids) }, self.shape)
        });
        if let Some(offsets) = self.id_offsets {
            // SAFETY: as above.
            lists = lists.id_offsets(DeferredSequence::new(unsafe { M::borrow_input::<i64>(offsets) }));
        }
        // SAFETY: as above.
        let call = merging::merge(direction, lists, k, unsafe { M::borrow_output(values_out) }, unsafe {
            M::borrow_output(ids_out)
        });
        if by_magnitude { call.by_magnitude() } else { call }.nan_order(nans)
    }
}

/// Adds a chunk to the accumulator's `best`, which are made if there are none, and returns them. No Python
/// code runs between that and the update of its `_columns_so_far` and `_has_ids`, so no interrupt can part them.
#[pyfunction]
pub(crate) fn accumulate<'py>(
    adapter: &Object<'py>,
    x: &Object<'py>,
    arguments: Bound<'py, PyDict>,
    accumulator: &Object<'py>,
) -> PyResult<[Object<'py>; 2]> {
    catch_panic(|| {
        let arguments = &NamedArguments(arguments);
        let so_far: Option<[Object<'py>; 2]> = accumulator.getattr("best")?.extract()?;
        // A first chunk may have been counted, and its results lost to an interrupt.
        let (next_id, had_ids): (u64, Option<bool>) = match so_far {
            Some(_) => (
                accumulator.getattr("_columns_so_far")?.extract()?,
                accumulator.getattr("_has_ids")?.extract()?,
            ),
            None => (0, None),
        };
        let (framework, x) = Framework::from_first_array(adapter, "x", x, &KeyType::ALL)?;
        let (rows, length) = split_last_dim(&x)?;
        let k = parse_k(arguments)?;
        let dtype = x.dtype;
        let inputs = &mut CallInputs::new(&framework);
        let ids = arguments.optional("ids", |given| import_ids(inputs, &given, &rows, length))?;
        let chunk = MaskedRows::import(inputs, x, arguments.optional("mask", Ok)?)?;
        let shape = append_dim(&rows, k);
        let resumes = so_far.is_some();
        let held = |name, object, dtype| {
            let array = framework.import_output(name, object, &shape, &[dtype])?;
            match array.contiguous_buffer.filter(|buffer| !inputs.overlaps(*buffer)) {
                Some(buffer) => Ok(ContiguousArray { array, buffer }),
                None => {
                    Err(PyValueError::new_err(format!("{name} has gaps, or shares memory with an argument")))
                }
            }
        };
        let results = match so_far {
            Some([values, ids]) => {
                [held("best.values", values, dtype)?, held("best.indices", ids, KeyType::I64)?]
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
                // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
                // results overlap nothing.
                [best = unsafe { call.to_accumulator::<K, M>() }]
                // SAFETY: as above.
                M => unsafe { call.to_job(&mut best) },
                with_workspace
            )
        })?;
        accumulator.setattr("_columns_so_far", next_id.saturating_add(length as u64))?;
        accumulator.setattr("_has_ids", if length > 0 { Some(ids.is_some()) } else { had_ids })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct AccumulateCall {
    settings: MergeSettings,
    chunk: MaskedRows,
    /// With the distance between their rows.
    ids: Option<(Buffer, usize)>,
    /// Unless this is the first chunk.
    next_id: Option<u64>,
    had_ids: Option<bool>,
}

impl AccumulateCall {
    /// # Safety
    ///
    /// The results lie in `M`, and are as [`BorrowableMemory::borrow_output`] requires. The values are `K`s.
    unsafe fn to_accumulator<'a, K: Key, M: BorrowableMemory>(&self) -> Accumulator<'a, K, M> {
        let MergeSettings { direction, nans, by_magnitude, k, values_out, ids_out } = self.settings;
        // SAFETY: the caller's promise.
        let (values, ids) = (unsafe { M::borrow_output(values_out) }, unsafe { M::borrow_output(ids_out) });
        let new = Accumulator::new(direction, [self.chunk.row_count, k], values, ids).nan_order(nans);
        let new = if by_magnitude { new.by_magnitude() } else { new };
        if let Some(next_id) = self.next_id { new.resume(next_id).resume_id_mode(self.had_ids) } else { new }
    }

    /// # Safety
    ///
    /// The inputs lie in `M`, and are as [`BorrowableMemory::read`] requires. The keys are `K`s.
    unsafe fn to_job<'a, 'o, K: Key, M: BorrowableMemory>(
        &self,
        to: &'a mut Accumulator<'o, K, M>,
    ) -> Adding<'a, 'a, 'o, K, M> {
        // SAFETY: the caller's promise.
        let (rows, mask) = unsafe { self.chunk.as_segments_and_mask::<K, M>() };
        let adding = if let Some(mask) = mask { to.add(rows).mask(mask) } else { to.add(rows) };
        let Some((ids, pitch)) = self.ids else { return adding };
        // SAFETY: as above; the import has checked the type.
        adding.id_rows(unsafe { M::borrow_input(ids) }, pitch)
    }
}
