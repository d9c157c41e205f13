//! Where an item lies between two others, as a *fraction*: a number of 32 bits that stands for 0 to 1.

use crate::arch::Vec16;
use crate::primitives::ordered_key::OrderedKey;

/// A map from items to fractions that keeps their order. A fraction has the leading bits of the key's
/// distance from the least key. If there is room, those of the index follow, which spread equal keys.
#[derive(Clone, Copy)]
pub(super) struct InterpolationScale<W> {
    min_key: W,
    first_index: u32,
    /// Bits of the greatest distance of a key.
    key_bits: u32,
    /// Leading zeros of the greatest distance of an index.
    index_leading_zeros: u32,
}

impl<W: OrderedKey> InterpolationScale<W> {
    /// For items whose ordered keys and whose indices lie within these limits.
    #[inline(always)]
    pub(super) fn new((min_key, greatest): (W, W), (first_index, last_index): (u32, u32)) -> Self {
        let index_leading_zeros = (last_index.wrapping_sub(first_index) | 1).leading_zeros();
        Self {
            min_key,
            first_index,
            key_bits: greatest.wrapping_sub(min_key).bit_length(),
            index_leading_zeros,
        }
    }

    /// The fraction of an item.
    #[inline(always)]
    pub(super) fn fraction(self, (ordered, index): (W, u32)) -> u32 {
        let dropped_bits = if W::BYTES == 4 { 0 } else { self.key_bits.saturating_sub(32) };
        let of_key = ordered.wrapping_sub(self.min_key).shr(dropped_bits).low_u32();
        let of_index = index.wrapping_sub(self.first_index).wrapping_shl(self.index_leading_zeros);
        (u64::from(of_key) << 32 | u64::from(of_index)).wrapping_shr(self.key_bits - dropped_bits) as u32
    }

    /// The scale as it lies in shared memory.
    #[inline(always)]
    pub(super) fn pack(self) -> Vec16 {
        let least = self.min_key.widen();
        Vec16([
            least as u32,
            (least >> 32) as u32,
            self.first_index,
            self.key_bits << 8 | self.index_leading_zeros,
        ])
    }

    /// The inverse of [`pack`](Self::pack).
    #[inline(always)]
    pub(super) fn unpack(Vec16([low, high, first_index, bits]): Vec16) -> Self {
        let min_key = W::truncate(u64::from(high) << 32 | u64::from(low));
        Self { min_key, first_index, key_bits: bits >> 8, index_leading_zeros: bits & 0xff }
    }
}
