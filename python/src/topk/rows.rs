//! Where the rows of `x` are, in a form that the library takes.

use crate::array::Array;
use crate::buffer::Buffer;
use crate::framework::{Framework, Held};
use pyo3::PyResult;

#[derive(Clone, Copy)]
pub(crate) enum Rows {
    /// Key `j` of row `i` is element `i × pitch + j × stride`. The results are rows, too, whichever dimension was asked for.
    Pitched { count: usize, length: usize, pitch: usize, stride: usize },
    /// Along the middle dimension of `shape`, as the results are.
    Axis { shape: [usize; 3], stride: usize },
}

impl Rows {
    /// The rows along `dim`, their memory, and the copy of `x` that it belongs to, if one is needed.
    pub(crate) fn of<'py>(
        framework: &Framework<'py>,
        x: &Array<'py>,
        dim: usize,
        has_lengths: bool,
    ) -> PyResult<(Self, Buffer, Option<Array<'py>>)> {
        if let Some((rows, buffer)) = Self::in_place(x, dim, has_lengths) {
            return Ok((rows, buffer, None));
        }
        let moved = (dim + 1 < x.shape.len()).then(|| framework.moved_last(x, dim)).transpose()?;
        let Held { array, buffer } = framework.copy(moved.as_ref().unwrap_or(x))?;
        let [outer, length, inner] = around(&x.shape, dim);
        Ok((Self::Pitched { count: outer * inner, length, pitch: length, stride: 1 }, buffer, Some(array)))
    }

    /// The library takes no lengths along an axis.
    fn in_place(x: &Array<'_>, dim: usize, has_lengths: bool) -> Option<(Self, Buffer)> {
        let (buffer, all) = (x.buffer?, 0..x.shape.len());
        let shape @ [outer, length, inner] = around(&x.shape, dim);
        // The usual case, without a look at each stride.
        if inner == 1 && x.contiguous.is_some() {
            return Some((Self::Pitched { count: outer, length, pitch: length, stride: 1 }, buffer));
        }
        let forward = |stride: &usize| *stride > 0;
        if let Some(stride) =
            x.step(all.clone()).filter(|stride| forward(stride) && inner > 1 && !has_lengths)
        {
            return Some((Self::Axis { shape, stride }, buffer));
        }
        let stride = x.step(all.clone().filter(|&other| other == dim)).filter(forward)?;
        let pitch = x.step(all.filter(|&other| other != dim))?;
        Some((Self::Pitched { count: outer.saturating_mul(inner), length, pitch, stride }, buffer))
    }
}

/// The number of elements before, along and behind a dimension. An array without dimensions is one row of one.
pub(super) fn around(shape: &[usize], dim: usize) -> [usize; 3] {
    let product = |dims: &[usize]| dims.iter().fold(1usize, |count, &length| count.saturating_mul(length));
    shape.get(dim).map_or([1; 3], |&length| [product(&shape[..dim]), length, product(&shape[dim + 1..])])
}
