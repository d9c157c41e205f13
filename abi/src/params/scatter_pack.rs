//! The kernels that take selected items from rows in the workspace to other places.

use super::{KernelParams, ScalarSource};

/// Parameters of the kernel that writes sparse rows: a first launch clears them, and a second puts each item
/// back where it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ScatterParams {
    /// Device address of the items' keys; 0 if each is written as 1.
    pub keys: u64,
    /// Device address of their indices, a `u32` each; 0 in the launch that clears.
    pub indices: u64,
    /// Device address of the sparse rows.
    pub out: u64,
    /// Elements from one of them to the next.
    pub out_pitch: u64,
    /// The items of a row, once it is cut to `pitch`.
    pub k: ScalarSource,
    /// Items from a row to the next: at most `length`.
    pub pitch: u32,
    /// The number of rows.
    pub rows: u32,
    /// The elements of one.
    pub length: u32,
    /// The threads that share a row: two to this power.
    pub threads_log2: u32,
}

/// Parameters of the kernels that pack the items of ragged segments, a *class* of lengths at a time. One
/// lists the segments of the class, an ordinary call selects from those, and the other writes the items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct PackParams {
    /// The whole call.
    pub call: KernelParams,
    /// Device address of the packed rows' offsets: a `u64` for each segment, and one more.
    pub offsets_out: u64,
    /// The items that the outputs have room for. Rows are cut where they end.
    pub capacity: u64,
    /// Device address of a `u64` for each slot of the list: where its segment begins. An unused slot has 0
    /// here and in the next two.
    pub begins: u64,
    /// Likewise, where it ends.
    pub ends: u64,
    /// Device address of a `u32` for each slot: the number of its items.
    pub ks: u64,
    /// Likewise, the number of its segment.
    pub segment_indices: u64,
    /// Device address of an `i64` for each slot: the row that its segment has in the mask of the call. 0
    /// without a mask.
    pub mask_rows: u64,
    /// Device address of the selected indices, a `u32` each.
    pub selected: u64,
    /// Items from a slot's row there to the next.
    pub pitch: u32,
    /// The number of slots.
    pub slots: u32,
    /// The least and the greatest length of the class.
    pub length_range: [u32; 2],
    /// The threads that write a row: two to this power.
    pub threads_log2: u32,
    /// Zero.
    pub reserved: u32,
}

impl PackParams {
    /// Threads of the one block that lists.
    pub const THREADS: u32 = 1024;
    /// Its dynamic shared memory: two `u32` of each warp.
    pub const SHARED_BYTES: u32 = 8 * (Self::THREADS / 32);
}

/// Parameters of the kernel that counts the items of ragged segments under a mask. The offsets of packed rows
/// need them before any is selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct CountItemsParams {
    /// The whole call.
    pub call: KernelParams,
    /// Device address of a `u32` for each segment: the number of its items.
    pub counts: u64,
}

impl CountItemsParams {
    /// Threads of a block, which serves a segment.
    pub const THREADS: u32 = 256;
    /// Its dynamic shared memory: a `u32` of each warp.
    pub const SHARED_BYTES: u32 = 4 * (Self::THREADS / 32);
}
