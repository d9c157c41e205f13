//! Integer instructions for which Rust has no operator.

use core::arch::asm;

/// Returns `sum` plus the dot product of the four unsigned bytes of `a` and of `b` (PTX `dp4a.u32.u32`).
#[inline(always)]
pub fn add_byte_products(a: u32, b: u32, sum: u32) -> u32 {
    let result;
    // SAFETY: the instruction only accesses registers.
    unsafe {
        asm!(
            "dp4a.u32.u32 {}, {}, {}, {};",
            out(reg32) result,
            in(reg32) a,
            in(reg32) b,
            in(reg32) sum,
            options(pure, nomem, nostack, preserves_flags)
        );
    }
    result
}

/// Returns the high 32 bits of `a × b` (PTX `mul.hi.u32`). On a GPU, the equivalent Rust expression compiles
/// to more instructions.
#[inline(always)]
pub fn multiply_high(a: u32, b: u32) -> u32 {
    let result;
    // SAFETY: the instruction only accesses registers.
    unsafe {
        asm!(
            "mul.hi.u32 {}, {}, {};",
            out(reg32) result,
            in(reg32) a,
            in(reg32) b,
            options(pure, nomem, nostack, preserves_flags)
        );
    }
    result
}
