//! A result: the array that the caller gets, and the memory that the engine writes for it.

use crate::argument::Object;
use crate::array::Array;
use crate::buffer::Buffer;
use crate::framework::{ContiguousArray, Framework};
use crate::inputs::CallInputs;
use cluster_topk::KeyType;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Where a result is to go.
pub(crate) enum OutputTarget<'py> {
    New,
    /// To an array that [`Framework::output`] has checked.
    Provided(Array<'py>),
}

pub(crate) const fn provided_array<'t, 'py>(target: &'t Option<OutputTarget<'py>>) -> Option<&'t Array<'py>> {
    if let Some(OutputTarget::Provided(array)) = target { Some(array) } else { None }
}

/// The distance between the rows of all these targets, if each is a slice of a wider array with that same
/// pitch.
///
/// The engine borrows the gaps, too. So nothing else of the call may lie there: no other target, no input,
/// and no key.
#[inline]
pub(crate) fn common_pitch<'py>(
    targets: &[&Option<OutputTarget<'py>>],
    others: &[&Option<OutputTarget<'py>>],
    inputs: &CallInputs<'_, 'py>,
    keys: Buffer,
) -> Option<usize> {
    let mut pitch = None;
    for (place, target) in targets.iter().enumerate().filter(|(_, target)| target.is_some()) {
        let array = provided_array(target).filter(|array| array.contiguous_buffer.is_none())?;
        let (own, buffer) = (array.row_pitch()?, array.buffer?);
        let mut rest =
            targets[..place].iter().chain(others).filter_map(|other| provided_array(other)?.buffer);
        let is_free =
            !rest.any(|other| other.overlaps(buffer)) && !keys.overlaps(buffer) && !inputs.overlaps(buffer);
        if !is_free || *pitch.get_or_insert(own) != own {
            return None;
        }
    }
    pitch
}

/// How the engine writes a result.
#[derive(Clone, Copy)]
pub(crate) struct OutputLayout<'a> {
    pub(crate) shape: &'a [usize],
    /// The dimension that the engine writes as the last, and the shape that it writes then.
    pub(crate) moved_dim: Option<(usize, &'a [usize])>,
    /// The [`common_pitch`] of this result and others.
    pub(crate) pitch: Option<usize>,
    /// How many elements the engine writes if the result has only some of them, and its strides among these.
    pub(crate) superset: Option<(usize, &'a [usize])>,
}

pub(crate) struct PreparedOutput<'py> {
    array: Array<'py>,
    /// What the engine writes.
    pub(crate) buffer: Buffer,
    /// The array of that buffer if it is another one, and the dimension of the result that is its last if
    /// that is another one.
    temporary: Option<(Array<'py>, Option<usize>)>,
}

impl<'py> PreparedOutput<'py> {
    /// Allocates what is missing for elements of `dtype`. `ahead` is for those that the engine leaves as they
    /// are. It reads `inputs` and `keys` meanwhile.
    #[inline]
    pub(crate) fn prepare(
        inputs: &CallInputs<'_, 'py>,
        target: OutputTarget<'py>,
        (OutputLayout { shape, moved_dim, pitch, superset }, dtype): (OutputLayout<'_>, KeyType),
        ahead: Option<&Object<'py>>,
        keys: Buffer,
    ) -> PyResult<Self> {
        let framework = inputs.framework;
        let array = match target {
            OutputTarget::New if moved_dim.is_none() && superset.is_none() => {
                let ContiguousArray { array, buffer } = framework.allocate(shape, dtype, ahead)?;
                return Ok(Self { array, buffer, temporary: None });
            }
            OutputTarget::New => framework.allocate(shape, dtype, None)?.array,
            OutputTarget::Provided(array) => array,
        };
        if let Some((elements, strides)) = superset {
            let all = framework.allocate(&[elements], dtype, ahead)?;
            let own = framework.as_strided(&all.array, shape, strides)?;
            return Ok(Self { array, buffer: all.buffer, temporary: Some((own, None)) });
        }
        let is_free =
            |buffer: &Buffer| buffer.dtype == dtype && !keys.overlaps(*buffer) && !inputs.overlaps(*buffer);
        let own = if pitch.is_some() { array.buffer } else { array.contiguous_buffer.filter(is_free) };
        // The caller's array is not filled ahead, since the call may still fail.
        if let (None, None, Some(buffer)) = (moved_dim, ahead, own) {
            return Ok(Self { array, buffer, temporary: None });
        }
        let temporary = framework.allocate(moved_dim.map_or(shape, |(_, shape)| shape), dtype, ahead)?;
        Ok(Self {
            array,
            buffer: temporary.buffer,
            temporary: Some((temporary.array, moved_dim.map(|(dim, _)| dim))),
        })
    }

    /// Refuses results that share memory. Views with gaps may interleave without sharing an element.
    pub(crate) fn check_disjoint(&self, other: &Self) -> PyResult<()> {
        let (one, other) = (&self.array, &other.array);
        if one.contiguous_buffer.zip(other.contiguous_buffer).is_some_and(|(one, other)| one.overlaps(other))
        {
            return Err(PyValueError::new_err(format!("{} and {} share memory", one.name, other.name)));
        }
        Ok(())
    }

    /// The result, once the engine has been called.
    pub(crate) fn finish(&self, framework: &Framework<'py>) -> PyResult<Object<'py>> {
        if let Some((temporary, dim)) = &self.temporary {
            let moved = dim.map(|dim| framework.move_dim_last(&self.array, dim)).transpose()?;
            framework.assign(moved.as_ref().unwrap_or(&self.array), temporary)?;
        }
        Ok(self.array.object.clone())
    }
}
