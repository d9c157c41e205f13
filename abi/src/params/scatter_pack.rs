//! Parameters of the kernels that copy selected items from the workspace to sparse rows or to packed rows.

use super::{KernelParams, ScalarSource};

/// Parameters of the kernel that writes *sparse rows*, which have the length of the input rows and are zero
/// except at the selected indices. A first launch clears the rows, and a second launch writes each selected
/// key at its original index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ScatterParams {
    /// Device address of the selected keys. If the address is 0, the kernel writes the integer 1 instead of
    /// each key, which produces a mask.
    pub keys: u64,
    /// Device address of the selected indices, as `u32`. It is 0 in the launch that clears the rows.
    pub indices: u64,
    /// Device address of the sparse rows.
    pub out: u64,
    /// Distance between consecutive sparse rows, in elements.
    pub out_pitch: u64,
    /// Number of selected items in each row. The kernel clamps it to `pitch`.
    pub k: ScalarSource,
    /// Distance between consecutive rows of `keys` and of `indices`, in elements; at most `length`.
    pub pitch: u32,
    /// Number of rows.
    pub rows: u32,
    /// Number of elements in a sparse row.
    pub length: u32,
    /// Log2 of the number of threads per row.
    pub threads_log2: u32,
}

/// Parameters of the kernels that write the selected items of ragged segments as packed rows, without
/// padding.
///
/// The segments are processed in *classes* of similar length. Each class takes three steps:
///
/// 1. One kernel lists the class's segments. Each entry of this list is called a *slot*.
/// 2. An ordinary call selects from the listed segments.
/// 3. Another kernel writes the selected items to the packed rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PackParams {
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// Device address of the output for the offsets of the packed rows: `num_segments + 1` `u64` values.
    pub offsets_out: u64,
    /// Number of items that the outputs can hold. Rows that would extend past this capacity are truncated.
    pub capacity: u64,
    /// Device address of one `u64` per slot: the offset at which the slot's segment begins in the key buffer.
    /// An unused slot has 0 in `begins`, `ends` and `ks`.
    pub begins: u64,
    /// Device address of one `u64` per slot: the offset at which the slot's segment ends in the key buffer.
    pub ends: u64,
    /// Device address of one `u32` per slot: the number of items to select from the slot's segment.
    pub ks: u64,
    /// Device address of one `u32` per slot: the index of the slot's segment in the whole call.
    pub segment_indices: u64,
    /// Device address of one `i64` per slot: the row of the call's mask that the slot's segment uses. The
    /// address is 0 if the call has no mask.
    pub mask_rows: u64,
    /// Device address of the selected indices: one row of `u32` per slot.
    pub selected: u64,
    /// Distance between consecutive rows of [`selected`](Self::selected), in elements.
    pub pitch: u32,
    /// Number of slots in the list of this class's segments.
    pub slots: u32,
    /// The minimum and maximum length of the segments in this class, both inclusive.
    pub length_range: [u32; 2],
    /// Log2 of the number of threads that write one row.
    pub threads_log2: u32,
    /// Padding; always 0.
    pub reserved: u32,
}

impl PackParams {
    /// Number of threads in the single block that lists a class's segments.
    pub const THREADS: u32 = 1024;
    /// Dynamic shared memory of the block that lists a class's segments, in bytes: two `u32` values per warp.
    pub const SHARED_BYTES: u32 = 8 * (Self::THREADS / 32);
}

/// Parameters of the kernel that counts how many items each ragged segment will yield under a mask. The
/// offsets of the packed rows depend on these counts, and are needed before the selection runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CountItemsParams {
    /// The parameters of the whole call.
    pub call: KernelParams,
    /// Device address of one `u32` per segment, which receives the segment's number of items.
    pub counts: u64,
}

impl CountItemsParams {
    /// Threads per block. Each block handles one segment.
    pub const THREADS: u32 = 256;
    /// Dynamic shared memory per block, in bytes: one `u32` per warp.
    pub const SHARED_BYTES: u32 = 4 * (Self::THREADS / 32);
}
