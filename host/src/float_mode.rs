//! Makes the library's arithmetic independent of the thread's floating-point mode.
//!
//! Rust code assumes the default mode of IEEE 754, but other libraries change the mode. For example,
//! `torch.set_flush_denormal` flushes subnormal numbers to zero, and so does loading a library that was built
//! with `-ffast-math`. New threads inherit the changed mode.
//!
//! The macros in [`job`](crate::job) therefore wrap a job's public methods in [`in_default_float_mode`], and
//! the CPU engine wraps all work that it gives to other threads.
//!
//! The methods of [`Request`](crate::Request) leave the calling thread's mode alone, for two reasons. A
//! selection compares keys as integers, so the mode does not matter to it. And a request may be the first
//! call that starts torch's worker threads, which must inherit the mode that the user has set.
#![allow(unsafe_code, reason = "only assembly can access the control register")]

use core::hint::black_box;
use core::mem::DropGuard;

/// Runs `work` with round-to-nearest, with subnormal numbers enabled, and with floating-point traps disabled.
/// The thread's previous mode is restored afterwards, even if `work` panics.
#[inline]
pub fn in_default_float_mode<T>(work: impl FnOnce() -> T) -> T {
    let caller_mode = control_register::read();
    // Write the register only if the mode differs from the default. The guard then restores the mode.
    let _restore =
        (caller_mode & !control_register::STATUS_FLAGS != control_register::DEFAULT_MODE).then(|| {
            control_register::write(control_register::DEFAULT_MODE);
            DropGuard::new(caller_mode, control_register::write)
        });
    // The compiler does not know that arithmetic depends on the mode. `black_box` hides the inputs and the
    // result, so that the arithmetic cannot be moved before the mode is set or after it is restored.
    black_box(black_box(work)())
}

/// Access to MXCSR, the SSE control and status register.
#[cfg(all(any(target_arch = "x86", target_arch = "x86_64"), target_feature = "sse"))]
mod control_register {
    use core::arch::asm;

    /// Round to nearest, no flushing of subnormals, and all exceptions masked.
    pub(super) const DEFAULT_MODE: u32 = 0x1f80;
    /// The bits that record which exceptions have occurred. They do not affect the mode.
    pub(super) const STATUS_FLAGS: u32 = 0x3f;

    #[inline]
    pub(super) fn read() -> u32 {
        let mut value = 0u32;
        // SAFETY: the instruction writes only the four bytes of `value`.
        unsafe { asm!("stmxcsr [{}]", in(reg) &raw mut value, options(nostack, preserves_flags)) };
        value
    }

    #[inline]
    pub(super) fn write(value: u32) {
        // SAFETY: callers pass either the mode that Rust assumes, or the mode that the thread had before.
        unsafe { asm!("ldmxcsr [{}]", in(reg) &raw const value, options(nostack)) };
    }
}

/// Access to FPCR, the floating-point control register.
#[cfg(target_arch = "aarch64")]
mod control_register {
    use core::arch::asm;

    /// Round to nearest, no flushing of subnormals, and all traps disabled.
    pub(super) const DEFAULT_MODE: u64 = 0;
    /// FPCR has no status bits, because exceptions are recorded in a separate register.
    pub(super) const STATUS_FLAGS: u64 = 0;

    #[inline]
    pub(super) fn read() -> u64 {
        let value;
        // SAFETY: the instruction only reads FPCR, which needs no privileges.
        unsafe { asm!("mrs {}, fpcr", out(reg) value, options(nostack, preserves_flags)) };
        value
    }

    #[inline]
    pub(super) fn write(value: u64) {
        // SAFETY: callers pass either the mode that Rust assumes, or the mode that the thread had before.
        unsafe { asm!("msr fpcr, {}", in(reg) value, options(nostack, preserves_flags)) };
    }
}

/// A stub for other processors, on which the mode is left unchanged.
#[cfg(not(any(
    all(any(target_arch = "x86", target_arch = "x86_64"), target_feature = "sse"),
    target_arch = "aarch64"
)))]
mod control_register {
    pub(super) const DEFAULT_MODE: u32 = 0;
    pub(super) const STATUS_FLAGS: u32 = 0;

    pub(super) const fn read() -> u32 {
        DEFAULT_MODE
    }

    pub(super) const fn write(_value: u32) {}
}
