//! Arithmetic on `f32` that Rust has no operator for. Any thread.

use core::arch::asm;

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($first:ident $(, $other:ident)*) = $text:literal;)*) => {$(
        $(#[$doc])*
        #[inline(always)]
        pub fn $name($first: f32 $(, $other: f32)*) -> f32 {
            let result;
            // SAFETY: an operation on registers.
            unsafe {
                asm!(
                    $text,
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
    /// `a × b + c`, rounded once: PTX `fma.rn.f32`.
    multiply_add(a, b, c) = "fma.rn.f32 {}, {}, {}, {};";
    /// The same, cut to the range from 0 to 1; a NaN becomes 0: PTX `fma.rn.sat.f32`.
    multiply_add_saturated(a, b, c) = "fma.rn.sat.f32 {}, {}, {}, {};";
    /// The greater one, or the NaN `0x7fff_ffff` if one is a NaN: PTX `max.NaN.f32` (sm_80).
    max_or_nan(a, b) = "max.NaN.f32 {}, {}, {};";
    /// About `1 / a`: PTX `rcp.approx.ftz.f32`.
    reciprocal(a) = "rcp.approx.ftz.f32 {}, {};";
}

/// The `f16` of these bits: PTX `cvt.f32.f16`.
#[inline(always)]
pub fn f16_to_f32(bits: u16) -> f32 {
    let result;
    // SAFETY: an operation on registers. It is not `pure`, so it stays in the branch for such keys.
    unsafe {
        asm!("cvt.f32.f16 {}, {};", out(reg32) result, in(reg16) bits, options(nomem, nostack, preserves_flags))
    };
    result
}
