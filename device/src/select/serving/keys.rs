//! Helpers for keys that are held in registers: their minimum and maximum, and bitmasks with a bit per key.

use crate::arch::compare::highest_bit;
use crate::arch::warp;

/// The number of 16-byte vectors that a thread loads before it waits for any of them.
pub(super) const VECTORS_PER_BATCH: usize = 4;

/// The minimum and the maximum of a set of ordered keys, or of other `u32` values.
///
/// [`include`](Self::include) adds a *bias* to each key before it takes the maximum. The largest ordered
/// keys, such as that of −∞ in a call that selects the largest keys, then wrap around to small values, which
/// excludes them from the maximum. The caller subtracts the bias afterwards. With a bias of 0, `biased_max`
/// is the plain maximum.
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

    /// Combines the minima and maxima of all lanes of the warp.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this together.
    #[inline(always)]
    pub(super) unsafe fn reduce_in_warp(self) -> Self {
        Self {
            min: warp::reduce_min(warp::FULL_MASK, self.min),
            biased_max: warp::reduce_max(warp::FULL_MASK, self.biased_max),
        }
    }
}

/// Returns element `index % 4` of the array. Ordinary indexing would force the array into local memory.
#[inline(always)]
pub(super) fn select_element([a, b, c, d]: [u32; 4], index: u32) -> u32 {
    use core::hint::select_unpredictable as select;
    select(index & 2 == 0, select(index & 1 == 0, a, b), select(index & 1 == 0, c, d))
}

/// Calls `visit` with the position of each set bit, from the highest to the lowest.
#[inline(always)]
pub(super) fn for_each_set_bit(mut bits: u32, mut visit: impl FnMut(u32)) {
    while bits != 0 {
        let bit = highest_bit(bits);
        // SAFETY: `bits` is not zero, so its highest set bit is one of bits 0 to 31.
        unsafe { core::hint::assert_unchecked(bit < 32) };
        visit(bit);
        bits ^= 1 << bit;
    }
}
