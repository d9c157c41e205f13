//! Parameters of the kernel that packs booleans into a bitmask.

use super::AxisStrides;

/// Parameters of the kernel `pack_mask`, which converts rows of booleans to rows of a packed bitmask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PackMaskParams {
    /// Device address of the booleans, with any alignment. Each boolean is a byte, and is true unless it is
    /// 0.
    pub booleans: u64,
    /// Number of bytes that may be read from [`booleans`](Self::booleans). All rows are within this range.
    pub readable_bytes: u64,
    /// The strides that locate the first boolean of each row.
    pub axis: AxisStrides,
    /// Distance between consecutive booleans of a row, in bytes.
    pub stride: u64,
    /// Number of rows; at least 1.
    pub rows: u64,
    /// Number of booleans per row; at least 1.
    pub length: u64,
    /// Device address of the packed bitmask, which has `length.div_ceil(32)` 32-bit words per row.
    pub mask_out: u64,
}

impl PackMaskParams {
    /// Threads per block. Each thread writes one word of the mask.
    pub const THREADS: u32 = 256;
}
