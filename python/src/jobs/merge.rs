//! `merge`, and the step of an `Accumulator`.

use super::{MaskedRows, id_rows, split};
use crate::argument::{Arguments, Object};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::with_type;
use crate::error::{raised, without_panic};
use crate::framework::{Framework, RegisterItem};
use crate::inputs::{Elements, Inputs, element_count, with_last};
use crate::topk::keys::{LargeK, checked};
use crate::topk::options::nan_order;
use cluster_topk::args::DeferredSequence;
use cluster_topk::merging::{self, Accumulator, Adding, Lists, Merging};
use cluster_topk::numbers::within_limits;
use cluster_topk::{Direction, Key, KeyType, NanOrder};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyDict;

/// What is selected, and where it is written.
#[derive(Clone, Copy)]
struct Goal {
    direction: Direction,
    nans: NanOrder,
    by_magnitude: bool,
    k: usize,
    values: Buffer,
    ids: Buffer,
}

impl Goal {
    fn new(k: usize, arguments: &Arguments<'_>, [values, ids]: &[RegisterItem<'_>; 2]) -> PyResult<Self> {
        let direction =
            if arguments.get("largest")?.flag()? { Direction::Largest } else { Direction::Smallest };
        let nans = nan_order(arguments.get("nans")?)?;
        let by_magnitude = arguments.get("by_magnitude")?.flag()?;
        Ok(Self { direction, nans, by_magnitude, k, values: values.buffer, ids: ids.buffer })
    }
}

/// It is checked before results of that length are allocated.
fn k_of(arguments: &Arguments<'_>) -> PyResult<usize> {
    let (_, k) = checked(&[0], 0, arguments.get("k")?.integer()?, LargeK::Padded)?;
    Ok(k)
}

fn results<'py>(framework: &Framework<'py>, shape: &[usize], dtype: KeyType) -> PyResult<[RegisterItem<'py>; 2]> {
    Ok([framework.allocate(shape, dtype, None)?, framework.allocate(shape, KeyType::I64, None)?])
}

