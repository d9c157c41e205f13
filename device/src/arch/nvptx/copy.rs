//! Copies from global to shared memory that go on while the thread does (sm_80). Any thread.
//!
//! What a copy writes counts as written by its thread, at some time between [`start`] and the [`wait`] that
//! covers it.

use super::global::Global;
use super::shared::Shared;
use crate::arch::Scalar;
use core::arch::asm;

/// Starts to copy the first 16 bytes, past the L1 cache. Both addresses are multiples of 16: PTX
/// `cp.async.cg.shared.global`.
#[inline(always)]
pub fn start<T: Scalar>(to: Shared<u32>, from: Global<T>) {
    // SAFETY: the promises made with the handles.
    unsafe {
        asm!(
            "cp.async.cg.shared.global [{}], [{}], 16;",
            in(reg32) to.address(0),
            in(reg64) from.address(0),
            options(nostack, preserves_flags)
        );
    }
}

/// Makes a group of the copies that this thread has started since the last group, even if there are none: PTX
/// `cp.async.commit_group`.
#[inline(always)]
pub fn commit() {
    // SAFETY: it touches no memory.
    unsafe { asm!("cp.async.commit_group;", options(nostack, preserves_flags)) }
}

/// Waits for all groups of this thread but the latest `PENDING`: PTX `cp.async.wait_group`.
#[inline(always)]
pub fn wait<const PENDING: u32>() {
    // SAFETY: it only waits.
    unsafe { asm!("cp.async.wait_group {};", const PENDING, options(nostack, preserves_flags)) }
}
