//! Keys in registers: their bits, their extremes, and marks for some of them.

use crate::arch::compare::highest_bit;
use crate::arch::{Vec16, warp};
use crate::primitives::ordered_key::Key;

/// The vectors of a thread that are in flight together.
pub(super) const BATCH: usize = 4;

/// The bits of key `nth` of a word, in its highest ones.
#[inline(always)]
pub(super) fn key_of_word<K: Key>(word: u32, nth: usize) -> u32 {
    match (K::BYTES, nth % 2) {
        (4, _) => word,
        (_, 0) => word << 16,
        _ => word & 0xffff_0000,
    }
}

/// The same of a vector.
#[inline(always)]
pub(super) fn key_of_vector<K: Key>(vector: Vec16, nth: usize) -> u32 {
    key_of_word::<K>(vector.0[nth * K::BYTES as usize / 4], nth)
}

/// The same of one key.
#[inline(always)]
pub(super) fn bits_of<K: Key>(key: K) -> u32 {
    (key.widen() as u32) << (32 - 8 * K::BYTES)
}

/// The least and the greatest of some ordered keys. The greatest is that of the keys plus a bias, which lets
/// the keys that are to be ignored wrap around.
#[derive(Clone, Copy)]
pub(super) struct Extremes {
    pub(super) least: u32,
    pub(super) biased: u32,
}

impl Extremes {
    pub(super) const NONE: Self = Self { least: u32::MAX, biased: 0 };

    #[inline(always)]
    pub(super) fn add(&mut self, ordered: u32, bias: u32) {
        *self = Self { least: self.least.min(ordered), biased: self.biased.max(ordered.wrapping_add(bias)) };
    }

    /// Those of all 32 lanes.
    ///
    /// # Safety
    ///
    /// They call it together.
    #[inline(always)]
    pub(super) unsafe fn of_warp(self) -> Self {
        Self {
            least: warp::reduce_min(warp::ALL, self.least),
            biased: warp::reduce_max(warp::ALL, self.biased),
        }
    }
}

/// Element `nth % 4`. An index would put the array into local memory.
#[inline(always)]
pub(super) fn picked([a, b, c, d]: [u32; 4], nth: u32) -> u32 {
    use core::hint::select_unpredictable as select;
    select(nth & 2 == 0, select(nth & 1 == 0, a, b), select(nth & 1 == 0, c, d))
}

/// Calls `each` with the number of each bit that is set.
#[inline(always)]
pub(super) fn each_bit(mut bits: u32, mut each: impl FnMut(u32)) {
    while bits != 0 {
        let bit = highest_bit(bits);
        // SAFETY: a bit is set, and a word has 32.
        unsafe { core::hint::assert_unchecked(bit < 32) };
        each(bit);
        bits ^= 1 << bit;
    }
}
