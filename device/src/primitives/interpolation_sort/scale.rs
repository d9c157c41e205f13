//! Linear interpolation between two items. The result is a *fraction*: a 32-bit fixed-point number from 0 up
//! to, but not including, 1.

use crate::arch::Vec16;
use crate::primitives::ordered_key::OrderedKey;

/// An order-preserving map from items to fractions.
///
/// A fraction starts with the leading bits of `key - min_key`. If these are fewer than 32, they are followed
/// by the leading bits of `index - first_index`, which spread out the items with equal keys.
#[derive(Clone, Copy)]
pub(super) struct InterpolationScale<W> {
    min_key: W,
    first_index: u32,
    /// The bit length of the largest `key - min_key`.
    key_bits: u32,
    /// The number of leading zeros of the largest `index - first_index`; at most 31.
    index_leading_zeros: u32,
}

impl<W: OrderedKey> InterpolationScale<W> {
    /// Returns the scale for items with ordered keys in `min_key..=max_key` and indices in
    /// `first_index..=last_index`.
    #[inline(always)]
    pub(super) fn new((min_key, max_key): (W, W), (first_index, last_index): (u32, u32)) -> Self {
        // The `| 1` limits the result to 31, which is a valid shift even if all indices are equal.
        let index_leading_zeros = (last_index.wrapping_sub(first_index) | 1).leading_zeros();
        Self {
            min_key,
            first_index,
            key_bits: max_key.wrapping_sub(min_key).bit_length(),
            index_leading_zeros,
        }
    }

    /// Returns how far an item is along the scale, as a multiple of 2^−32.
    #[inline(always)]
    pub(super) fn fraction(self, (ordered, index): (W, u32)) -> u32 {
        // Only the 32 leading bits of a 64-bit key difference fit in a fraction.
        let dropped_bits = if W::BYTES == 4 { 0 } else { self.key_bits.saturating_sub(32) };
        let key_part = ordered.wrapping_sub(self.min_key).shr(dropped_bits).low_u32();
        let index_part = index.wrapping_sub(self.first_index).wrapping_shl(self.index_leading_zeros);
        // Concatenate the two parts. The shift then moves the leading bit of the largest key difference to
        // bit 31.
        (u64::from(key_part) << 32 | u64::from(index_part)).wrapping_shr(self.key_bits - dropped_bits) as u32
    }

    /// Packs the scale into 16 bytes, so that it can be stored in shared memory.
    #[inline(always)]
    pub(super) fn pack(self) -> Vec16 {
        let min_key = self.min_key.widen();
        Vec16([
            min_key as u32,
            (min_key >> 32) as u32,
            self.first_index,
            self.key_bits << 8 | self.index_leading_zeros,
        ])
    }

    /// Unpacks a scale that [`pack`](Self::pack) has packed.
    #[inline(always)]
    pub(super) fn unpack(Vec16([low, high, first_index, bits]): Vec16) -> Self {
        let min_key = W::truncate(u64::from(high) << 32 | u64::from(low));
        Self { min_key, first_index, key_bits: bits >> 8, index_leading_zeros: bits & 0xff }
    }
}
