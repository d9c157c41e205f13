//! Where the rows of `x` are, in a form that the library takes.

use crate::array::{Array, View};
use crate::buffer::Buffer;
use crate::framework::{Framework, RegisterItem};
use crate::inputs::element_count;
use pyo3::PyResult;

#[derive(Clone, Copy)]
pub(crate) enum Rows {
    /// Key `j` of row `i` is element `i × pitch + j × stride`. The results are rows, too, whichever dimension
    /// was asked for.
    Pitched { count: usize, length: usize, pitch: usize, stride: usize },
    /// Along the middle dimension of `shape`, as the results are.
    Axis { shape: [usize; 3], stride: usize },
}

/// The forms that a call can read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    Any,
    /// The library takes no lengths along an axis.
    Rows,
}

impl Rows {
    /// The rows along `dim`, their memory, and the copy of `x` that it belongs to, if one is needed.
    pub(crate) fn of<'py>(
        framework: &Framework<'py>,
        x: &Array<'py>,
        dim: usize,
        reading: Reading,
    ) -> PyResult<(Self, Buffer, Option<Array<'py>>)> {
        if let Some((rows, buffer)) = x.view().and_then(|x| Self::in_place(x, dim, reading)) {
            return Ok((rows, buffer, None));
        }
        let moved = (dim + 1 < x.shape.len()).then(|| framework.moved_last(x, dim)).transpose()?;
        let RegisterItem { array, buffer } = framework.copy(moved.as_ref().unwrap_or(x))?;
        let [outer, length, inner] = around(&x.shape, dim);
        Ok((Self::Pitched { count: outer * inner, length, pitch: length, stride: 1 }, buffer, Some(array)))
    }

    /// None if the rows are not evenly spaced.
    pub(crate) fn in_place(x: View<'_>, dim: usize, reading: Reading) -> Option<(Self, Buffer)> {
        let buffer = x.buffer;
        let all = 0..x.shape.len();
        let shape @ [outer, length, inner] = around(x.shape, dim);
        // The usual case, without a look at each stride.
        if inner == 1 && x.is_contiguous {
            return Some((Self::Pitched { count: outer, length, pitch: length, stride: 1 }, buffer));
        }
        let forward = |stride: &usize| *stride > 0;
        if let Some(stride) =
            x.step(all.clone()).filter(|stride| forward(stride) && inner > 1 && reading == Reading::Any)
        {
            return Some((Self::Axis { shape, stride }, buffer));
        }
        let stride = x.step(all.clone().filter(|&other| other == dim)).filter(forward)?;
        let count = outer.saturating_mul(inner);
        let row = length.saturating_mul(stride);
        let pitch = if count > 1 { x.step(all.filter(|&other| other != dim))? } else { row };
        Some((Self::Pitched { count, length, pitch, stride }, buffer))
    }
}

/// The number of elements before, along and behind a dimension. An array without dimensions is one row of
/// one.
pub(crate) fn around(shape: &[usize], dim: usize) -> [usize; 3] {
    match shape.get(dim) {
        Some(&length) => [element_count(&shape[..dim]), length, element_count(&shape[dim + 1..])],
        None => [1; 3],
    }
}
