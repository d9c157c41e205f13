//! The indices of the current thread, warp and block. All launches are one-dimensional.

use super::intrinsics;
use core::arch::nvptx;

/// The number of threads in a warp.
pub const WARP_SIZE: u32 = 32;

/// Returns the thread's index in its block (PTX `%tid.x`).
#[inline(always)]
pub fn index() -> u32 {
    // SAFETY: reads a special register that every thread has.
    unsafe { nvptx::_thread_idx_x() }
}

/// Returns the block's index in the grid (PTX `%ctaid.x`).
#[inline(always)]
pub fn block_index() -> u32 {
    // SAFETY: reads a special register that every thread has.
    unsafe { nvptx::_block_idx_x() }
}

/// Returns the number of blocks in the grid (PTX `%nctaid.x`).
#[inline(always)]
pub fn block_count() -> u32 {
    // SAFETY: reads a special register that every thread has.
    unsafe { nvptx::_grid_dim_x() }
}

/// Returns the thread's lane in its warp (PTX `%laneid`).
#[inline(always)]
pub fn lane() -> u32 {
    intrinsics::lane_id()
}

/// Returns the warp's index in its block.
#[inline(always)]
pub fn warp_index() -> u32 {
    index() / WARP_SIZE
}
