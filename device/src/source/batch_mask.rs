//! Bitmasks that have one bit for each key in a batch of vectors. A set bit *flags* its key, for example
//! because the key has passed a bound.
//!
//! A mask word is divided into *lanes* in the same way as a 32-bit word of packed keys: it has 4 lanes for
//! 8-bit keys, 2 for 16-bit keys, and otherwise 1. These are SIMD lanes, not the lanes of a warp.
//!
//! A vector consists of four words. Consider the key in lane `l` of word `w` of the batch's vector `v`. Its
//! bit is in the same lane `l` of the mask, `4 × v + w` bits below that lane's top bit. For a 64-bit key, `w`
//! is the first of its two words. The reason for this layout is that a comparison of packed keys leaves its
//! results in the top bit of each lane, so a single shift moves all results of a word into position. A lane
//! of 8 bits has space for only two vectors, so 8-bit keys continue in a second mask word.
//!
//! A *vector mask* has the bits of a single vector, positioned as for `v` = 0.

use super::VECTORS_PER_BATCH;
use crate::arch::Vec16;
use crate::primitives::ordered_key::{Key, KeyLimit};

/// One bit for each key in a batch of vectors, in the layout that the [module](self) describes.
pub type BatchMask = [u32; 2];

/// Returns the width of one SIMD lane of a mask word, in bits.
const fn lane_bits<K: Key>() -> u32 {
    if K::BYTES < 4 { 8 * K::BYTES } else { 32 }
}

/// Returns the number of vectors whose bits fit in one mask word.
const fn vectors_per_word<K: Key>() -> usize {
    (lane_bits::<K>() / 4) as usize
}

/// Returns the position of the bit that key `key_in_vector` has in a vector mask.
const fn bit_of_key<K: Key>(key_in_vector: u32) -> u32 {
    let byte = key_in_vector * K::BYTES;
    // The key's lane starts at bit `byte % 4 * 8`. Its bit is below the lane's top bit by `byte / 4`, the
    // number of the key's word in the vector.
    byte % 4 * 8 + lane_bits::<K>() - 1 - byte / 4
}

/// Returns the vector mask that flags key `i` of a vector if `is_flagged(i)` is true.
#[inline(always)]
pub fn vector_mask<K: Key>(is_flagged: impl Fn(usize) -> bool) -> u32 {
    let mut mask = 0u32;
    for key_in_vector in 0..K::PER_VEC16 {
        mask |= u32::from(is_flagged(key_in_vector)) << bit_of_key::<K>(key_in_vector as u32);
    }
    mask
}

/// Returns the vector mask that flags all keys of a vector.
pub const fn full_vector_mask<K: Key>() -> u32 {
    let (mut mask, mut key_in_vector) = (0, 0);
    while key_in_vector < K::PER_VEC16 as u32 {
        mask |= 1 << bit_of_key::<K>(key_in_vector);
        key_in_vector += 1;
    }
    mask
}

/// Returns the vector mask that flags the keys of `vector` that `limit` admits.
#[inline(always)]
pub fn within_limit<K: Key>(vector: Vec16, limit: KeyLimit<K>) -> u32 {
    if K::BYTES < 4 {
        let mut mask = 0;
        for (word, packed) in vector.0.into_iter().enumerate() {
            // Each result is in the top bit of its SIMD lane, and belongs `word` bits below it.
            mask |= limit.admits_packed(packed) >> word;
        }
        mask
    } else {
        vector_mask::<K>(|key_in_vector| limit.admits(vector.get(key_in_vector)))
    }
}

/// Combines the vector masks of a batch into one mask. `mask_of_vector(i)` returns the mask of vector `i`.
#[inline(always)]
pub fn from_vector_masks<K: Key>(mask_of_vector: impl Fn(usize) -> u32) -> BatchMask {
    const { assert!(VECTORS_PER_BATCH <= 2 * vectors_per_word::<K>()) };
    let mut mask = [0; 2];
    for i in 0..VECTORS_PER_BATCH {
        mask[i / const { vectors_per_word::<K>() }] |=
            mask_of_vector(i) >> (4 * (i % const { vectors_per_word::<K>() }));
    }
    mask
}

/// Calls `visit(vector_in_batch, key_in_vector)` for each key that `mask` flags.
#[inline(always)]
#[allow(clippy::needless_range_loop, reason = "an iterator would move the mask to local memory")]
pub fn for_each_set_bit<K: Key>(mask: BatchMask, mut visit: impl FnMut(u32, u32)) {
    for word in 0..const { VECTORS_PER_BATCH.div_ceil(vectors_per_word::<K>()) } {
        let mut remaining = mask[word];
        while remaining != 0 {
            let bit = remaining.trailing_zeros();
            let (lane_width, top_bit) = const { (lane_bits::<K>(), lane_bits::<K>() - 1) };
            // Invert the layout: `bits_below_top` is `4 × v + w`, for word `w` of vector `v` of this mask
            // word.
            let (lane, bits_below_top) = (bit / lane_width, top_bit - bit % lane_width);
            let vector = bits_below_top / 4 + const { vectors_per_word::<K>() as u32 } * word as u32;
            let byte = bits_below_top % 4 * 4 + lane * const { lane_bits::<K>() / 8 };
            visit(vector, byte / K::BYTES);
            remaining &= remaining - 1;
        }
    }
}

/// Returns the number of keys that `mask` flags.
#[inline(always)]
pub fn count<K: Key>(mask: BatchMask) -> u32 {
    if const { VECTORS_PER_BATCH > vectors_per_word::<K>() } {
        mask[0].count_ones() + mask[1].count_ones()
    } else {
        mask[0].count_ones()
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    extern crate std;

    use super::*;
    use std::vec::Vec;

    /// Checks that each key of a batch has its own bit, and that the bit is decoded to the same key.
    fn check_bits_round_trip<K: Key>() {
        for (vector, key_in_vector) in
            (0..VECTORS_PER_BATCH).flat_map(|vector| (0..K::PER_VEC16).map(move |key| (vector, key)))
        {
            let mask =
                from_vector_masks::<K>(|i| vector_mask::<K>(|key| (i, key) == (vector, key_in_vector)));
            let mut decoded = Vec::new();
            for_each_set_bit::<K>(mask, |vector, key_in_vector| {
                decoded.push((vector as usize, key_in_vector as usize))
            });
            assert_eq!(
                (decoded, count::<K>(mask)),
                (std::vec![(vector, key_in_vector)], 1),
                "{} bytes",
                K::BYTES
            );
        }
        let full_mask = from_vector_masks::<K>(|_| vector_mask::<K>(|_| true));
        assert_eq!(count::<K>(full_mask) as usize, VECTORS_PER_BATCH * K::PER_VEC16);
    }

    #[test]
    fn every_key_has_its_own_bit() {
        check_bits_round_trip::<u8>();
        check_bits_round_trip::<u16>();
        check_bits_round_trip::<u32>();
        check_bits_round_trip::<u64>();
    }
}
