//! The layouts of evenly spaced rows that the library can read in place.

use crate::array::{Array, StridedView};
use crate::buffer::Buffer;
use crate::framework::{ContiguousArray, Framework};
use crate::inputs::element_count;
use pyo3::PyResult;

/// Where the rows of an array of keys are in the array's buffer.
#[derive(Clone, Copy)]
pub(crate) enum RowLayout {
    /// Key `j` of row `i` is element `i × pitch + j × stride`. The engine writes each row's items next to
    /// each other. So whichever dimension the call selects along, that dimension comes last in the output.
    Pitched { count: usize, length: usize, pitch: usize, stride: usize },
    /// The rows run along the middle dimension of `shape`, in both the keys and the results. `stride` is the
    /// distance between consecutive elements of the flattened array.
    Axis { shape: [usize; 3], stride: usize },
}

/// The variants of [`RowLayout`] that a call supports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AllowedLayouts {
    Any,
    /// Only [`RowLayout::Pitched`]. The library cannot combine [`RowLayout::Axis`] with some arguments, such
    /// as row lengths.
    PitchedOnly,
}

impl RowLayout {
    /// Returns the layout and memory of the rows along `dim`. If `x` cannot be read in place, this makes a
    /// contiguous copy, and returns the copy's layout, its memory and the copy itself.
    pub(crate) fn view_or_copy<'py>(
        framework: &Framework<'py>,
        x: &Array<'py>,
        dim: usize,
        allowed_layouts: AllowedLayouts,
    ) -> PyResult<(Self, Buffer, Option<Array<'py>>)> {
        if let Some((rows, buffer)) = x.view().and_then(|x| Self::try_from_view(x, dim, allowed_layouts)) {
            return Ok((rows, buffer, None));
        }
        let moved = (dim + 1 < x.shape.len()).then(|| framework.move_dim_last(x, dim)).transpose()?;
        let ContiguousArray { array, buffer } = framework.contiguous_copy(moved.as_ref().unwrap_or(x))?;
        let [outer, length, inner] = outer_length_inner(&x.shape, dim);
        Ok((Self::Pitched { count: outer * inner, length, pitch: length, stride: 1 }, buffer, Some(array)))
    }

    /// Returns the layout and memory of the rows along `dim`, or `None` if no allowed layout describes them.
    /// For example, the rows may not be evenly spaced, or `x` may be broadcast along `dim`.
    pub(crate) fn try_from_view(
        x: StridedView<'_>,
        dim: usize,
        allowed_layouts: AllowedLayouts,
    ) -> Option<(Self, Buffer)> {
        let buffer = x.buffer;
        let all_dims = 0..x.shape.len();
        let shape @ [outer, length, inner] = outer_length_inner(x.shape, dim);
        // Handle the most common case without examining the strides.
        if inner == 1 && x.is_contiguous {
            return Some((Self::Pitched { count: outer, length, pitch: length, stride: 1 }, buffer));
        }
        let is_positive = |stride: &usize| *stride > 0;
        if let Some(stride) = x
            .merged_stride(all_dims.clone())
            .filter(|stride| is_positive(stride) && inner > 1 && allowed_layouts == AllowedLayouts::Any)
        {
            return Some((Self::Axis { shape, stride }, buffer));
        }
        // Filter the dimensions instead of indexing with `dim`, which a zero-dimensional array does not have.
        let stride = x.merged_stride(all_dims.clone().filter(|&axis| axis == dim)).filter(is_positive)?;
        let count = outer.saturating_mul(inner);
        let row_span = length.saturating_mul(stride);
        let pitch = if count > 1 { x.merged_stride(all_dims.filter(|&axis| axis != dim))? } else { row_span };
        Some((Self::Pitched { count, length, pitch, stride }, buffer))
    }
}

/// Returns the product of the dimensions before `dim`, the length of `dim`, and the product of the dimensions
/// after it. A zero-dimensional array counts as one row of one element.
pub(crate) fn outer_length_inner(shape: &[usize], dim: usize) -> [usize; 3] {
    match shape.get(dim) {
        Some(&length) => [element_count(&shape[..dim]), length, element_count(&shape[dim + 1..])],
        None => [1; 3],
    }
}
