//! `cp.async`: asynchronous copies of 16 bytes from global memory to the block's own shared memory.

use crate::operation::{order, step};
use crate::site::Op;

/// Starts a copy, like `cp.async.cg.shared.global`. No thread may access the destination until this thread
/// has waited for the copy with [`wait`].
#[track_caller]
pub fn start(to: u32, from: u64) {
    step(Op::CopyStart, |m| m.start_copy(to, from));
}

/// Puts the thread's uncommitted copies into a new group, which may be empty, like `cp.async.commit_group`.
#[track_caller]
pub fn commit() {
    step(Op::CopyCommit, |m| {
        m.commit_copies();
        Ok(())
    });
}

/// Waits for all of the thread's groups except the latest `pending_groups`, like `cp.async.wait_group`.
/// Returns the number of copies that this completed.
#[track_caller]
pub fn wait(pending_groups: u32) -> usize {
    order(Op::CopyWait, |m| m.wait_for_copies(pending_groups))
}
