//! Integer arithmetic that never panics, for any arguments.

/// Returns `a / b` rounded down, or 0 if `b` is 0.
pub(crate) const fn div_floor(a: u64, b: u64) -> u64 {
    match a.checked_div(b) {
        Some(quotient) => quotient,
        None => 0,
    }
}

/// Returns `a / b` rounded up, or 0 if `b` is 0.
pub(crate) const fn div_ceil(a: u64, b: u64) -> u64 {
    // The usual `(a + b - 1) / b` could overflow.
    let quotient = div_floor(a, b);
    if quotient.wrapping_mul(b) < a && b != 0 { quotient.wrapping_add(1) } else { quotient }
}

/// Returns `a` rounded down to a multiple of `b`, or 0 if `b` is 0.
pub(crate) const fn round_down(a: u64, b: u64) -> u64 {
    div_floor(a, b).wrapping_mul(b)
}

/// Returns `a` rounded up to a multiple of `b`, or 0 if `b` is 0. The result saturates at `u64::MAX`.
pub(crate) const fn round_up(a: u64, b: u64) -> u64 {
    div_ceil(a, b).saturating_mul(b)
}

/// Returns the smaller of two numbers. Unlike `Ord::min`, it is `const`.
pub(crate) const fn min(a: u64, b: u64) -> u64 {
    if a < b { a } else { b }
}

/// Returns the larger of two numbers. Unlike `Ord::max`, it is `const`.
pub(crate) const fn max(a: u64, b: u64) -> u64 {
    if a > b { a } else { b }
}

/// Returns a cheap hash of `value`. The high bits of the hash depend on all bits of `value`.
#[must_use]
#[inline(always)]
pub const fn hash_u32(value: u32) -> u32 {
    // The multipliers are a prime near 2^32 divided by the golden ratio, and a constant of MurmurHash3.
    let mixed = (value ^ value >> 16).wrapping_mul(0x9E37_79B1);
    (mixed ^ mixed >> 15).wrapping_mul(0x85EB_CA6B)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rounding_agrees_with_u128_arithmetic(
            // Small numbers are included because they often divide each other exactly.
            a in prop_oneof![0u64..200, any::<u64>()],
            b in prop_oneof![0u64..=16, any::<u64>()],
        ) {
            let (wide_a, wide_b) = (u128::from(a), u128::from(b));
            if b == 0 {
                prop_assert_eq!((div_floor(a, b), div_ceil(a, b), round_down(a, b), round_up(a, b)), (0, 0, 0, 0));
            } else {
                let ceiling = wide_a / wide_b + u128::from(wide_a % wide_b != 0);
                prop_assert_eq!(u128::from(div_floor(a, b)), wide_a / wide_b);
                prop_assert_eq!(u128::from(div_ceil(a, b)), ceiling);
                prop_assert_eq!(u128::from(round_down(a, b)), wide_a - wide_a % wide_b);
                prop_assert_eq!(u128::from(round_up(a, b)), (ceiling * wide_b).min(u128::from(u64::MAX)));
            }
        }
    }
}
