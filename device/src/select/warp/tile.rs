//! The steps of the [warp algorithm](crate::select::warp) that work on the keys in registers: finding a bound
//! on the k-th key, shrinking a set of candidates that has overflowed its buffer, and selecting without that
//! buffer.
//!
//! As in CUB, a lane's keys are called its *items*, whether or not they are selected, and are numbered
//! `0..ITEMS`. A *delegate* is the best key of a group of a lane's items. If at least k delegates pass a
//! bound, then at least k keys do.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::primitives::warp_bound::{bisect_for_bound, kth_distinct_bound};
use crate::primitives::warp_tile::WarpTile;
use crate::stages::candidates::{CandidateBuffer, MAX_WARP_K, StagedKeys};
use cluster_topk_abi::policy::WarpMemory;

const MAX_DELEGATES_PER_LANE: usize = 8;
/// The largest k for which one delegate per lane gives a good bound.
const MAX_K_ONE_DELEGATE: u32 = 16;
/// The largest k for which four delegates per lane give a good bound.
const MAX_K_FOUR_DELEGATES: u32 = 32;
/// The largest k for which [`MAX_DELEGATES_PER_LANE`] delegates per lane give a good bound, provided that a
/// lane has more keys than delegates. Otherwise the warp has only the small candidate buffer, and uses a
/// bound only for k up to [`WarpMemory::MAX_SMALL_K`].
const MAX_K_ALL_DELEGATES: u32 = 128;
// The warp selects from the candidate buffer whenever it has a bound or the segment is short. In both cases k
// must be at most `MAX_WARP_K`. For a short segment, k is at most the length, which is at most
// `SMALL_K_CANDIDATES`.
const _: () = assert!(MAX_K_ALL_DELEGATES <= MAX_WARP_K && WarpMemory::SMALL_K_CANDIDATES <= MAX_WARP_K);

impl<W: OrderedKey, const ITEMS: usize> WarpTile<W, ITEMS> {
    /// Returns the index in the segment of this lane's `item`.
    #[inline(always)]
    fn key_index(&self, item: usize) -> u32 {
        item as u32 * WARP_SIZE + thread::lane()
    }

    /// Calls `visit(index, ordered)` for each of this lane's keys. The segment must have at most
    /// [`WarpMemory::SMALL_K_CANDIDATES`] keys.
    #[inline(always)]
    pub(super) fn for_each_short_segment_key(&self, mut visit: impl FnMut(u32, W)) {
        for (item, &ordered) in self.keys.iter().enumerate() {
            if (item as u32) < WarpMemory::SMALL_K_CANDIDATES / WARP_SIZE && self.is_in_bounds(item) {
                visit(self.key_index(item), ordered);
            }
        }
    }

    /// Returns a bound that at least `k` keys pass, and probably not many more. If `k` is too large for the
    /// delegates, the bound is `worst_key`. That is the largest ordered key of the call's key type, which is
    /// below `W::WORST` if the type is narrower than `W`. The second result is true if the bound is known to
    /// equal the best key.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same `k`, which must be at least 1 and at most
    /// the number of keys.
    #[inline(always)]
    pub(super) unsafe fn find_bound(&self, k: u32, worst_key: W) -> (W, bool) {
        if k > const { if ITEMS > MAX_DELEGATES_PER_LANE { MAX_K_ALL_DELEGATES } else { WarpMemory::MAX_SMALL_K } }
        {
            return (worst_key, false);
        }
        let mut delegates = [W::WORST; MAX_DELEGATES_PER_LANE];
        for (item, &ordered) in self.keys.iter().enumerate() {
            if let Some(delegate) = delegates.get_mut(item % MAX_DELEGATES_PER_LANE) {
                *delegate = ordered.min(*delegate);
            }
        }
        // Smaller values of k need fewer delegates. The minimum of several delegates is the delegate of their
        // combined groups.
        let [a, b, c, d, e, f, g, h] = delegates;
        let (first_half, second_half) = (a.min(b).min(c.min(d)), e.min(f).min(g.min(h)));
        let lane_best = first_half.min(second_half);
        if k <= MAX_K_ONE_DELEGATE && W::HAS_NATIVE_WARP_REDUCE {
            // Remove the best remaining delegate k times. The last one removed is the bound.
            // SAFETY: the branches depend only on `k`, so they are uniform across the warp.
            return unsafe { kth_distinct_bound(lane_best, k) };
        }
        let best = lane_best.warp_min();
        // If there are many ties, at least k delegates may equal the best key, which is then the bound.
        let lanes_with_best = warp::ballot(warp::FULL_MASK, lane_best == best);
        if k > MAX_K_FOUR_DELEGATES && lanes_with_best == warp::FULL_MASK {
            let equal_count = delegates.iter().map(|&delegate| u32::from(delegate == best)).sum();
            if warp::reduce_add(warp::FULL_MASK, equal_count) >= k {
                return (best, true);
            }
        } else if lanes_with_best.count_ones() >= k {
            return (best, true);
        }
        // Each lane has at least k / 32 delegates (rounded up) that are at most its `lane_limit`: one, two or
        // four in the three branches. The largest of these limits is therefore a valid bound, from which the
        // bisection starts.
        let lane_limit = if k <= WARP_SIZE {
            lane_best
        } else if k <= 2 * WARP_SIZE {
            first_half.max(second_half)
        } else {
            a.min(b).max(c.min(d)).max(e.min(f).max(g.min(h)))
        };
        let max_bound = lane_limit.warp_max();
        // If the `lane_limit` of many lanes equals `max_bound`, the k-th best delegate may equal `max_bound`
        // too. Test for that directly, because the bisection would need one step per bit to get there.
        let lanes_at_max = || warp::ballot(warp::FULL_MASK, lane_limit == max_bound);
        if ITEMS > MAX_DELEGATES_PER_LANE && lanes_at_max().count_ones() >= WARP_SIZE / 4 {
            let better_count = delegates.iter().map(|&delegate| u32::from(delegate < max_bound)).sum();
            if warp::reduce_add(warp::FULL_MASK, better_count) < k {
                return (max_bound, false);
            }
        }
        // The bisection may stop as soon as at most `k + slack` delegates pass.
        let slack = k / 8 + 2;
        let bound = if k > MAX_K_FOUR_DELEGATES {
            bisect_for_bound(&delegates, best, max_bound, k, slack)
        } else if k > MAX_K_ONE_DELEGATE {
            bisect_for_bound(&[a.min(e), b.min(f), c.min(g), d.min(h)], best, max_bound, k, slack)
        } else {
            bisect_for_bound(&[lane_best], best, max_bound, k, slack)
        };
        (bound, false)
    }

