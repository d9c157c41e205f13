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

    /// Returns the offset that moves NaNs to their position in this order.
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

/// The order in which a call prefers its keys. Each key has a *rank*: an unsigned integer of the key's width
/// that is smaller for a better key. All engines and kernels derive the position of NaNs from this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ranking {
    /// The type of the keys.
    pub key_type: KeyType,
    /// Whether the largest or the smallest keys are the best.
    pub direction: Direction,
    /// The offset that moves NaNs to their position. A key's rank is its [ordered key](super::KeyMasks),
    /// XORed with the [direction's mask](Direction::mask), plus this offset. The sum wraps around at the key
    /// width.
    pub shift: u64,
}

impl Ranking {
    /// Returns the ranking for a key type, a direction and an order of NaNs.
    #[must_use]
    pub const fn of(key_type: KeyType, direction: Direction, nans: NanOrder) -> Self {
        let shift = nans.shift(key_type, direction);
        // Selecting the largest keys reverses the order, so the shift must be negated too.
        let shift = if matches!(direction, Direction::Largest) { shift.wrapping_neg() } else { shift };
        Self { key_type, direction, shift: shift & key_type.width().mask() }
    }

    /// Returns the rank of the key 0 in *offset binary*. In that encoding, the rank of any other key is this
    /// rank plus or minus the bits of the key's magnitude, so −0.0 and +0.0 have the same rank.
    ///
    /// Because the two zeros share a rank, floats leave one rank unused before the shift: either the smallest
    /// or the largest. The shift moves the NaNs of one sign across one end of the range, so the unused rank
    /// is put at the other end. Otherwise the shift would move the unused rank instead of one of the NaNs.
    #[must_use]
    pub const fn zero(self) -> u64 {
        let mask = self.key_type.width().mask();
        let sign_bit = mask / 2 + 1;
        let middle = if matches!(self.key_type.kind(), KeyKind::Unsigned) { 0 } else { sign_bit };
        // A shift with its sign bit set is negative, and so moves the smallest ranks across the lower end.
        // Without a shift, `Largest` uses the smallest rank, because it inverts the bits of the ordered key.
        let uses_smallest_rank = if self.shift == 0 {
            matches!(self.direction, Direction::Largest)
        } else {
            self.shift >= sign_bit
        };
        // For signed integers and floats, `middle ^ mask` is `middle - 1`, which moves all ranks down by one.
        // For unsigned keys it is the largest rank, from which the other keys count downwards.
        (if uses_smallest_rank { middle ^ mask } else { middle }).wrapping_add(self.shift) & mask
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

    /// −NaN, −∞, −1, 0, 1, +∞ and +NaN in IEEE 754 total order, with the two extreme NaNs of each sign.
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
    fn shift_moves_nans_to_the_requested_end() {
        let masks = super::super::KeyMasks::<u32>::narrowed(KeyType::F32.masks());
        let ascending_indices = |nans: NanOrder, direction| {
            let shift = nans.shift(KeyType::F32, direction) as u32;
            let mut indices: Vec<usize> = (0..KEYS.len()).collect();
            indices.sort_by_key(|&i| masks.ordered(KEYS[i].to_bits()).wrapping_add(shift));
            indices
        };
        let (nans_largest, nans_smallest) = ([2, 3, 4, 5, 6, 7, 8, 0, 1], [7, 8, 0, 1, 2, 3, 4, 5, 6]);
        for direction in Direction::ALL {
            assert_eq!(ascending_indices(NanOrder::BySignAndPayload, direction), (0..9).collect::<Vec<_>>());
            assert_eq!(ascending_indices(NanOrder::Largest, direction), nans_largest);
            assert_eq!(ascending_indices(NanOrder::Smallest, direction), nans_smallest);
        }
        assert_eq!(ascending_indices(NanOrder::Last, Direction::Largest), nans_smallest);
        assert_eq!(ascending_indices(NanOrder::Last, Direction::Smallest), nans_largest);
    }

    #[test]
    fn nan_count_matches_the_bit_patterns() {
        let count_16_bit_nans =
            |infinity_bits: u32| (0u32..1 << 15).filter(|bits| bits > &infinity_bits).count() as u64;
        assert_eq!(KeyType::F16.nans_of_a_sign(), count_16_bit_nans(0x7c00));
        assert_eq!(KeyType::BF16.nans_of_a_sign(), count_16_bit_nans(0x7f80));
        assert_eq!(KeyType::F32.nans_of_a_sign(), u64::from(0x7fff_ffffu32 - 0x7f80_0000));
        assert_eq!(KeyType::F64.nans_of_a_sign(), (u64::MAX >> 1) - (0x7ff << 52));
        assert!(
            KeyType::ALL
                .iter()
                .all(|key_type| (key_type.nans_of_a_sign() > 0) == (key_type.kind() == KeyKind::Float))
        );
    }
}
