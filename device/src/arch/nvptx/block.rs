//! The block barrier: PTX barrier 0, in which all threads of the block take part.
//!
//! **All threads of the block that have not exited must call the barrier, and all threads of a warp must do
//! so at the same call site.** The memory accesses that any thread makes before the barrier are visible to
//! all threads of the block after it.

use super::intrinsics;

/// Waits for all threads of the block, like `__syncthreads` (PTX `barrier.sync.aligned 0`, also written
/// `bar.sync 0`).
///
/// # Safety
///
/// All threads of the block that have not exited must reach this call, each together with the rest of its
/// warp.
#[inline(always)]
pub unsafe fn sync() {
    // SAFETY: barrier 0 exists in every block.
    unsafe { intrinsics::barrier_sync_all(0) }
}

/// Waits for all threads of the block, and returns whether any of them passed `true` (PTX
/// `barrier.red.or.aligned.pred`).
///
/// # Safety
///
/// The conditions of [`sync`] apply.
#[inline(always)]
pub unsafe fn sync_any(predicate: bool) -> bool {
    // SAFETY: barrier 0 exists in every block.
    unsafe { intrinsics::barrier_red_or(0, predicate) }
}

/// Waits for all threads of the block, and returns whether all of them passed `true` (PTX
/// `barrier.red.and.aligned.pred`).
///
/// # Safety
///
/// The conditions of [`sync`] apply.
#[inline(always)]
pub unsafe fn sync_all(predicate: bool) -> bool {
    // SAFETY: barrier 0 exists in every block.
    unsafe { intrinsics::barrier_red_and(0, predicate) }
}
