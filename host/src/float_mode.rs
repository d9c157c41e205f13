//! Makes the library's arithmetic independent of the thread's floating-point mode.
//!
//! Rust code assumes the default mode of IEEE 754, but other libraries change it. Both
//! `torch.set_flush_denormal` and loading a library that was built with `-ffast-math` flush subnormal numbers to
//! zero, and new threads inherit that. So every job that computes with floats runs in [`in_default_float_mode`],
//! and so does all work that the CPU engine gives to another thread. A selection only compares integers.
#![allow(unsafe_code, reason = "only assembly can reach the control register")]

use core::hint::black_box;
use core::mem::DropGuard;

/// Runs `work` with rounding to nearest, with subnormal numbers and without traps. Afterwards the thread has
/// its own mode again, also if `work` panics.
#[inline]
pub fn in_default_float_mode<T>(work: impl FnOnce() -> T) -> T {
    let of_caller = control_register::read();
    let _restore =
        (of_caller & !control_register::STATUS_FLAGS != control_register::DEFAULT_MODE).then(|| {
            control_register::write(control_register::DEFAULT_MODE);
            DropGuard::new(of_caller, control_register::write)
        });
    // The compiler does not know that arithmetic depends on the mode. Hiding the inputs and the result from it
    // keeps the arithmetic between the two writes.
    black_box(black_box(work)())
}

/// The register MXCSR.
#[cfg(all(any(target_arch = "x86", target_arch = "x86_64"), target_feature = "sse"))]
mod control_register {
    use core::arch::asm;

    /// All exceptions are masked.
    pub(super) const DEFAULT_MODE: u32 = 0x1f80;
    /// These bits record the exceptions that have occurred, and control nothing.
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
        // SAFETY: the value is the mode that Rust assumes, or the one that the thread had when it called us.
        unsafe { asm!("ldmxcsr [{}]", in(reg) &raw const value, options(nostack)) };
    }
}

/// The register FPCR.
#[cfg(target_arch = "aarch64")]
mod control_register {
    use core::arch::asm;

    pub(super) const DEFAULT_MODE: u64 = 0;
    /// Another register records the exceptions.
    pub(super) const STATUS_FLAGS: u64 = 0;

    #[inline]
    pub(super) fn read() -> u64 {
        let value;
        // SAFETY: the instruction only reads a register, which every program may do.
        unsafe { asm!("mrs {}, fpcr", out(reg) value, options(nostack, preserves_flags)) };
        value
    }

    #[inline]
    pub(super) fn write(value: u64) {
        // SAFETY: the value is the mode that Rust assumes, or the one that the thread had when it called us.
        unsafe { asm!("msr fpcr, {}", in(reg) value, options(nostack, preserves_flags)) };
    }
}

/// On other processors the mode is left as it is.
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
