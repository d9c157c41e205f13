//! Parameters of the kernel that transposes columns into rows.

use super::AxisStrides;
use crate::key_order::Magnitude;
use crate::policy::TransposeTile;

/// Parameters of the kernel `transpose`, which copies interleaved segments, such as the columns of a matrix,
/// to contiguous rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TransposeParams {
    /// Device address of the keys.
    pub keys: u64,
    /// Distance between consecutive keys of a segment, in elements.
    pub key_stride: u64,
    /// The strides that locate the first key of each segment.
    pub axis: AxisStrides,
    /// Converts each key to its absolute value as it is copied, unless this is [`Magnitude::NONE`].
    pub magnitude: Magnitude,
    /// Device address of the output rows, which are stored consecutively without padding.
    pub rows_out: u64,
    /// Number of segments.
    pub segments: u32,
    /// Number of keys per segment; at least 1.
    pub length: u32,
    /// The shape of the tile that each block copies.
    pub tile: TransposeTile,
}
