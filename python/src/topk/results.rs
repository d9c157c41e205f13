//! The arrays that a call returns, and those that the engine writes.

use super::fill::Fill;
use super::selection::INDICES;
use crate::array::Array;
use crate::buffer::Buffer;
use crate::error::raised;
use crate::framework::{Framework, Held};
use cluster_topk::{BufferName, Error, KeyType};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;

/// The arrays of the argument `out`.
pub(super) fn given<'py>(
    framework: &Framework<'py>,
    out: &Bound<'py, PyAny>,
    shape: &[usize],
    key: KeyType,
    index: Option<KeyType>,
) -> PyResult<(Array<'py>, Array<'py>)> {
    let not_a_pair = |_| PyTypeError::new_err("out must be a tuple of two arrays: values and indices");
    let (values, indices) = out.extract().map_err(not_a_pair)?;
    let values = framework.output("out[0]", values, shape, &[key])?;
    let indices = framework.output(
        "out[1]",
        indices,
        shape,
        if index.is_some() { index.as_slice() } else { INDICES },
    )?;
    // Views with gaps may interleave without sharing an element.
    if values.contiguous.zip(indices.contiguous).is_some_and(|(values, indices)| values.overlaps(indices)) {
        return Err(raised(Error::Overlap { first: BufferName::KeysOut, second: BufferName::IndicesOut }));
    }
    Ok((values, indices))
}

/// How the engine writes the results of a call.
pub(super) struct Writing<'a> {
    /// Of the results.
    pub(super) shape: &'a [usize],
    /// The dimension of the results that the engine writes as the last, and the shape that it writes then.
    pub(super) moved: Option<(usize, &'a [usize])>,
    /// What it reads meanwhile.
    pub(super) inputs: [Option<Buffer>; 5],
}

/// The values or the indices.
pub(super) struct Outcome<'py> {
    array: Array<'py>,
    /// What the engine writes.
    pub(super) buffer: Buffer,
    /// The array of that buffer, if it is another one.
    temporary: Option<Array<'py>>,
}

impl Writing<'_> {
    /// Allocates what is missing. `rest` is for elements that the engine leaves as they are.
    pub(super) fn prepare<'py>(
        &self,
        framework: &Framework<'py>,
        given: Option<Array<'py>>,
        dtype: KeyType,
        rest: Option<&Fill<'py>>,
    ) -> PyResult<Outcome<'py>> {
        let rest = rest.map(|fill| &fill.number);
        let array = match (given, self.moved) {
            (None, None) => {
                let Held { array, buffer } = framework.allocate(self.shape, dtype, rest)?;
                return Ok(Outcome { array, buffer, temporary: None });
            }
            (None, Some(_)) => framework.allocate(self.shape, dtype, None)?.array,
            (Some(array), _) => array,
        };
        // `out` is not filled ahead, since the call may still fail.
        let is_free = |buffer: &Buffer| !self.inputs.iter().flatten().any(|input| input.overlaps(*buffer));
        if let (None, None, Some(buffer)) = (self.moved, rest, array.contiguous.filter(is_free)) {
            return Ok(Outcome { array, buffer, temporary: None });
        }
        let temporary = framework.allocate(self.moved.map_or(self.shape, |(_, shape)| shape), dtype, rest)?;
        Ok(Outcome { array, buffer: temporary.buffer, temporary: Some(temporary.array) })
    }

    /// The result, once the engine has been called.
    pub(super) fn finish<'py>(
        &self,
        framework: &Framework<'py>,
        outcome: Outcome<'py>,
    ) -> PyResult<Bound<'py, PyAny>> {
        if let Some(temporary) = &outcome.temporary {
            let moved = self.moved.map(|(dim, _)| framework.moved_last(&outcome.array, dim)).transpose()?;
            framework.assign(moved.as_ref().unwrap_or(&outcome.array), temporary)?;
        }
        Ok(outcome.array.object)
    }
}
