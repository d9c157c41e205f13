//! A timeout for spin waits. With the feature `bounded-waits`, a launch that would hang fails instead.

use core::arch::asm;

/// The maximum duration of a wait: 10 seconds. A normal wait takes microseconds.
const MAX_WAIT_NS: u64 = 10_000_000_000;

/// Measures how long a wait has lasted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeout {
    start_ns: u64,
}

impl Timeout {
    /// Starts the timer.
    #[inline(always)]
    pub(super) fn new() -> Self {
        Self { start_ns: now_ns() }
    }

    /// Aborts the launch with a PTX `trap` if more than [`MAX_WAIT_NS`] have passed.
    #[inline(always)]
    pub(super) fn check(self) {
        if now_ns().wrapping_sub(self.start_ns) > MAX_WAIT_NS {
            core::intrinsics::abort();
        }
    }
}

/// Returns the time in nanoseconds (PTX `%globaltimer`).
#[inline(always)]
fn now_ns() -> u64 {
    let now: u64;
    // SAFETY: reads a special register that every thread has.
    unsafe { asm!("mov.u64 {}, %globaltimer;", out(reg64) now, options(nomem, nostack, preserves_flags)) }
    now
}
