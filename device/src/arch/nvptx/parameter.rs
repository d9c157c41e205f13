//! A kernel's parameter, read where it is used.
//!
//! The compiler reads a parameter that is passed by value at the kernel's start, and computes all that
//! follows from it ahead of any loop. If the loop has many steps, the values computed ahead take more
//! registers than there are.

use core::arch::asm;
use core::marker::PhantomData;

/// The parameter of this kernel.
#[derive(Clone, Copy, Debug)]
pub struct Parameter<T> {
    address: u64,
    marker: PhantomData<T>,
}

/// The [`Parameter`] of the kernel with this name.
#[allow(unused_macros, reason = "a build may have no entry points")]
macro_rules! kernel_parameter {
    ($name:expr) => {{
        let address: u64;
        core::arch::asm!(concat!("mov.u64 {}, ", $name, "_param_0;"), out(reg64) address, options(pure, nomem, nostack, preserves_flags));
        $crate::arch::parameter::Parameter::from_address(address)
    }};
}
#[allow(unused_imports, reason = "as above")]
pub(crate) use kernel_parameter;

impl<T: Copy> Parameter<T> {
    /// # Safety
    ///
    /// `address` is that of the kernel's parameter, a `T`.
    #[inline(always)]
    pub unsafe fn from_address(address: u64) -> Self {
        Self { address, marker: PhantomData }
    }

    /// The same, at an address of which the assembler cannot tell that all lanes share it. It then loads each
    /// word where that is used, and not into a uniform register ahead of a loop. Any thread.
    #[inline(always)]
    #[must_use]
    pub fn non_uniform(self) -> Self {
        // The last lane is below none.
        Self { address: self.address + u64::from(super::warp::lanes_below() >> 31), ..self }
    }

    /// Reads it anew: PTX `ld.param` for each word that is used, which the assembler makes an operand of
    /// other instructions. Any thread.
    #[inline(always)]
    pub fn get(self) -> T {
        const { assert!(size_of::<T>() <= 1024) };
        let address: u64;
        // A loop would stay one, and put the words into local memory.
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
            ($first:expr, $step:literal $(, $rest:literal)*) => {
                [
                    words!($first $(, $rest)*),
                    words!($first + $step $(, $rest)*),
                    words!($first + 2 * $step $(, $rest)*),
                    words!($first + 3 * $step $(, $rest)*),
                ]
            };
        }
        // SAFETY: the host has copied the parameter from a `T`. Loads behind it are not used, so they are
        // dropped. The move is not `pure`, so it stays here.
        unsafe {
            asm!("mov.u64 {}, {};", out(reg64) address, in(reg64) self.address, options(nomem, nostack, preserves_flags));
            core::mem::transmute_copy(&words!(0, 64, 16, 4, 1))
        }
    }
}
