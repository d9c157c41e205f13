//! A device-independent description of a call, and its conversion to a request.

use crate::Error;
use candle_core::{DType, Shape, Tensor};
use cluster_topk::memory::{Input, Memory, Output};
use cluster_topk::request::KeysAndIndices;
use cluster_topk::requirement::Contract;
use cluster_topk::{Direction, Key, Request, Segments};

/// The parameters of a selection, and the layout of the rows in the tensor's storage.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) contract: Contract,
    pub(crate) dtype: DType,
    direction: Direction,
    k: usize,
    /// The offset of the first row in the storage, in elements.
    pub(crate) start: usize,
    rows: Rows,
    /// The shape of the results.
    pub(crate) shape: Shape,
}

/// The layout of the rows: element `j` of row `i` is at offset `i × pitch + j × stride`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rows {
    count: usize,
    length: usize,
    pitch: usize,
    stride: usize,
}

impl Call {
    pub(crate) fn new(
        contract: Contract,
        direction: Direction,
        keys: &Tensor,
        k: usize,
    ) -> Result<Self, Error> {
        let layout = keys.layout();
        let mut shape = layout.dims().to_vec();
        let last = shape.last_mut().ok_or(Error::Scalar)?;
        if k > *last {
            return Err(Error::KTooLarge { k, length: *last });
        }
        *last = k;
        let rows = Rows::of(layout.dims(), layout.stride()).ok_or_else(|| Error::NotContiguous {
            shape: layout.shape().clone(),
            strides: layout.stride().to_vec(),
        })?;
        // The start of an empty view may lie behind the buffer.
        let start = if layout.dims().contains(&0) { 0 } else { layout.start_offset() };
        let dtype = keys.dtype();
        Ok(Self { contract, dtype, direction, k, start, rows, shape: shape.into() })
    }

    /// Describes the rows as segments. `keys` must begin at the first row.
    pub(crate) fn segments<'i, K: Key, M: Memory>(
        &self,
        keys: impl Input<'i, Elem = K, Memory = M>,
    ) -> Segments<'i, K, M, usize> {
        let Rows { count, length, pitch, stride } = self.rows;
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

impl Rows {
    /// Returns the layout of the rows along the last dimension, or `None` if they are not evenly spaced.
    fn of(dims: &[usize], strides: &[usize]) -> Option<Self> {
        let (&length, outer) = dims.split_last()?;
        let (&stride, distances) = strides.split_last()?;
        let mut rows = Self { count: 1, length, pitch: length, stride };
        if dims.contains(&0) {
            return Some(Self { count: outer.iter().product(), stride: 1, ..rows });
        }
        if length == 1 {
            // There is no neighbour, and the stride may be 0.
            rows.stride = 1;
        }
        // The distance along a dimension of one element is not used either.
        for (&dim, &distance) in outer.iter().zip(distances).rev().filter(|(dim, _)| **dim != 1) {
            if rows.count == 1 {
                rows.pitch = distance;
            } else if distance != rows.pitch * rows.count {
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
    fn rows_lie_at_one_distance() {
        let rows = |count, length, pitch, stride| Some(Rows { count, length, pitch, stride });
        for (dims, strides, expected) in [
            (&[7][..], &[1][..], rows(1, 7, 7, 1)),
            (&[7], &[3], rows(1, 7, 7, 3)),
            (&[2, 3, 4], &[12, 4, 1], rows(6, 4, 4, 1)),
            // A part of each row; columns; one row for all.
            (&[2, 3, 4], &[30, 10, 1], rows(6, 4, 10, 1)),
            (&[3, 4], &[1, 3], rows(3, 4, 1, 3)),
            (&[3, 4], &[0, 1], rows(3, 4, 0, 1)),
            // Distances along one element do not matter.
            (&[2, 1, 4], &[4, 99, 1], rows(2, 4, 4, 1)),
            (&[1, 5, 1], &[99, 2, 0], rows(5, 1, 2, 1)),
            (&[2, 0], &[0, 1], rows(2, 0, 0, 1)),
            (&[0, 3], &[3, 1], rows(0, 3, 3, 1)),
            // Swapped outer dimensions; a repeated element.
            (&[3, 2, 4], &[4, 12, 1], None),
            (&[3, 4], &[1, 0], None),
        ] {
            assert_eq!(Rows::of(dims, strides), expected, "{dims:?} {strides:?}");
        }
    }
}
