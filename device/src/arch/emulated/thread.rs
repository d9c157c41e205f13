//! The indices of the current thread, warp and block. All launches are one-dimensional.

use cluster_topk_emulate::device;

/// The number of threads in a warp.
pub const WARP_SIZE: u32 = 32;

/// Returns the thread's index in its block (PTX `%tid.x`).
pub fn index() -> u32 {
    device::thread_index()
}

/// Returns the block's index in the grid (PTX `%ctaid.x`).
pub fn block_index() -> u32 {
    device::block_index()
}

/// Returns the number of blocks in the grid (PTX `%nctaid.x`).
pub fn block_count() -> u32 {
    device::grid_blocks()
}

/// Returns the thread's lane in its warp (PTX `%laneid`).
pub fn lane() -> u32 {
    index() % WARP_SIZE
}

/// Returns the warp's index in its block.
pub fn warp_index() -> u32 {
    index() / WARP_SIZE
}
