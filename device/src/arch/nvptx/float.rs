//! `f32` instructions for which Rust has no operator.

use core::arch::asm;

/// Defines one function for each entry `name(arguments) = "PTX instruction";`.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($first:ident $(, $other:ident)*) = $instruction:literal;)*) => {$(
        $(#[$doc])*
        #[inline(always)]
        pub fn $name($first: f32 $(, $other: f32)*) -> f32 {
            let result;
            // SAFETY: the instruction only accesses registers.
            unsafe {
                asm!(
                    $instruction,
                    out(reg32) result,
                    in(reg32) $first,
                    $(in(reg32) $other,)*
                    options(pure, nomem, nostack, preserves_flags)
                );
            }
            result
        }
    )*};
}

operations! {
    /// Returns `a × b + c`, rounded once (PTX `fma.rn.f32`).
    multiply_add(a, b, c) = "fma.rn.f32 {}, {}, {}, {};";
    /// Returns `a × b + c`, rounded once and clamped to the range 0 to 1. A NaN result becomes 0 (PTX
    /// `fma.rn.sat.f32`).
    multiply_add_saturated(a, b, c) = "fma.rn.sat.f32 {}, {}, {}, {};";
    /// Returns the larger argument, or the NaN `0x7fff_ffff` if either is a NaN (PTX `max.NaN.f32`).
    max_or_nan(a, b) = "max.NaN.f32 {}, {}, {};";
    /// Returns an approximation of `1 / a`. A subnormal argument or result is flushed to zero (PTX
    /// `rcp.approx.ftz.f32`).
    reciprocal(a) = "rcp.approx.ftz.f32 {}, {};";
}

/// Converts the `f16` with the given bits to an `f32` (PTX `cvt.f32.f16`).
#[inline(always)]
pub fn f16_to_f32(bits: u16) -> f32 {
    let result;
    // The `asm!` is not `pure`. Otherwise the compiler could hoist it out of the caller's branch for `f16`
    // keys, so that it would also run for other key types.
    // SAFETY: the instruction only accesses registers.
    unsafe {
        asm!("cvt.f32.f16 {}, {};", out(reg32) result, in(reg16) bits, options(nomem, nostack, preserves_flags))
    };
    result
}
