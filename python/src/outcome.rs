//! A result: the array that the caller gets, and the memory that the engine writes for it.

use crate::argument::Object;
use crate::array::Array;
use crate::buffer::Buffer;
use crate::framework::{Framework, RegisterItem};
use crate::inputs::Inputs;
use cluster_topk::KeyType;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Where a result is to go.
pub(crate) enum Target<'py> {
    New,
    /// To an array that [`Framework::output`] has checked.
    Given(Array<'py>),
}

pub(crate) const fn given<'t, 'py>(target: &'t Option<Target<'py>>) -> Option<&'t Array<'py>> {
    if let Some(Target::Given(array)) = target { Some(array) } else { None }
}

/// The distance between the rows of all these targets, if each is a slice of a wider array with that same
/// pitch.
///
/// The engine borrows the gaps, too. So nothing else of the call may lie there: no other target, no input,
/// and no key.
#[inline]
pub(crate) fn common_pitch<'py>(
    targets: &[&Option<Target<'py>>],
    others: &[&Option<Target<'py>>],
    inputs: &Inputs<'_, 'py>,
    keys: Buffer,
) -> Option<usize> {
    let mut pitch = None;
    for (place, target) in targets.iter().enumerate().filter(|(_, target)| target.is_some()) {
        let array = given(target).filter(|array| array.contiguous.is_none())?;
        let (own, buffer) = (array.pitch()?, array.buffer?);
        let mut rest = targets[..place].iter().chain(others).filter_map(|other| given(other)?.buffer);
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
pub(crate) struct Layout<'a> {
    pub(crate) shape: &'a [usize],
    /// The dimension that the engine writes as the last, and the shape that it writes then.
    pub(crate) moved: Option<(usize, &'a [usize])>,
    /// The [`common_pitch`] of this result and others.
    pub(crate) pitch: Option<usize>,
    /// How many elements the engine writes if the result has only some of them, and its strides among these.
    pub(crate) among: Option<(usize, &'a [usize])>,
}

pub(crate) struct Outcome<'py> {
    array: Array<'py>,
    /// What the engine writes.
    pub(crate) buffer: Buffer,
    /// The array of that buffer if it is another one, and the dimension of the result that is its last if
    /// that is another one.
    temporary: Option<(Array<'py>, Option<usize>)>,
}

impl<'py> Outcome<'py> {
    /// Allocates what is missing for elements of `dtype`. `ahead` is for those that the engine leaves as they
    /// are. It reads `inputs` and `keys` meanwhile.
    #[inline]
    pub(crate) fn prepare(
        inputs: &Inputs<'_, 'py>,
        target: Target<'py>,
        (Layout { shape, moved, pitch, among }, dtype): (Layout<'_>, KeyType),
        ahead: Option<&Object<'py>>,
        keys: Buffer,
    ) -> PyResult<Self> {
        let framework = inputs.framework;
        let array = match target {
            Target::New if moved.is_none() && among.is_none() => {
                let RegisterItem { array, buffer } = framework.allocate(shape, dtype, ahead)?;
                return Ok(Self { array, buffer, temporary: None });
            }
            Target::New => framework.allocate(shape, dtype, None)?.array,
            Target::Given(array) => array,
        };
        if let Some((elements, strides)) = among {
            let all = framework.allocate(&[elements], dtype, ahead)?;
            let own = framework.strided(&all.array, shape, strides)?;
            return Ok(Self { array, buffer: all.buffer, temporary: Some((own, None)) });
        }
        let is_free =
            |buffer: &Buffer| buffer.dtype == dtype && !keys.overlaps(*buffer) && !inputs.overlaps(*buffer);
        let own = if pitch.is_some() { array.buffer } else { array.contiguous.filter(is_free) };
        // The caller's array is not filled ahead, since the call may still fail.
        if let (None, None, Some(buffer)) = (moved, ahead, own) {
            return Ok(Self { array, buffer, temporary: None });
        }
        let temporary = framework.allocate(moved.map_or(shape, |(_, shape)| shape), dtype, ahead)?;
        Ok(Self {
            array,
            buffer: temporary.buffer,
            temporary: Some((temporary.array, moved.map(|(dim, _)| dim))),
        })
    }

    /// Refuses results that share memory. Views with gaps may interleave without sharing an element.
    pub(crate) fn expect_apart(&self, other: &Self) -> PyResult<()> {
        let (one, other) = (&self.array, &other.array);
        if one.contiguous.zip(other.contiguous).is_some_and(|(one, other)| one.overlaps(other)) {
            return Err(PyValueError::new_err(format!("{} and {} share memory", one.name, other.name)));
        }
        Ok(())
    }

    /// The result, once the engine has been called.
    pub(crate) fn finish(&self, framework: &Framework<'py>) -> PyResult<Object<'py>> {
        if let Some((temporary, dim)) = &self.temporary {
            let moved = dim.map(|dim| framework.moved_last(&self.array, dim)).transpose()?;
            framework.assign(moved.as_ref().unwrap_or(&self.array), temporary)?;
        }
        Ok(self.array.object.clone())
    }
}
