use super::AxisStrides;

/// Parameters of the kernel `pack_mask`, which makes the words of a mask from rows of booleans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PackMaskParams {
    /// Device address of the booleans, of any alignment. Each is a byte, and true unless it is 0.
    pub booleans: u64,
    /// The bytes there that may be read. All rows lie within them.
    pub readable_bytes: u64,
    /// Where each row begins.
    pub axis: AxisStrides,
    /// Bytes from a boolean of a row to the next.
    pub stride: u64,
    /// The number of rows, at least 1.
    pub rows: u64,
    /// The booleans of each, at least 1.
    pub length: u64,
    /// Device address of the words: `length` / 32 for each row, rounded up.
    pub mask_out: u64,
}

impl PackMaskParams {
    /// Threads of a block. Each writes a word.
    pub const THREADS: u32 = 256;
}
