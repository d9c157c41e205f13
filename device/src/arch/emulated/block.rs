//! The block barrier: PTX barrier 0, in which all threads of the block take part.
//!
//! **All threads of the block that have not exited must call the barrier, and all threads of a warp must do
//! so at the same call site.** The memory accesses that any thread makes before the barrier are visible to
//! all threads of the block after it.

use cluster_topk_emulate::device;

/// Waits for all threads of the block, like `__syncthreads` (PTX `barrier.sync.aligned 0`, also written
/// `bar.sync 0`).
///
/// # Safety
///
/// All threads of the block that have not exited must reach this call, each together with the rest of its
/// warp.
#[track_caller]
pub unsafe fn sync() {
    device::block_sync();
}

/// Waits for all threads of the block, and returns whether any of them passed `true` (PTX
/// `barrier.red.or.aligned.pred`).
///
/// # Safety
///
/// The conditions of [`sync`] apply.
#[track_caller]
pub unsafe fn sync_any(predicate: bool) -> bool {
    device::block_any(predicate)
}

/// Waits for all threads of the block, and returns whether all of them passed `true` (PTX
/// `barrier.red.and.aligned.pred`).
///
/// # Safety
///
/// The conditions of [`sync`] apply.
#[track_caller]
pub unsafe fn sync_all(predicate: bool) -> bool {
    device::block_all(predicate)
}