/// Returns the values and the ids.
#[pyfunction]
pub(crate) fn merge<'py>(
    adapter: &Object<'py>,
    values: &Object<'py>,
    arguments: Bound<'py, PyDict>,
) -> PyResult<[Object<'py>; 2]> {
    without_panic(|| {
        let arguments = &Arguments(arguments);
        let (framework, values) = Framework::of(adapter, "values", values, &KeyType::ALL)?;
        let k = k_of(arguments)?;
        let of_values = values.shape.clone();
        let &[parts, ref rows @ .., length] = &of_values[..] else {
            return Err(PyValueError::new_err("values must have the shape (parts, *rows, length)"));
        };
        within_limits(element_count(rows), parts.saturating_mul(length)).map_err(raised)?;
        let inputs = &mut Inputs::new(&framework);
        let ids = inputs.of_shape(arguments.get("ids")?, &values.shape, Elements::INDICES)?;
        let offsets =
            arguments.optional("id_offsets", |each| inputs.of_shape(each, &[parts], Elements::INT64))?;
        let values = inputs.contiguous(values)?;
        let results = results(&framework, &with_last(rows, k), values.dtype)?;
        let shape = [parts, element_count(rows), length];
        let call = Merge { goal: Goal::new(k, arguments, &results)?, values, ids, offsets, shape };
        with_type!(values.dtype, K => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
            // results are new.
            run!(&[], &framework, M => unsafe { call.merging::<K, M>() }, with_workspace)
        })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct Merge {
    goal: Goal,
    values: Buffer,
    ids: Buffer,
    offsets: Option<Buffer>,
    shape: [usize; 3],
}

impl Merge {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The values are `K`s.
    unsafe fn merging<'a, K: Key, M: Addressed>(&self) -> Merging<'a, 'a, K, M> {
        let Goal { direction, nans, by_magnitude, k, values, ids } = self.goal;
        // SAFETY: the caller's promise, here and below. The import has checked the other types.
        let keys = unsafe { M::read::<K>(self.values) };
        let mut lists = with_type!(self.ids.dtype, I in [I64 i64, I32 i32, U32 u32] => {
            // SAFETY: as above.
            Lists::new(keys, unsafe { M::read::<I>(self.ids) }, self.shape)
        });
        if let Some(offsets) = self.offsets {
            // SAFETY: as above.
            lists = lists.id_offsets(DeferredSequence::new(unsafe { M::read::<i64>(offsets) }));
        }
        // SAFETY: as above.
        let call =
            merging::merge(direction, lists, k, unsafe { M::written(values) }, unsafe { M::written(ids) });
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
    without_panic(|| {
        let arguments = &Arguments(arguments);
        let so_far: Option<[Object<'py>; 2]> = accumulator.getattr("best")?.extract()?;
        // A first chunk may have been counted, and its results lost to an interrupt.
        let (next_id, had_ids): (u64, Option<bool>) = match so_far {
            Some(_) => (
                accumulator.getattr("_columns_so_far")?.extract()?,
                accumulator.getattr("_has_ids")?.extract()?,
            ),
            None => (0, None),
        };
        let (framework, x) = Framework::of(adapter, "x", x, &KeyType::ALL)?;
        let (rows, length) = split(&x)?;
        let k = k_of(arguments)?;
        let dtype = x.dtype;
        let inputs = &mut Inputs::new(&framework);
        let ids = arguments.optional("ids", |given| id_rows(inputs, &given, &rows, length))?;
        let chunk = MaskedRows::of(inputs, x, arguments.optional("mask", Ok)?)?;
        let shape = with_last(&rows, k);
        let resumes = so_far.is_some();
        let held = |name, object, dtype| {
            let array = framework.output(name, object, &shape, &[dtype])?;
            match array.contiguous.filter(|buffer| !inputs.overlaps(*buffer)) {
                Some(buffer) => Ok(RegisterItem { array, buffer }),
                None => {
                    Err(PyValueError::new_err(format!("{name} has gaps, or shares memory with an argument")))
                }
            }
        };
        let results = match so_far {
            Some([values, ids]) => {
                [held("best.values", values, dtype)?, held("best.indices", ids, KeyType::I64)?]
            }
            None => results(&framework, &shape, dtype)?,
        };
        if results[0].buffer.overlaps(results[1].buffer) {
            return Err(PyValueError::new_err("best.values and best.indices share memory"));
        }
        let call = Add {
            goal: Goal::new(k, arguments, &results)?,
            chunk,
            ids,
            next_id: resumes.then_some(next_id),
            had_ids,
        };
        with_type!(dtype, K => {
            run!(
                &[],
                &framework,
                // SAFETY: the arrays live until this function returns, in the memory of the engine, and the
                // results overlap nothing.
                [best = unsafe { call.accumulator::<K, M>() }]
                // SAFETY: as above.
                M => unsafe { call.adding(&mut best) },
                with_workspace
            )
        })?;
        accumulator.setattr("_columns_so_far", next_id.saturating_add(length as u64))?;
        accumulator.setattr("_has_ids", if length > 0 { Some(ids.is_some()) } else { had_ids })?;
        Ok(results.map(|held| held.array.object))
    })
}

struct Add {
    goal: Goal,
    chunk: MaskedRows,
    /// With the distance between their rows.
    ids: Option<(Buffer, usize)>,
    /// Unless this is the first chunk.
    next_id: Option<u64>,
    had_ids: Option<bool>,
}

impl Add {
    /// # Safety
    ///
    /// The results lie in `M`, and are as [`Addressed::written`] requires. The values are `K`s.
    unsafe fn accumulator<'a, K: Key, M: Addressed>(&self) -> Accumulator<'a, K, M> {
        let Goal { direction, nans, by_magnitude, k, values, ids } = self.goal;
        // SAFETY: the caller's promise.
        let (values, ids) = (unsafe { M::written(values) }, unsafe { M::written(ids) });
        let new = Accumulator::new(direction, [self.chunk.count, k], values, ids).nan_order(nans);
        let new = if by_magnitude { new.by_magnitude() } else { new };
        if let Some(next_id) = self.next_id {
            new.resume(next_id).after_chunks_with_ids(self.had_ids)
        } else {
            new
        }
    }

    /// # Safety
    ///
    /// The inputs lie in `M`, and are as [`Addressed::read`] requires. The keys are `K`s.
    unsafe fn adding<'a, 'o, K: Key, M: Addressed>(
        &self,
        to: &'a mut Accumulator<'o, K, M>,
    ) -> Adding<'a, 'a, 'o, K, M> {
        // SAFETY: the caller's promise.
        let (rows, mask) = unsafe { self.chunk.read::<K, M>() };
        let adding = if let Some(mask) = mask { to.add(rows).mask(mask) } else { to.add(rows) };
        let Some((ids, pitch)) = self.ids else { return adding };
        // SAFETY: as above; the import has checked the type.
        adding.id_rows(unsafe { M::read(ids) }, pitch)
    }
}
