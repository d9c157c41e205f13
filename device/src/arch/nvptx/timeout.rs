//! A timeout for waits: with the feature `bounded-waits`, a launch that would hang fails.

use core::arch::asm;

/// How long a wait may last, in nanoseconds: 10 seconds, where what is waited for takes microseconds.
const MAX_WAIT_NS: u64 = 10_000_000_000;

/// The time at which a wait began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeout {
    start_ns: u64,
}

impl Timeout {
    /// A wait that starts now.
    #[inline(always)]
    pub(super) fn new() -> Self {
        Self { start_ns: now_ns() }
    }

    /// Ends the launch by PTX `trap` if the wait has lasted too long.
    #[inline(always)]
    pub(super) fn check(self) {
        if now_ns().wrapping_sub(self.start_ns) > MAX_WAIT_NS {
            core::intrinsics::abort();
        }
    }
}

/// A clock: PTX `%globaltimer`.
#[inline(always)]
fn now_ns() -> u64 {
    let now: u64;
    // SAFETY: reads a special register that every thread has.
    unsafe { asm!("mov.u64 {}, %globaltimer;", out(reg64) now, options(nomem, nostack, preserves_flags)) }
    now
}
