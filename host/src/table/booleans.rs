//! The layout of a mask that has one byte per key.

use crate::error::Error;
use cluster_topk_abi::params::AxisStrides;

/// The layout of a three-dimensional array of one-byte booleans. Its rows run along the last dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BooleanRows {
    /// The length of each dimension.
    pub shape: [usize; 3],
    /// The stride of each dimension, in bytes.
    pub strides: [usize; 3],
}

impl BooleanRows {
    /// Returns the error of a call that cannot read booleans.
    pub(crate) fn unsupported() -> Error {
        Error::Unsupported { reason: "this call needs a packed bitmask instead of booleans".into() }
    }

    /// Returns the number of bytes that the array spans.
    pub(crate) fn required_bytes(self) -> u128 {
        if self.shape.contains(&0) {
            return 0;
        }
        let last_offset = |(len, stride): (usize, usize)| (len as u128 - 1) * stride as u128;
        self.shape.into_iter().zip(self.strides).map(last_offset).fold(1, u128::saturating_add)
    }

    /// Returns the strides from which a kernel computes the byte offset of each row. The array must not be
    /// empty.
    pub(crate) fn row_starts(self) -> AxisStrides {
        let [outer_stride, inner_stride, _] = self.strides.map(|stride| stride as u64);
        // A call has at most 2^31 − 1 rows, so clamping the length of the middle dimension does not change
        // the offset of any row.
        let inner_size = self.shape[1].min(i32::MAX as usize) as u32;
        AxisStrides { outer_stride, inner_stride, inner_size, reserved: 0 }
    }
}
