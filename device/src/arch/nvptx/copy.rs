//! Asynchronous copies from global to shared memory (PTX `cp.async`), which run while the thread continues.
//!
//! A copy counts as a write by the thread that started it. The write happens at some time between [`start`]
//! and the [`wait`] that covers the copy.

use super::global::Global;
use super::shared::Shared;
use crate::arch::Scalar;
use core::arch::asm;

/// Starts copying the first 16 bytes of `from` to `to`, bypassing the L1 cache (PTX
/// `cp.async.cg.shared.global`). Both arrays must be 16-byte aligned.
#[inline(always)]
pub fn start<T: Scalar>(to: Shared<u32>, from: Global<T>) {
    // SAFETY: the conditions of `Shared::carve` and `Global::new` cover both accesses.
    unsafe {
        asm!(
            "cp.async.cg.shared.global [{}], [{}], 16;",
            in(reg32) to.address(0),
            in(reg64) from.address(0),
            options(nostack, preserves_flags)
        );
    }
}

/// Combines the copies that this thread has started since its last commit into a group, which may be empty
/// (PTX `cp.async.commit_group`).
#[inline(always)]
pub fn commit() {
    // SAFETY: the instruction accesses no memory.
    unsafe { asm!("cp.async.commit_group;", options(nostack, preserves_flags)) }
}

/// Waits until all of this thread's groups of copies have completed, except for the `PENDING` most recent
/// groups (PTX `cp.async.wait_group`).
#[inline(always)]
pub fn wait<const PENDING: u32>() {
    // SAFETY: the instruction only waits.
    unsafe { asm!("cp.async.wait_group {};", const PENDING, options(nostack, preserves_flags)) }
}