    /// Refills `candidates` after it has overflowed, because the bound was far worse than the k-th key, or
    /// because many keys equal the bound. The new candidates fit in the buffer and include the `k` best.
    /// Returns their bound and their number.
    ///
    /// The function tightens the bound until the keys that are strictly better than the bound fit in the
    /// buffer. If there are fewer than `k` such keys, it adds keys that equal the bound, in the order of
    /// their [tie-break preference](crate::primitives::ties).
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same `bound`, `k` and `preference`. In each
    /// lane, `staged` must be the lane's keys that pass `bound`, copied to shared memory. There must be at
    /// least `k` such keys in total, and the capacity of `candidates` must be at least `k`. The staging area
    /// must have `ITEMS` rows, so that a subset of the staged keys can still be found by item number.
    #[inline(always)]
    pub(super) unsafe fn shrink_candidates(
        &self,
        mut staged: StagedKeys<W, ITEMS, WARP_SIZE>,
        candidates: CandidateBuffer<W>,
        mut bound: W,
        k: u32,
        preference: TiePreference,
    ) -> (W, u32) {
        let mut passing_items = staged.items;
        let better_count = loop {
            staged.items = ItemSet::matching(&self.keys, |ordered| ordered < bound);
            // SAFETY: the loop's exit condition is uniform across the warp.
            let better_count = unsafe { warp::reduce_add(warp::FULL_MASK, staged.items.count()) };
            if better_count <= candidates.capacity {
                break better_count;
            }
            let min = self.keys.iter().fold(bound, |min, &ordered| min.min(ordered)).warp_min();
            // With this slack, the bisection may stop as soon as the keys that pass fit in the buffer.
            bound = bisect_for_bound(&self.keys, min, bound, k, candidates.capacity - k);
            passing_items = ItemSet::matching(&self.keys, |ordered| ordered <= bound);
        };
        // SAFETY: all lanes leave the loop together. The barrier ensures that they have all read the buffer's
        // count before it is cleared.
        unsafe { warp::sync(warp::FULL_MASK) };
        if thread::lane() == 0 {
            candidates.clear();
        }
        warp::sync(warp::FULL_MASK);
        candidates.add(&staged, thread::lane());
        let store = |offset, index| candidates.items.set(better_count + offset, bound, index);
        select_ties::<ITEMS>(
            passing_items.difference(staged.items),
            k.saturating_sub(better_count),
            preference,
            store,
        );
        warp::sync(warp::FULL_MASK);
        (bound, better_count.max(k))
    }

    /// Finds the `k` best keys by bisection, and calls `store(offset, index, ordered)` for each of them that
    /// this lane holds. `offset` is the key's output offset.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, with the same `bound`, `k` and `preference`. At least
    /// `k` keys must pass `bound`.
    #[inline(always)]
    pub(super) unsafe fn select_by_bisection(
        &self,
        bound: W,
        k: u32,
        preference: TiePreference,
        store: impl Fn(u32, u32, W),
    ) {
        let assign = |item, offset| {
            if let Some(&ordered) = self.keys.get(item) {
                store(offset, self.key_index(item), ordered);
            }
        };
        self.assign_offsets(bound, k, preference, assign);
    }
}

/// Selects `k` of the warp's `tied` items, which all have the same key. It takes those with the smallest
/// indices, or the largest if `preference` is reversed. Calls `store(offset, index)` for each selected item
/// that this lane holds. The offsets run from 0 to `k - 1`, in ascending order of index.
///
/// # Safety
///
/// All 32 lanes must call this function together, with the same `k` and `preference`, and each with its own
/// set of up to `ITEMS` items. There must be at least `k` items in total.
#[inline(always)]
pub(super) unsafe fn select_ties<const ITEMS: usize>(
    tied: ItemSet,
    k: u32,
    preference: TiePreference,
    store: impl Fn(u32, u32),
) {
    let prefers_larger = preference.is_reversed();
    let (mut ties_seen, mut step) = (0, 0);
    while ties_seen < k && step < ITEMS as u32 {
        let item = if prefers_larger { ITEMS as u32 - 1 - step } else { step };
        // SAFETY: the loop's condition is uniform across the warp.
        let tied_lanes = unsafe { warp::ballot(warp::FULL_MASK, tied.contains(item)) };
        // `preferred_lanes` are the lanes whose tie would be selected before this lane's tie.
        let rank = ties_seen + (tied_lanes & preference.preferred_lanes()).count_ones();
        if tied.contains(item) && rank < k {
            store(if prefers_larger { k - 1 - rank } else { rank }, item * WARP_SIZE + thread::lane());
        }
        ties_seen += tied_lanes.count_ones();
        step += 1;
    }
}
