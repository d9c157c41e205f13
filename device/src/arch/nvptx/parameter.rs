//! Reads a kernel's parameter at the point of use, instead of at the start of the kernel.
//!
//! The compiler loads a by-value parameter at the start of the kernel, and hoists every value derived from it
//! out of the loops. If a loop has a large body, the hoisted values need more registers than are available.
//! Values that come from [`Parameter::get`] cannot be hoisted, so they occupy registers only briefly.

use core::arch::asm;
use core::marker::PhantomData;

/// A handle to the running kernel's parameter, from which [`get`](Self::get) loads the value on demand.
#[derive(Clone, Copy, Debug)]
pub struct Parameter<T> {
    address: u64,
    marker: PhantomData<T>,
}

/// Returns the [`Parameter`] of the kernel whose entry point is called `$name`. In the PTX, that parameter is
/// the symbol `<name>_param_0`. The macro needs an `unsafe` block, in which the conditions of
/// [`Parameter::from_address`] apply.
#[allow(unused_macros, reason = "a build may have no entry points")]
macro_rules! kernel_parameter {
    ($name:expr) => {{
        let address: u64;
        core::arch::asm!(concat!("mov.u64 {}, ", $name, "_param_0;"), out(reg64) address, options(pure, nomem, nostack, preserves_flags));
        $crate::arch::parameter::Parameter::from_address(address)
    }};
}
#[allow(unused_imports, reason = "a build may have no entry points")]
pub(crate) use kernel_parameter;

impl<T: Copy> Parameter<T> {
    /// Creates a handle from an address in the `.param` state space.
    ///
    /// # Safety
    ///
    /// `address` must be the address of the running kernel's parameter, which must be a `T`.
    #[inline(always)]
    pub unsafe fn from_address(address: u64) -> Self {
        Self { address, marker: PhantomData }
    }

    /// Returns a handle to the same parameter, but hides from the assembler that the address is equal in all
    /// lanes. The assembler then loads each word where it is used. Otherwise it may load the word before a
    /// loop, into one of the *uniform registers* that all lanes of a warp share.
    #[inline(always)]
    #[must_use]
    pub fn non_uniform(self) -> Self {
        // This adds 0, but the assembler cannot tell: bit 31 of the mask is always clear, because lane 31 is
        // not below any lane.
        Self { address: self.address + u64::from(super::warp::lanes_below() >> 31), ..self }
    }

    /// Loads the parameter. Each call emits a new PTX `ld.param` for each word that the caller uses, and the
    /// assembler folds these loads into the operands of other instructions.
    #[inline(always)]
    pub fn get(self) -> T {
        // `words!` below covers 256 words of 4 bytes.
        const { assert!(size_of::<T>() <= 1024) };
        let address: u64;
        // A macro unrolls the loads. The compiler would not unroll a loop, and would put the words in local
        // memory. Each `$step` repeats the smaller steps four times, `$step` words apart, so
        // `words!(0, 64, 16, 4, 1)` loads 256 consecutive words.
        macro_rules! words {
            ($first:expr) => {{
                let word: u32;
                asm!(
                    "ld.param.u32 {}, [{}+{}];",
                    out(reg32) word,
                    in(reg64) address,
                    const 4 * ($first),
                    options(pure, nomem, nostack, preserves_flags)
                );
                word
            }};
            ($first:expr, $step:literal $(, $smaller_steps:literal)*) => {
                [
                    words!($first $(, $smaller_steps)*),
                    words!($first + $step $(, $smaller_steps)*),
                    words!($first + 2 * $step $(, $smaller_steps)*),
                    words!($first + 3 * $step $(, $smaller_steps)*),
                ]
            };
        }
        // SAFETY: the host copied the parameter from a `T`. The loads past the end of the `T` are unused, so
        // the compiler removes them. The `mov` is not `pure`, so the compiler cannot hoist it or the loads
        // that depend on it.
        unsafe {
            asm!("mov.u64 {}, {};", out(reg64) address, in(reg64) self.address, options(nomem, nostack, preserves_flags));
            core::mem::transmute_copy(&words!(0, 64, 16, 4, 1))
        }
    }
}
