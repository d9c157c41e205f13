use super::AxisStrides;
use crate::key_order::Magnitude;
use crate::policy::TransposeTile;

/// Parameters of the kernel `transpose`, which copies segments that lie side by side to rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TransposeParams {
    /// Device address of the keys.
    pub keys: u64,
    /// Elements from a key of a segment to the next.
    pub key_stride: u64,
    /// Where each segment begins.
    pub axis: AxisStrides,
    /// What becomes of each key.
    pub magnitude: Magnitude,
    /// Device address of the rows, which lie one behind the other.
    pub rows_out: u64,
    /// The number of segments.
    pub segments: u32,
    /// The keys of each, at least 1.
    pub length: u32,
    /// What a block copies.
    pub tile: TransposeTile,
}
