//! [`TensorCall`], which describes a tensor's rows and a selection from them, on any device. `cpu` and `cuda`
//! convert it to a `cluster-topk` request.

use crate::Error;
use candle_core::{DType, Shape, Tensor};
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::request::KeysAndIndices;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Key, Request, Segments};

/// The parameters of a selection, and the layout of the rows in the tensor's storage.
#[derive(Debug)]
pub(crate) struct TensorCall {
    pub(crate) contract: Contract,
    pub(crate) dtype: DType,
    direction: Direction,
    k: usize,
    /// The offset of the first row in the storage, in elements.
    pub(crate) start_offset: usize,
    row_layout: TensorRowLayout,
    pub(crate) output_shape: Shape,
}

/// The layout of the rows: element `j` of row `i` is at offset `i × pitch + j × stride`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TensorRowLayout {
    count: usize,
    length: usize,
    pitch: usize,
    stride: usize,
}

impl TensorCall {
    /// Describes a selection of `k` elements along the last dimension of `keys`, and validates `k` and the
    /// layout.
    pub(crate) fn new(
        contract: Contract,
        direction: Direction,
        keys: &Tensor,
        k: usize,
    ) -> Result<Self, Error> {
        let layout = keys.layout();
        let mut output_dims = layout.dims().to_vec();
        let last_dim = output_dims.last_mut().ok_or(Error::Scalar)?;
        if k > *last_dim {
            return Err(Error::KTooLarge { k, length: *last_dim });
        }
        *last_dim = k;
        let row_layout = TensorRowLayout::from_strides(layout.dims(), layout.stride()).ok_or_else(|| {
            Error::NotContiguous { shape: layout.shape().clone(), strides: layout.stride().to_vec() }
        })?;
        // An empty view may start past the end of its storage.
        let start_offset = if layout.dims().contains(&0) { 0 } else { layout.start_offset() };
        let dtype = keys.dtype();
        Ok(Self { contract, dtype, direction, k, start_offset, row_layout, output_shape: output_dims.into() })
    }

    /// Describes the rows as segments. `keys` must begin at the first row.
    pub(crate) fn segments<'i, K: Key, M: Memory>(
        &self,
        keys: impl Input<'i, Elem = K, Memory = M>,
    ) -> Segments<'i, K, M, usize> {
        let TensorRowLayout { count, length, pitch, stride } = self.row_layout;
        Segments::rows(keys, count, length).pitch(pitch).element_stride(stride)
    }

    /// Builds the request. `keys` must begin at the first row.
    pub(crate) fn request<'i, 'o, K: Key, M: Memory>(
        &self,
        keys: impl Input<'i, Elem = K, Memory = M>,
        values: impl Output<'o, Elem = K, Memory = M>,
        indices: impl Output<'o, Elem = u32, Memory = M>,
    ) -> Request<'i, 'o, K, M, usize, KeysAndIndices<u32>> {
        let rows = self.segments(keys);
        cluster_topk::select(self.direction, rows, self.k).keys_and_indices(values, indices)
    }
}

impl TensorRowLayout {
    /// Returns the layout of the rows along the last dimension, or `None` if they are not evenly spaced or if
    /// the last dimension is broadcast.
    fn from_strides(dims: &[usize], strides: &[usize]) -> Option<Self> {
        let (&length, outer_dims) = dims.split_last()?;
        let (&stride, outer_strides) = strides.split_last()?;
        let mut rows = Self { count: 1, length, pitch: length, stride };
        if dims.contains(&0) {
            return Some(Self { count: outer_dims.iter().product(), stride: 1, ..rows });
        }
        if length == 1 {
            // A row of one element never uses its stride, which may be 0.
            rows.stride = 1;
        }
        // Visit the outer dimensions from the innermost outwards. Skip those of size 1, whose strides are
        // never used.
        for (&dim, &dim_stride) in outer_dims.iter().zip(outer_strides).rev().filter(|(dim, _)| **dim != 1) {
            // The innermost of these dimensions sets the pitch. Each further one must step over exactly the
            // rows that have been counted so far.
            if rows.count == 1 {
                rows.pitch = dim_stride;
            } else if dim_stride != rows.pitch * rows.count {
                return None;
            }
            rows.count *= dim;
        }
        (rows.stride > 0).then_some(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_evenly_spaced_rows_have_a_layout() {
        let rows = |count, length, pitch, stride| Some(TensorRowLayout { count, length, pitch, stride });
        for (dims, strides, expected) in [
            (&[7][..], &[1][..], rows(1, 7, 7, 1)),
            (&[7], &[3], rows(1, 7, 7, 3)),
            (&[2, 3, 4], &[12, 4, 1], rows(6, 4, 4, 1)),
            // Narrowed rows, a transposed matrix, and a broadcast row.
            (&[2, 3, 4], &[30, 10, 1], rows(6, 4, 10, 1)),
            (&[3, 4], &[1, 3], rows(3, 4, 1, 3)),
            (&[3, 4], &[0, 1], rows(3, 4, 0, 1)),
            // The strides of dimensions of size 1 do not matter.
            (&[2, 1, 4], &[4, 99, 1], rows(2, 4, 4, 1)),
            (&[1, 5, 1], &[99, 2, 0], rows(5, 1, 2, 1)),
            // Empty tensors.
            (&[2, 0], &[0, 1], rows(2, 0, 0, 1)),
            (&[0, 3], &[3, 1], rows(0, 3, 3, 1)),
            // Swapped outer dimensions, and a broadcast last dimension.
            (&[3, 2, 4], &[4, 12, 1], None),
            (&[3, 4], &[1, 0], None),
        ] {
            assert_eq!(TensorRowLayout::from_strides(dims, strides), expected, "{dims:?} {strides:?}");
        }
    }
}
