//! Marks: one flag bit for each key of a batch of vectors, set if the key passes a comparison.
//!
//! A word of marks is divided into lanes like a word of packed keys: into 4 lanes for 8-bit keys, 2 for
//! 16-bit keys, else 1. (These are not the lanes of a warp.) The key in lane `l` of word `w` of vector `v`
//! has its mark in lane `l`, `4 v + w` bits below the highest. A comparison of packed keys leaves its results
//! in the highest bit of each lane, so one shift moves those of a word to their marks.

use super::BATCH;
use crate::arch::Vec16;
use crate::primitives::ordered_key::{Key, Limit};

/// Marks of a batch.
pub type Marks = [u32; 2];

/// Bits of a lane.
const fn lane_bits<K: Key>() -> u32 {
    if K::BYTES < 4 { 8 * K::BYTES } else { 32 }
}

/// Vectors that a word has marks for.
const fn vectors<K: Key>() -> usize {
    (lane_bits::<K>() / 4) as usize
}

/// The bit of key `number` of a vector, if it is the first.
const fn bit<K: Key>(number: u32) -> u32 {
    let byte = number * K::BYTES;
    byte % 4 * 8 + lane_bits::<K>() - 1 - byte / 4
}

/// The marks of the keys of a vector, as if it were the first of its batch: a key is marked if `marks` says
/// so for its number.
#[inline(always)]
pub fn of_vector<K: Key>(marks: impl Fn(usize) -> bool) -> u32 {
    let mut out = 0u32;
    for number in 0..K::PER_VEC16 {
        out |= u32::from(marks(number)) << bit::<K>(number as u32);
    }
    out
}

/// The marks of all keys of a vector, as if it were the first.
pub const fn all<K: Key>() -> u32 {
    let (mut out, mut number) = (0, 0);
    while number < K::PER_VEC16 as u32 {
        out |= 1 << bit::<K>(number);
        number += 1;
    }
    out
}

/// The marks of the keys of a vector within a limit, as if it were the first.
#[inline(always)]
pub fn within<K: Key>(vector: Vec16, limit: Limit<K>) -> u32 {
    if K::BYTES < 4 {
        let mut out = 0;
        for (word, packed) in vector.0.into_iter().enumerate() {
            out |= limit.admits_packed(packed) >> word;
        }
        out
    } else {
        of_vector::<K>(|number| limit.admits(vector.get(number)))
    }
}

/// Puts the marks of the vectors of a batch together.
#[inline(always)]
pub fn of_batch<K: Key>(of: impl Fn(usize) -> u32) -> Marks {
    const { assert!(BATCH <= 2 * vectors::<K>()) };
    let mut marks = [0; 2];
    for nth in 0..BATCH {
        marks[nth / const { vectors::<K>() }] |= of(nth) >> (4 * (nth % const { vectors::<K>() }));
    }
    marks
}

/// Calls `each` with the number of the vector in its batch, and that of the key in the vector, for every
/// mark.
#[inline(always)]
#[allow(clippy::needless_range_loop, reason = "an iterator over the words puts them into local memory")]
pub fn each<K: Key>(marks: Marks, mut each: impl FnMut(u32, u32)) {
    for word in 0..const { BATCH.div_ceil(vectors::<K>()) } {
        let mut left = marks[word];
        while left != 0 {
            let bit = left.trailing_zeros();
            let (lane, place) = const { (lane_bits::<K>(), lane_bits::<K>() - 1) };
            let (lane, place) = (bit / lane, place - bit % lane);
            let vector = place / 4 + const { vectors::<K>() as u32 } * word as u32;
            let byte = place % 4 * 4 + lane * const { lane_bits::<K>() / 8 };
            each(vector, byte / K::BYTES);
            left &= left - 1;
        }
    }
}

/// The number of marks.
#[inline(always)]
pub fn count<K: Key>(marks: Marks) -> u32 {
    if const { BATCH > vectors::<K>() } {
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
    fn marks_lead_back<K: Key>() {
        for (vector, number) in (0..BATCH).flat_map(|v| (0..K::PER_VEC16).map(move |n| (v, n))) {
            let marks = of_batch::<K>(|nth| of_vector::<K>(|key| (nth, key) == (vector, number)));
            let mut found = Vec::new();
            each::<K>(marks, |vector, number| found.push((vector as usize, number as usize)));
            assert_eq!((found, count::<K>(marks)), (std::vec![(vector, number)], 1), "{} bytes", K::BYTES);
        }
        let all = of_batch::<K>(|_| of_vector::<K>(|_| true));
        assert_eq!(count::<K>(all) as usize, BATCH * K::PER_VEC16);
    }

    #[test]
    fn every_key_has_a_mark() {
        marks_lead_back::<u8>();
        marks_lead_back::<u16>();
        marks_lead_back::<u32>();
        marks_lead_back::<u64>();
    }
}
