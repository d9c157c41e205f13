//! Comparisons that accumulate their results in a bitmask or a count, and a search for the highest set bit.
//! They are written in PTX because the compiler generates more instructions for the equivalent Rust code.

use core::arch::asm;

/// Compares each of four `$values` with `$limit`, and shifts the four results into `$mask` from the right.
macro_rules! push_comparison_bits {
    ($comparison:literal, $mask:ident, $values:ident, $limit:ident) => {{
        let mut mask = $mask << 4;
        let [a, b, c, d] = $values;
        // SAFETY: the instructions only access registers.
        unsafe {
            asm!(
                "{{",
                ".reg .pred passes;",
                concat!($comparison, " passes, {a}, {limit};"), "@passes or.b32 {mask}, {mask}, 1;",
                concat!($comparison, " passes, {b}, {limit};"), "@passes or.b32 {mask}, {mask}, 2;",
                concat!($comparison, " passes, {c}, {limit};"), "@passes or.b32 {mask}, {mask}, 4;",
                concat!($comparison, " passes, {d}, {limit};"), "@passes or.b32 {mask}, {mask}, 8;",
                "}}",
                a = in(reg32) a, b = in(reg32) b, c = in(reg32) c, d = in(reg32) d, limit = in(reg32) $limit,
                mask = inout(reg32) mask,
                options(nomem, nostack, preserves_flags)
            );
        }
        mask
    }};
}

/// Tests whether each of four values is at most `limit`, and shifts the results into `mask`.
///
/// Returns `mask << 4`, with bit `i` set if `values[i] <= limit` (PTX `setp.le.u32` and a predicated `or`).
#[inline(always)]
pub fn push_bits_at_most(mask: u32, values: [u32; 4], limit: u32) -> u32 {
    push_comparison_bits!("setp.le.u32", mask, values, limit)
}

/// Tests whether each of four values is at least `limit` or is a NaN, and shifts the results into `mask`.
///
/// Returns `mask << 4`, with bit `i` set unless `values[i] < limit` (PTX `setp.geu.f32` and a predicated
/// `or`).
#[inline(always)]
pub fn push_bits_not_less(mask: u32, values: [f32; 4], limit: f32) -> u32 {
    push_comparison_bits!("setp.geu.f32", mask, values, limit)
}

/// Shifts `mask` left by one bit, and copies the sign bit of `value` into bit 0 (PTX `shf.l.wrap.b32`).
#[inline(always)]
pub fn push_sign_bit(mut mask: u32, value: f32) -> u32 {
    // SAFETY: the instruction only accesses registers.
    unsafe {
        asm!(
            "shf.l.wrap.b32 {0}, {1}, {0}, 1;",
            inout(reg32) mask,
            in(reg32) value.to_bits(),
            options(pure, nomem, nostack, preserves_flags)
        );
    }
    mask
}

/// Returns `count + 1` if `a < b`, and `count` otherwise (PTX `setp.lt.u64` and a predicated `add`).
#[inline(always)]
pub fn count_if_less(mut count: u32, a: u64, b: u64) -> u32 {
    // SAFETY: the instructions only access registers.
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

/// Returns the position of the highest set bit, or `u32::MAX` if `bits` is 0 (PTX `bfind.u32`).
#[inline(always)]
pub fn highest_bit(bits: u32) -> u32 {
    let bit;
    // SAFETY: the instruction only accesses registers.
    unsafe {
        asm!("bfind.u32 {}, {};", out(reg32) bit, in(reg32) bits, options(pure, nomem, nostack, preserves_flags))
    };
    bit
}
