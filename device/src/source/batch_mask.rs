//! Marks: one flag bit for each key of a batch of vectors, set if the key passes a comparison.
//!
//! A word of marks is divided into lanes like a word of packed keys: into 4 lanes for 8-bit keys, 2 for
//! 16-bit keys, else 1. (These are not the lanes of a warp.) The key in lane `l` of word `w` of vector `v`
//! has its mark in lane `l`, `4 v + w` bits below the highest. A comparison of packed keys leaves its results
//! in the highest bit of each lane, so one shift moves those of a word to their marks.

use super::VECTORS_PER_BATCH;
use crate::arch::Vec16;
use crate::primitives::ordered_key::{Key, KeyLimit};

/// Marks of a batch.
pub type BatchMask = [u32; 2];

/// Bits of a lane.
const fn lane_bits<K: Key>() -> u32 {
    if K::BYTES < 4 { 8 * K::BYTES } else { 32 }
}

/// Vectors that a word has marks for.
const fn vectors_per_word<K: Key>() -> usize {
    (lane_bits::<K>() / 4) as usize
}

/// The bit of key `number` of a vector, if it is the first.
const fn bit_of_key<K: Key>(number: u32) -> u32 {
    let byte = number * K::BYTES;
    byte % 4 * 8 + lane_bits::<K>() - 1 - byte / 4
}

/// The marks of the keys of a vector, as if it were the first of its batch: a key is marked if `marks` says
/// so for its number.
#[inline(always)]
pub fn vector_mask<K: Key>(marks: impl Fn(usize) -> bool) -> u32 {
    let mut out = 0u32;
    for number in 0..K::PER_VEC16 {
        out |= u32::from(marks(number)) << bit_of_key::<K>(number as u32);
    }
    out
}

/// The marks of all keys of a vector, as if it were the first.
pub const fn full_vector_mask<K: Key>() -> u32 {
    let (mut out, mut number) = (0, 0);
    while number < K::PER_VEC16 as u32 {
        out |= 1 << bit_of_key::<K>(number);
        number += 1;
    }
    out
}

/// The marks of the keys of a vector within a limit, as if it were the first.
#[inline(always)]
pub fn within_limit<K: Key>(vector: Vec16, limit: KeyLimit<K>) -> u32 {
    if K::BYTES < 4 {
        let mut out = 0;
        for (word, packed) in vector.0.into_iter().enumerate() {
            out |= limit.admits_packed(packed) >> word;
        }
        out
    } else {
        vector_mask::<K>(|number| limit.admits(vector.get(number)))
    }
}

/// Puts the marks of the vectors of a batch together.
#[inline(always)]
pub fn from_vector_masks<K: Key>(of: impl Fn(usize) -> u32) -> BatchMask {
    const { assert!(VECTORS_PER_BATCH <= 2 * vectors_per_word::<K>()) };
    let mut marks = [0; 2];
    for nth in 0..VECTORS_PER_BATCH {
        marks[nth / const { vectors_per_word::<K>() }] |=
            of(nth) >> (4 * (nth % const { vectors_per_word::<K>() }));
    }
    marks
}

/// Calls `each` with the number of the vector in its batch, and that of the key in the vector, for every
/// mark.
#[inline(always)]
#[allow(clippy::needless_range_loop, reason = "an iterator over the words puts them into local memory")]
pub fn for_each_set_bit<K: Key>(marks: BatchMask, mut each: impl FnMut(u32, u32)) {
    for word in 0..const { VECTORS_PER_BATCH.div_ceil(vectors_per_word::<K>()) } {
        let mut left = marks[word];
        while left != 0 {
            let bit = left.trailing_zeros();
            let (lane, place) = const { (lane_bits::<K>(), lane_bits::<K>() - 1) };
            let (lane, place) = (bit / lane, place - bit % lane);
            let vector = place / 4 + const { vectors_per_word::<K>() as u32 } * word as u32;
            let byte = place % 4 * 4 + lane * const { lane_bits::<K>() / 8 };
            each(vector, byte / K::BYTES);
            left &= left - 1;
        }
    }
}

/// The number of marks.
#[inline(always)]
pub fn count<K: Key>(marks: BatchMask) -> u32 {
    if const { VECTORS_PER_BATCH > vectors_per_word::<K>() } {
        marks[0].count_ones() + marks[1].count_ones()
    } else {
        marks[0].count_ones()
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests {
    extern crate std;

    use super::*;
    use std::vec::Vec;

    /// Each key of a batch has a mark of its own, which leads back to it.
    fn check_bits_round_trip<K: Key>() {
        for (vector, number) in (0..VECTORS_PER_BATCH).flat_map(|v| (0..K::PER_VEC16).map(move |n| (v, n))) {
            let marks = from_vector_masks::<K>(|nth| vector_mask::<K>(|key| (nth, key) == (vector, number)));
            let mut found = Vec::new();
            for_each_set_bit::<K>(marks, |vector, number| found.push((vector as usize, number as usize)));
            assert_eq!((found, count::<K>(marks)), (std::vec![(vector, number)], 1), "{} bytes", K::BYTES);
        }
        let all = from_vector_masks::<K>(|_| vector_mask::<K>(|_| true));
        assert_eq!(count::<K>(all) as usize, VECTORS_PER_BATCH * K::PER_VEC16);
    }

    #[test]
    fn every_key_has_a_mark() {
        check_bits_round_trip::<u8>();
        check_bits_round_trip::<u16>();
        check_bits_round_trip::<u32>();
        check_bits_round_trip::<u64>();
    }
}
