//! Copies of 16 bytes from global memory to the block's own shared memory, which go on while the thread does.

use crate::operation::{order, step};
use crate::site::Op;

/// `cp.async.cg.shared.global`. Nobody may access the destination until this thread's [`wait`] covers the
/// copy.
#[track_caller]
pub fn start(to: u32, from: u64) {
    step(Op::CopyStart, |m| m.start_copy(to, from));
}

/// `cp.async.commit_group`: makes a group of the thread's copies since its last, even if there are none.
#[track_caller]
pub fn commit() {
    step(Op::CopyCommit, |m| {
        m.commit_copies();
        Ok(())
    });
}

/// `cp.async.wait_group`: waits for all groups of the thread but the latest `pending_groups`. Returns how
/// many copies that completes.
#[track_caller]
pub fn wait(pending_groups: u32) -> usize {
    order(Op::CopyWait, |m| m.wait_for_copies(pending_groups))
}
