//! The position of NaNs in the order of keys.

use super::{Direction, KeyKind, KeyType, KeyWidth};

/// How NaNs are ordered relative to other keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum NanOrder {
    /// Negative NaNs are less than −∞ and positive NaNs are greater than +∞, as in the IEEE 754 total order.
    BySignAndPayload = 0,
    /// All NaNs are greater than +∞, as in PyTorch and NumPy.
    #[default]
    Largest = 1,
    /// All NaNs are less than −∞.
    Smallest = 2,
    /// NaNs rank last, whether the call selects the largest or the smallest keys. A NaN is only selected when
    /// no other key is left.
    Last = 3,
}

impl NanOrder {
    /// All four NaN orders.
    pub const ALL: [Self; 4] = [Self::BySignAndPayload, Self::Largest, Self::Smallest, Self::Last];

    /// Returns the offset that moves NaNs to their place in this order.
    ///
    /// The offset is added, with wraparound at the width of the key, to an *ordered key*: a key that has been
    /// mapped to an unsigned integer in an order-preserving way.
    ///
    /// Positive NaNs have the largest ordered keys, and an equal number of negative NaNs have the smallest.
    /// The addition therefore moves the NaNs of one sign to the opposite end of the range, and preserves the
    /// order of all other keys.
    #[must_use]
    pub const fn shift(self, key_type: KeyType, direction: Direction) -> u64 {
        let nans = key_type.nans_of_a_sign();
        match (self, direction) {
            (Self::BySignAndPayload, _) => 0,
            (Self::Largest, _) | (Self::Last, Direction::Smallest) => nans.wrapping_neg(),
            (Self::Smallest, _) | (Self::Last, Direction::Largest) => nans,
        }
    }
}

/// The order of a call, expressed as unsigned *ranks* of the key's width. The best key has the smallest rank.
/// All engines and kernels derive the position of NaNs from this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ranking {
    /// The type of the keys.
    pub key_type: KeyType,
    /// Whether the largest or the smallest keys are the best.
    pub direction: Direction,
    /// The offset that turns an ordered key into its rank. It is added after the direction has been applied,
    /// and wraps around at the key width.
    pub shift: u64,
}

impl Ranking {
    /// Returns the ranking for a key type, a direction and an order of NaNs.
    #[must_use]
    pub const fn of(key_type: KeyType, direction: Direction, nans: NanOrder) -> Self {
        let shift = nans.shift(key_type, direction);
        let shift = if matches!(direction, Direction::Largest) { shift.wrapping_neg() } else { shift };
        Self { key_type, direction, shift: shift & key_type.width().mask() }
    }

    /// Returns the rank of zero in *offset binary*, in which a key's distance from zero equals the bits of
    /// its magnitude. −0.0 and +0.0 then have the same rank.
    ///
    /// Merging the zeros leaves one rank of a float unused. That rank must be at the end of the range that
    /// the moved NaNs do not wrap around, because otherwise one NaN would not be moved.
    #[must_use]
    pub const fn zero(self) -> u64 {
        let mask = self.key_type.width().mask();
        let sign = mask / 2 + 1;
        let middle = if matches!(self.key_type.kind(), KeyKind::Unsigned) { 0 } else { sign };
        let starts_at_zero =
            if self.shift == 0 { matches!(self.direction, Direction::Largest) } else { self.shift >= sign };
        (if starts_at_zero { middle ^ mask } else { middle }).wrapping_add(self.shift) & mask
    }
}

impl KeyType {
    /// Returns the number of bit patterns that are positive NaNs, which equals the number of negative NaNs.
    /// It is 0 for integer types.
    #[must_use]
    pub const fn nans_of_a_sign(self) -> u64 {
        let mantissa_bits = match (self.kind(), self.width()) {
            (KeyKind::Unsigned | KeyKind::Signed, _) | (KeyKind::Float, KeyWidth::W8) => return 0,
            (KeyKind::Float, KeyWidth::W16) if matches!(self, Self::BF16) => 7,
            (KeyKind::Float, KeyWidth::W16) => 10,
            (KeyKind::Float, KeyWidth::W32) => 23,
            (KeyKind::Float, KeyWidth::W64) => 52,
        };
        (1 << mantissa_bits) - 1
    }
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;
    use std::vec::Vec;

    /// −NaN, −∞, −1, 0, 1, +∞ and +NaN, with the first and the last NaN of each sign.
    const KEYS: [f32; 9] = [
        f32::from_bits(0xffff_ffff),
        f32::from_bits(0xff80_0001),
        f32::NEG_INFINITY,
        -1.0,
        0.0,
        1.0,
        f32::INFINITY,
        f32::from_bits(0x7f80_0001),
        f32::from_bits(0x7fff_ffff),
    ];

    #[test]
    fn nans_stand_where_they_should() {
        let masks = super::super::KeyMasks::<u32>::narrowed(KeyType::F32.masks());
        let order = |nans: NanOrder, direction| {
            let shift = nans.shift(KeyType::F32, direction) as u32;
            let mut places: Vec<usize> = (0..KEYS.len()).collect();
            places.sort_by_key(|&i| masks.ordered(KEYS[i].to_bits()).wrapping_add(shift));
            places
        };
        let (largest, smallest) = ([2, 3, 4, 5, 6, 7, 8, 0, 1], [7, 8, 0, 1, 2, 3, 4, 5, 6]);
        for direction in Direction::ALL {
            assert_eq!(order(NanOrder::BySignAndPayload, direction), (0..9).collect::<Vec<_>>());
            assert_eq!(order(NanOrder::Largest, direction), largest);
            assert_eq!(order(NanOrder::Smallest, direction), smallest);
        }
        assert_eq!(order(NanOrder::Last, Direction::Largest), smallest);
        assert_eq!(order(NanOrder::Last, Direction::Smallest), largest);
    }

    #[test]
    fn every_nan_is_counted() {
        let half = |exponent: u32| (0u32..1 << 15).filter(|bits| bits > &exponent).count() as u64;
        assert_eq!(KeyType::F16.nans_of_a_sign(), half(0x7c00));
        assert_eq!(KeyType::BF16.nans_of_a_sign(), half(0x7f80));
        assert_eq!(KeyType::F32.nans_of_a_sign(), u64::from(0x7fff_ffffu32 - 0x7f80_0000));
        assert_eq!(KeyType::F64.nans_of_a_sign(), (u64::MAX >> 1) - (0x7ff << 52));
        assert!(KeyType::ALL.iter().all(|key| (key.nans_of_a_sign() > 0) == (key.kind() == KeyKind::Float)));
    }
}
