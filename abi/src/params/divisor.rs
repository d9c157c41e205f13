//! Division by a value that the host knows, in two instructions instead of about twenty.

/// A divisor with its fixed-point reciprocal, as in Granlund and Montgomery, "Division by invariant integers
/// using multiplication" (PLDI 1994).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Divisor {
    value: u32,
    /// 2^`shift` / `value`, rounded up.
    reciprocal: u32,
    /// 31 + log2(`value`), rounded up. With this many bits, the quotient is exact for every dividend below
    /// 2^31, and the reciprocal still fits in 32 bits.
    shift: u32,
}

impl Divisor {
    /// Prepares the division by `value`, which is at most 2^31. A value of 0 counts as 1.
    #[must_use]
    pub const fn new(value: u32) -> Self {
        let value = if value == 0 { 1 } else { value };
        let shift = 31 + value.next_power_of_two().ilog2();
        Self { value, reciprocal: (1u64 << shift).div_ceil(value as u64) as u32, shift }
    }

    /// Returns the divisor itself.
    #[must_use]
    #[inline(always)]
    pub const fn get(self) -> u32 {
        self.value
    }

    /// Returns the quotient and the remainder of a `dividend` below 2^31.
    #[must_use]
    #[inline(always)]
    pub const fn div_rem(self, dividend: u32) -> (u32, u32) {
        let quotient = (dividend as u64 * self.reciprocal as u64).wrapping_shr(self.shift) as u32;
        (quotient, dividend.wrapping_sub(quotient.wrapping_mul(self.value)))
    }
}

#[cfg(test)]
mod tests {
    use super::Divisor;

    #[test]
    fn it_agrees_with_division() {
        let max = i32::MAX as u32;
        for value in (1..300).chain([65_535, 65_537, 1 << 30, (1 << 30) + 1, max]) {
            let last_multiple = max / value * value;
            for dividend in [0, 1, value - 1, value, last_multiple - 1, last_multiple, max] {
                assert_eq!(Divisor::new(value).div_rem(dividend), (dividend / value, dividend % value));
            }
        }
    }
}
