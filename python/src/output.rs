//! One output of a call: the array that is returned, and the buffer that the engine writes. If the engine
//! cannot write the array directly, it writes a temporary array, which is copied afterwards.
//!
//! A call first creates a [`PreparedOutput`] from an [`OutputTarget`]. It then runs the engine on that
//! output's buffer, and gets the array from [`PreparedOutput::finish`].

use crate::argument::Object;
use crate::array::Array;
use crate::buffer::Buffer;
use crate::framework::{ContiguousArray, Framework};
use crate::inputs::CallInputs;
use cluster_topk::KeyType;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Where a result should be stored.
pub(crate) enum OutputTarget<'py> {
    /// In a new array.
    New,
    /// In the caller's array, which [`Framework::import_output`] has checked.
    Provided(Array<'py>),
}

/// Returns the caller's array, if `target` has one.
pub(crate) const fn provided_array<'t, 'py>(target: &'t Option<OutputTarget<'py>>) -> Option<&'t Array<'py>> {
    if let Some(OutputTarget::Provided(array)) = target { Some(array) } else { None }
}

/// Returns the row pitch of `targets`, if all of them are slices of wider arrays and have the same pitch. The
/// engine can then write them in place. Targets that are `None` are ignored.
///
/// The engine's mutable borrow of a target includes the gaps between its rows. This function therefore
/// returns `None` if a target's memory, including its gaps, overlaps another target, one of `other_outputs`,
/// an input or the keys.
#[inline]
pub(crate) fn common_pitch<'py>(
    targets: &[&Option<OutputTarget<'py>>],
    other_outputs: &[&Option<OutputTarget<'py>>],
    inputs: &CallInputs<'_, 'py>,
    keys: Buffer,
) -> Option<usize> {
    let mut pitch = None;
    for (i, target) in targets.iter().enumerate().filter(|(_, target)| target.is_some()) {
        let array = provided_array(target).filter(|array| array.contiguous_buffer.is_none())?;
        let array_pitch = array.row_pitch()?;
        let buffer = array.buffer?;
        let mut other_buffers =
            targets[..i].iter().chain(other_outputs).filter_map(|other| provided_array(other)?.buffer);
        let is_disjoint = !other_buffers.any(|other| other.overlaps(buffer))
            && !keys.overlaps(buffer)
            && !inputs.overlaps(buffer);
        if !is_disjoint || *pitch.get_or_insert(array_pitch) != array_pitch {
            return None;
        }
    }
    pitch
}

/// The shape of a result, and the layout in which the engine writes it.
#[derive(Clone, Copy)]
pub(crate) struct OutputLayout<'a> {
    pub(crate) shape: &'a [usize],
    /// `(dim, written_shape)` if the engine writes an array of `written_shape`, which is the result with its
    /// dimension `dim` moved to the end.
    pub(crate) moved_dim: Option<(usize, &'a [usize])>,
    /// The [`common_pitch`] of this result and the call's other results, if they have one.
    pub(crate) pitch: Option<usize>,
    /// `(element_count, strides)` if the engine writes a larger array, of which the result is a strided view.
    /// See [`RowSuperset`](crate::topk::uneven::RowSuperset).
    pub(crate) superset: Option<(usize, &'a [usize])>,
}

/// An output whose memory has been allocated.
pub(crate) struct PreparedOutput<'py> {
    /// The array that the call returns.
    array: Array<'py>,
    /// The memory that the engine writes.
    pub(crate) buffer: Buffer,
    /// The temporary array that the engine writes instead of `array`, if any. The second element is the
    /// dimension of `array` that comes last in the temporary array, if a dimension was moved.
    temporary: Option<(Array<'py>, Option<usize>)>,
}

impl<'py> PreparedOutput<'py> {
    /// Allocates the result if `target` is new, and a temporary array if the engine cannot write the result
    /// directly. `dtype` is the dtype that the engine writes. A provided array needs a temporary array if,
    /// for example, it has another dtype or overlaps `inputs` or `keys`.
    ///
    /// If `prefill` is given, the engine's buffer is filled with it in advance, which defines the elements
    /// that the engine does not write.
    #[inline]
    pub(crate) fn prepare(
        inputs: &CallInputs<'_, 'py>,
        target: OutputTarget<'py>,
        (OutputLayout { shape, moved_dim, pitch, superset }, dtype): (OutputLayout<'_>, KeyType),
        prefill: Option<&Object<'py>>,
        keys: Buffer,
    ) -> PyResult<Self> {
        let framework = inputs.framework;
        let array = match target {
            OutputTarget::New if moved_dim.is_none() && superset.is_none() => {
                let ContiguousArray { array, buffer } = framework.allocate(shape, dtype, prefill)?;
                return Ok(Self { array, buffer, temporary: None });
            }
            OutputTarget::New => framework.allocate(shape, dtype, None)?.array,
            OutputTarget::Provided(array) => array,
        };
        if let Some((elements, strides)) = superset {
            let superset_array = framework.allocate(&[elements], dtype, prefill)?;
            let view = framework.as_strided(&superset_array.array, shape, strides)?;
            return Ok(Self { array, buffer: superset_array.buffer, temporary: Some((view, None)) });
        }
        let is_usable =
            |buffer: &Buffer| buffer.dtype == dtype && !keys.overlaps(*buffer) && !inputs.overlaps(*buffer);
        // With a pitch, `common_pitch` has already checked for overlaps.
        let direct_buffer =
            if pitch.is_some() { array.buffer } else { array.contiguous_buffer.filter(is_usable) };
        // Never prefill the caller's array, because a call that fails must leave it unchanged.
        if let (None, None, Some(buffer)) = (moved_dim, prefill, direct_buffer) {
            return Ok(Self { array, buffer, temporary: None });
        }
        let temporary = framework.allocate(moved_dim.map_or(shape, |(_, shape)| shape), dtype, prefill)?;
        Ok(Self {
            array,
            buffer: temporary.buffer,
            temporary: Some((temporary.array, moved_dim.map(|(dim, _)| dim))),
        })
    }

    /// Rejects two outputs that share memory. Only contiguous arrays are compared, because views with gaps
    /// can interleave without sharing an element.
    pub(crate) fn check_disjoint(&self, other: &Self) -> PyResult<()> {
        let (first, second) = (&self.array, &other.array);
        if first.contiguous_buffer.zip(second.contiguous_buffer).is_some_and(|(a, b)| a.overlaps(b)) {
            return Err(PyValueError::new_err(format!("{} and {} share memory", first.name, second.name)));
        }
        Ok(())
    }

    /// Copies the temporary array, if any, into the result, and returns the result. Call this after running
    /// the engine.
    pub(crate) fn finish(&self, framework: &Framework<'py>) -> PyResult<Object<'py>> {
        if let Some((temporary, dim)) = &self.temporary {
            let moved = dim.map(|dim| framework.move_dim_last(&self.array, dim)).transpose()?;
            framework.assign(moved.as_ref().unwrap_or(&self.array), temporary)?;
        }
        Ok(self.array.object.clone())
    }
}
