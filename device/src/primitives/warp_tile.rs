//! Keys in the registers of a warp, and the output offsets of the k best of them.

use super::ordered_key::OrderedKey;
use super::ties::TiePreference;
use super::warp_bound::bisect_for_bound;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp;

/// The ordered keys of a segment: item `i` of lane `l` is key `32 i + l`.
pub(crate) struct WarpTile<W, const ITEMS: usize> {
    pub(crate) keys: [W; ITEMS],
    /// The number of keys of the segment from this lane's first key to the end.
    pub(crate) remaining: u32,
}

impl<W: OrderedKey, const ITEMS: usize> WarpTile<W, ITEMS> {
    #[inline(always)]
    pub(crate) fn is_in_bounds(&self, item: usize) -> bool {
        item as u32 * WARP_SIZE < self.remaining
    }

    /// Calls `assign` with each of this lane's items among the `k` best and its output offset: items better
    /// than the k-th first, then as many of those that equal it as are selected, both in the order of
    /// their indices. Returns the k-th key if some that equal it are not selected.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together; at least `k` keys are within `bound`.
    #[inline(always)]
    pub(crate) unsafe fn assign_offsets(
        &self,
        bound: W,
        k: u32,
        preference: TiePreference,
        mut assign: impl FnMut(usize, u32),
    ) -> Option<W> {
        let mut better_count = self.count_better(bound);
        let mut kth = bound;
        // If no more than k keys are better than the bound, it is the k-th key: the case of many equal keys.
        if better_count > k {
            let mut least = bound;
            for &ordered in &self.keys {
                least = least.min(ordered);
            }
            // SAFETY: the branch is the same in all lanes.
            let least = unsafe { least.warp_min() };
            kth = bisect_for_bound(&self.keys, least, bound, k, 0);
            better_count = self.count_better(kth);
        }
        let selected_ties = k.wrapping_sub(better_count);
        // The number of the next tie, counted from the first that is selected. Where larger indices are
        // preferred that is not the first tie of all: those before it have negative numbers, which
        // wrap beyond any limit.
        let mut next_tie = 0;
        if preference.is_reversed() {
            let mut equal = 0;
            for (item, &ordered) in self.keys.iter().enumerate() {
                equal += u32::from(self.is_in_bounds(item) && ordered == kth);
            }
            next_tie = selected_ties.wrapping_sub(warp::reduce_add(warp::FULL_MASK, equal));
        }
        let mut next_better = 0;
        for (item, &ordered) in self.keys.iter().enumerate() {
            let valid = self.is_in_bounds(item);
            // SAFETY: the loop's trip count is a constant.
            let better = unsafe { warp::ballot(warp::FULL_MASK, valid && ordered < kth) };
            let equal = warp::ballot(warp::FULL_MASK, valid && ordered == kth);
            let below = warp::lanes_below();
            if valid && ordered < kth {
                assign(item, next_better + (better & below).count_ones());
            }
            let tie = next_tie.wrapping_add((equal & below).count_ones());
            if valid && ordered == kth && tie < selected_ties {
                assign(item, better_count.wrapping_add(tie));
            }
            next_better += better.count_ones();
            next_tie = next_tie.wrapping_add(equal.count_ones());
        }
        (next_tie != selected_ties).then_some(kth)
    }

    /// The number of the warp's keys that are better than `ordered`.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    unsafe fn count_better(&self, ordered: W) -> u32 {
        let mut better = 0;
        for &held in &self.keys {
            better += u32::from(held < ordered);
        }
        warp::reduce_add(warp::FULL_MASK, better)
    }
}
