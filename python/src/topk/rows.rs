//! Where the rows of `x` are, in a form that the library takes.

use crate::array::{Array, StridedView};
use crate::buffer::Buffer;
use crate::framework::{ContiguousArray, Framework};
use crate::inputs::element_count;
use pyo3::PyResult;

#[derive(Clone, Copy)]
pub(crate) enum RowLayout {
    /// Key `j` of row `i` is element `i × pitch + j × stride`. The results are rows, too, whichever dimension
    /// was asked for.
    Pitched { count: usize, length: usize, pitch: usize, stride: usize },
    /// Along the middle dimension of `shape`, as the results are.
    Axis { shape: [usize; 3], stride: usize },
}

/// The forms that a call can read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AllowedLayouts {
    Any,
    /// The library takes no lengths along an axis.
    PitchedOnly,
}

impl RowLayout {
    /// The rows along `dim`, their memory, and the copy of `x` that it belongs to, if one is needed.
    pub(crate) fn view_or_copy<'py>(
        framework: &Framework<'py>,
        x: &Array<'py>,
        dim: usize,
        reading: AllowedLayouts,
    ) -> PyResult<(Self, Buffer, Option<Array<'py>>)> {
        if let Some((rows, buffer)) = x.view().and_then(|x| Self::try_from_view(x, dim, reading)) {
            return Ok((rows, buffer, None));
        }
        let moved = (dim + 1 < x.shape.len()).then(|| framework.move_dim_last(x, dim)).transpose()?;
        let ContiguousArray { array, buffer } = framework.contiguous_copy(moved.as_ref().unwrap_or(x))?;
        let [outer, length, inner] = outer_length_inner(&x.shape, dim);
        Ok((Self::Pitched { count: outer * inner, length, pitch: length, stride: 1 }, buffer, Some(array)))
    }

    /// None if the rows are not evenly spaced.
    pub(crate) fn try_from_view(
        x: StridedView<'_>,
        dim: usize,
        reading: AllowedLayouts,
    ) -> Option<(Self, Buffer)> {
        let buffer = x.buffer;
        let all = 0..x.shape.len();
        let shape @ [outer, length, inner] = outer_length_inner(x.shape, dim);
        // The usual case, without a look at each stride.
        if inner == 1 && x.is_contiguous {
            return Some((Self::Pitched { count: outer, length, pitch: length, stride: 1 }, buffer));
        }
        let forward = |stride: &usize| *stride > 0;
        if let Some(stride) = x
            .merged_stride(all.clone())
            .filter(|stride| forward(stride) && inner > 1 && reading == AllowedLayouts::Any)
        {
            return Some((Self::Axis { shape, stride }, buffer));
        }
        let stride = x.merged_stride(all.clone().filter(|&other| other == dim)).filter(forward)?;
        let count = outer.saturating_mul(inner);
        let row = length.saturating_mul(stride);
        let pitch = if count > 1 { x.merged_stride(all.filter(|&other| other != dim))? } else { row };
        Some((Self::Pitched { count, length, pitch, stride }, buffer))
    }
}

/// The number of elements before, along and behind a dimension. An array without dimensions is one row of
/// one.
pub(crate) fn outer_length_inner(shape: &[usize], dim: usize) -> [usize; 3] {
    match shape.get(dim) {
        Some(&length) => [element_count(&shape[..dim]), length, element_count(&shape[dim + 1..])],
        None => [1; 3],
    }
}
