//! Arithmetic on integers that Rust has no operator for. Any thread.

use core::arch::asm;

/// `sum` plus the products of the bytes of `a` with those of `b`, all unsigned: PTX `dp4a.u32.u32`.
#[inline(always)]
pub fn add_byte_products(a: u32, b: u32, sum: u32) -> u32 {
    let result;
    // SAFETY: an operation on registers.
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

/// The upper half of the product, in fewer instructions than the compiler takes: PTX `mul.hi.u32`.
#[inline(always)]
pub fn multiply_high(a: u32, b: u32) -> u32 {
    let result;
    // SAFETY: an operation on registers.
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
