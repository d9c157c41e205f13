//! The mapping from keys to ordered keys in the column kernel.

use super::{Flags, KernelParams};
use crate::key_order::{Direction, KeyKind, Ranking};

/// Maps a key of any width to an ordered key, which is smaller for a better key. The mapping includes the
/// direction, the order of NaNs, and magnitudes.
///
/// The ordered key is the rank of zero, plus or minus the key's value. Among keys with the same top bit, that is an
/// affine function of the key's bits, so it takes one multiply-add. The result is left-aligned in 32 bits, or
/// in 64 bits for 64-bit keys.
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
        let step: u64 = if direction == Direction::Largest { u64::MAX } else { 1 };
        // Adding the sign bit clears it, modulo the width of the key.
        let without_sign = zero.wrapping_add(width.sign_bit());
        let (factor, addend) = match (call.key_type.kind(), by_magnitude) {
            (KeyKind::Float, false) => (step.wrapping_neg(), without_sign),
            (KeyKind::Float, true) => (step, without_sign),
            (KeyKind::Signed, true) => (step.wrapping_neg(), zero),
            _ => (step, zero),
        };
        let unused_bits = 32u32.saturating_sub(width.bits());
        let aligned = |factor: u64, addend: u64| AffineMap {
            factor: factor << unused_bits,
            addend: addend << unused_bits,
        };
        Self { non_negative: aligned(step, zero), negative: aligned(factor, addend) }
    }
}
