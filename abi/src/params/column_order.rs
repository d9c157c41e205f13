//! The mapping from keys to ordered keys in the column kernel.

use super::{Flags, KernelParams};
use crate::key_order::{Direction, KeyKind, Ranking};

/// Maps a key of any width to an ordered key, which is smaller for a better key. The mapping includes the
/// direction, the order of NaNs, and whether keys are compared by magnitude.
///
/// A key's ordered key is the [ordered key of zero](Ranking::zero), plus or minus the key's distance from
/// zero in bit patterns. Among keys with the same top bit, that is an affine function of the bits, so it
/// takes one multiply-add. The result is left-aligned in 32 bits, or in 64 bits for 64-bit keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ColumnOrder {
    /// The function for keys whose top bit is clear.
    pub non_negative: AffineMap,
    /// The function for keys whose top bit is set.
    pub negative: AffineMap,
}

/// The function `key * factor + addend`, in wrapping arithmetic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct AffineMap {
    /// Plus or minus a power of two.
    pub factor: u64,
    /// The value of the function at 0.
    pub addend: u64,
}

impl ColumnOrder {
    /// Returns the order that `call` selects by.
    #[must_use]
    pub fn from_call(call: &KernelParams) -> Self {
        let (width, direction) = (call.key_type.width(), call.flags.direction());
        let by_magnitude = call.flags.contains(Flags::BY_MAGNITUDE);
        let key_type = if by_magnitude { call.key_type.of_magnitudes() } else { call.key_type };
        let zero = Ranking { key_type, direction, shift: call.key_shift }.zero();
        // `u64::MAX` is −1 in wrapping arithmetic.
        let direction_factor: u64 = if direction == Direction::Largest { u64::MAX } else { 1 };
        // The magnitude of a negative float is its bits minus the sign bit. Modulo the width of the key,
        // adding the sign bit is the same as subtracting it, so this addend works in either direction.
        let zero_minus_sign_bit = zero.wrapping_add(width.sign_bit());
        // This is the function for keys whose top bit is set. Its factor is negated where larger bits mean a
        // smaller value: for negative floats, and for the magnitudes of negative integers.
        let (factor, addend) = match (call.key_type.kind(), by_magnitude) {
            (KeyKind::Float, false) => (direction_factor.wrapping_neg(), zero_minus_sign_bit),
            (KeyKind::Float, true) => (direction_factor, zero_minus_sign_bit),
            (KeyKind::Signed, true) => (direction_factor.wrapping_neg(), zero),
            _ => (direction_factor, zero),
        };
        let unused_bits = 32u32.saturating_sub(width.bits());
        let left_align = |factor: u64, addend: u64| AffineMap {
            factor: factor << unused_bits,
            addend: addend << unused_bits,
        };
        Self { non_negative: left_align(direction_factor, zero), negative: left_align(factor, addend) }
    }
}
