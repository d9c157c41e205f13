//! Keys in registers: their extremes, and marks for some of them.

use crate::arch::compare::highest_bit;
use crate::arch::warp;

/// The vectors of a thread that are in flight together.
pub(super) const VECTORS_PER_BATCH: usize = 4;

/// The least and the greatest of some ordered keys. The greatest is that of the keys plus a bias, which lets
/// the keys that are to be ignored wrap around.
#[derive(Clone, Copy)]
pub(super) struct BiasedMinMax {
    pub(super) min: u32,
    pub(super) biased_max: u32,
}

impl BiasedMinMax {
    pub(super) const EMPTY: Self = Self { min: u32::MAX, biased_max: 0 };

    #[inline(always)]
    pub(super) fn include(&mut self, ordered: u32, bias: u32) {
        *self =
            Self { min: self.min.min(ordered), biased_max: self.biased_max.max(ordered.wrapping_add(bias)) };
    }

    /// Those of all 32 lanes.
    ///
    /// # Safety
    ///
    /// They call it together.
    #[inline(always)]
    pub(super) unsafe fn reduce_in_warp(self) -> Self {
        Self {
            min: warp::reduce_min(warp::FULL_MASK, self.min),
            biased_max: warp::reduce_max(warp::FULL_MASK, self.biased_max),
        }
    }
}

/// Element `nth % 4`. An index would put the array into local memory.
#[inline(always)]
pub(super) fn select_element([a, b, c, d]: [u32; 4], nth: u32) -> u32 {
    use core::hint::select_unpredictable as select;
    select(nth & 2 == 0, select(nth & 1 == 0, a, b), select(nth & 1 == 0, c, d))
}

/// Calls `each` with the number of each bit that is set.
#[inline(always)]
pub(super) fn for_each_set_bit(mut bits: u32, mut each: impl FnMut(u32)) {
    while bits != 0 {
        let bit = highest_bit(bits);
        // SAFETY: a bit is set, and a word has 32.
        unsafe { core::hint::assert_unchecked(bit < 32) };
        each(bit);
        bits ^= 1 << bit;
    }
}
