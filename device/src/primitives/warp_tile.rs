//! Selects the k best of the keys that a warp holds in registers, and assigns each of them an *offset*, which
//! is its position in the output row.

use super::ordered_key::OrderedKey;
use super::ties::TiePreference;
use super::warp_bound::bisect_for_bound;
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp;

/// One lane's part of a segment that a warp holds in registers, as ordered keys. Item `i` of lane `l` is key
/// `32 * i + l` of the segment. A list of candidates can take the place of the segment, with each candidate's
/// slot as its index.
pub(crate) struct WarpTile<W, const ITEMS: usize> {
    /// The ordered keys. An item past the end of the segment must be at least as bad as every real key,
    /// because the search for the k-th key counts all items.
    pub(crate) keys: [W; ITEMS],
    /// The number of keys from this lane's first key to the end of the segment.
    pub(crate) remaining: u32,
}

impl<W: OrderedKey, const ITEMS: usize> WarpTile<W, ITEMS> {
    /// Returns whether this lane's `item` is a key of the segment, rather than padding.
    #[inline(always)]
    pub(crate) fn is_in_bounds(&self, item: usize) -> bool {
        item as u32 * WARP_SIZE < self.remaining
    }

    /// Calls `assign(item, offset)` for each of this lane's items that is among the `k` best. `bound` is an
    /// ordered key that is no better than the k-th key, and the search starts from it.
    ///
    /// The search finds a *threshold*. This is the k-th key, or a worse value that still separates the `k`
    /// best keys from the others. The items that are better than the threshold get the first output offsets.
    /// The selected *ties*, which here are the items that equal the threshold, get the remaining ones. Within
    /// each of the two sets, the offsets follow the order of the indices.
    ///
    /// If smaller indices are preferred and some ties are not selected, returns the threshold. Otherwise
    /// returns `None`.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same `bound`, `k` and `preference`. At least
    /// `k` keys must be at most `bound`.
    #[inline(always)]
    pub(crate) unsafe fn assign_offsets(
        &self,
        bound: W,
        k: u32,
        preference: TiePreference,
        mut assign: impl FnMut(usize, u32),
    ) -> Option<W> {
        let mut better_count = self.count_better(bound);
        let mut threshold = bound;
        // If at most `k` keys are better than the bound, the bound can serve as the threshold. This happens
        // when many keys are equal.
        if better_count > k {
            let mut min_key = bound;
            for &ordered in &self.keys {
                min_key = min_key.min(ordered);
            }
            // SAFETY: `better_count` is the same in all lanes, so the branch is uniform.
            let min_key = unsafe { min_key.warp_min() };
            // With a slack of 0, the result is the k-th key, or a value that exactly `k` keys pass.
            threshold = bisect_for_bound(&self.keys, min_key, bound, k, 0);
            better_count = self.count_better(threshold);
        }
        let selected_tie_count = k.wrapping_sub(better_count);
        // Ties are numbered in index order, and the first selected tie has number 0. If larger indices are
        // preferred, the unselected ties come first. They get negative numbers, which wrap around and so fail
        // the test against `selected_tie_count`.
        let mut next_tie_number = 0;
        if preference.is_reversed() {
            let mut lane_tie_count = 0;
            for (item, &ordered) in self.keys.iter().enumerate() {
                lane_tie_count += u32::from(self.is_in_bounds(item) && ordered == threshold);
            }
            next_tie_number =
                selected_tie_count.wrapping_sub(warp::reduce_add(warp::FULL_MASK, lane_tie_count));
        }
        let mut next_better_offset = 0;
        for (item, &ordered) in self.keys.iter().enumerate() {
            let is_valid = self.is_in_bounds(item);
            // SAFETY: the trip count is a constant, so all lanes are here.
            let better_lanes = unsafe { warp::ballot(warp::FULL_MASK, is_valid && ordered < threshold) };
            let tie_lanes = warp::ballot(warp::FULL_MASK, is_valid && ordered == threshold);
            let lanes_below = warp::lanes_below();
            if is_valid && ordered < threshold {
                assign(item, next_better_offset + (better_lanes & lanes_below).count_ones());
            }
            let tie_number = next_tie_number.wrapping_add((tie_lanes & lanes_below).count_ones());
            if is_valid && ordered == threshold && tie_number < selected_tie_count {
                assign(item, better_count.wrapping_add(tie_number));
            }
            next_better_offset += better_lanes.count_ones();
            next_tie_number = next_tie_number.wrapping_add(tie_lanes.count_ones());
        }
        (next_tie_number != selected_tie_count).then_some(threshold)
    }

    /// Returns the number of keys in the whole warp that are better than `ordered`.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    #[inline(always)]
    unsafe fn count_better(&self, ordered: W) -> u32 {
        let mut lane_count = 0;
        for &key in &self.keys {
            lane_count += u32::from(key < ordered);
        }
        warp::reduce_add(warp::FULL_MASK, lane_count)
    }
}
