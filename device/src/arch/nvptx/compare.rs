//! Comparisons that give bits of a mask or a count, in fewer instructions than the compiler takes, and the
//! search for such a bit. Any thread.

use core::arch::asm;

macro_rules! push_comparison_bits {
    ($comparison:literal, $marks:ident, $values:ident, $limit:ident) => {{
        let mut marks = $marks << 4;
        let [a, b, c, d] = $values;
        // SAFETY: operations on registers.
        unsafe {
            asm!(
                "{{",
                ".reg .pred passes;",
                concat!($comparison, " passes, {a}, {limit};"), "@passes or.b32 {marks}, {marks}, 1;",
                concat!($comparison, " passes, {b}, {limit};"), "@passes or.b32 {marks}, {marks}, 2;",
                concat!($comparison, " passes, {c}, {limit};"), "@passes or.b32 {marks}, {marks}, 4;",
                concat!($comparison, " passes, {d}, {limit};"), "@passes or.b32 {marks}, {marks}, 8;",
                "}}",
                a = in(reg32) a, b = in(reg32) b, c = in(reg32) c, d = in(reg32) d, limit = in(reg32) $limit,
                marks = inout(reg32) marks,
                options(nomem, nostack, preserves_flags)
            );
        }
        marks
    }};
}

/// Shifts four bits into `marks`. Bit `n` says whether value `n` is at most the limit: PTX `setp.le.u32` and
/// a predicated `or`.
#[inline(always)]
pub fn push_bits_at_most(marks: u32, values: [u32; 4], limit: u32) -> u32 {
    push_comparison_bits!("setp.le.u32", marks, values, limit)
}

/// The same for the values that are at least the limit, or NaNs: PTX `setp.geu.f32`.
#[inline(always)]
pub fn push_bits_not_less(marks: u32, values: [f32; 4], limit: f32) -> u32 {
    push_comparison_bits!("setp.geu.f32", marks, values, limit)
}

/// Shifts the sign of `value` into `marks`: PTX `shf.l.wrap.b32`.
#[inline(always)]
pub fn push_sign_bit(mut marks: u32, value: f32) -> u32 {
    // SAFETY: an operation on registers.
    unsafe {
        asm!(
            "shf.l.wrap.b32 {0}, {1}, {0}, 1;",
            inout(reg32) marks,
            in(reg32) value.to_bits(),
            options(pure, nomem, nostack, preserves_flags)
        );
    }
    marks
}

/// `count`, plus one if `a` is less than `b`: PTX `setp.lt.u64` and a predicated `add`.
#[inline(always)]
pub fn count_if_less(mut count: u32, a: u64, b: u64) -> u32 {
    // SAFETY: operations on registers.
    unsafe {
        asm!(
            "{{",
            ".reg .pred passes;",
            "setp.lt.u64 passes, {a}, {b};",
            "@passes add.u32 {count}, {count}, 1;",
            "}}",
            a = in(reg64) a, b = in(reg64) b, count = inout(reg32) count,
            options(pure, nomem, nostack, preserves_flags)
        );
    }
    count
}

/// The number of the highest bit that is set, or `u32::MAX` if none is: PTX `bfind.u32`.
#[inline(always)]
pub fn highest_bit(bits: u32) -> u32 {
    let bit;
    // SAFETY: an operation on registers.
    unsafe {
        asm!("bfind.u32 {}, {};", out(reg32) bit, in(reg32) bits, options(pure, nomem, nostack, preserves_flags))
    };
    bit
}
