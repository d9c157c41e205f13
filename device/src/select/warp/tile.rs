//! The steps of [`warp`](crate::select_by_bisection::warp) on the keys in its registers: bounding the k-th key, thinning
//! out the candidates, and selecting without them.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::primitives::warp_bound::{bisect_for_bound, kth_distinct_bound};
use crate::primitives::warp_tile::WarpTile;
use crate::stages::candidates::{CandidateBuffer, MAX_WARP_K, StagedKeys};
use cluster_topk_abi::policy::WarpMemory;

/// The most delegates of a lane.
const MAX_DELEGATES_PER_LANE: usize = 8;
/// The largest k that one delegate per lane bounds well.
const MAX_K_ONE_DELEGATE: u32 = 16;
/// The largest k that four delegates per lane bound well.
const MAX_K_FOUR_DELEGATES: u32 = 32;
/// The largest k that [`MAX_DELEGATES_PER_LANE`] per lane bound well, if there are more keys than delegates.
const MAX_K_ALL_DELEGATES: u32 = 128;
// The warp selects from candidates if it has a bound, or if the segment has few keys.
const _: () = assert!(MAX_K_ALL_DELEGATES <= MAX_WARP_K && WarpMemory::SMALL_K_CANDIDATES <= MAX_WARP_K);

impl<W: OrderedKey, const ITEMS: usize> WarpTile<W, ITEMS> {
    #[inline(always)]
    fn key_index(&self, item: usize) -> u32 {
        item as u32 * WARP_SIZE + thread::lane()
    }

    /// Calls `each` with the index and the ordered key of each of this lane's keys, of which there are up to
    /// 96 in the warp.
    #[inline(always)]
    pub(super) fn for_each_short_segment_key(&self, mut each: impl FnMut(u32, W)) {
        for (item, &ordered) in self.keys.iter().enumerate() {
            if (item as u32) < WarpMemory::SMALL_K_CANDIDATES / WARP_SIZE && self.is_in_bounds(item) {
                each(self.key_index(item), ordered);
            }
        }
    }

    /// A bound that at least `k` keys reach, and probably few more, or `worst`, which no key is worse than;
    /// and whether it is known that no key is better than the bound.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together with the same `k`, which is at most the number of keys.
    #[inline(always)]
    pub(super) unsafe fn find_bound(&self, k: u32, worst: W) -> (W, bool) {
        if k > const { if ITEMS > MAX_DELEGATES_PER_LANE { MAX_K_ALL_DELEGATES } else { WarpMemory::MAX_SMALL_K } }
        {
            return (worst, false);
        }
        let mut delegates = [W::WORST; MAX_DELEGATES_PER_LANE];
        for (item, &ordered) in self.keys.iter().enumerate() {
            if let Some(delegate) = delegates.get_mut(item % MAX_DELEGATES_PER_LANE) {
                *delegate = ordered.min(*delegate);
            }
        }
        let [a, b, c, d, e, f, g, h] = delegates;
        let (left, right) = (a.min(b).min(c.min(d)), e.min(f).min(g.min(h)));
        let one = left.min(right);
        if k <= MAX_K_ONE_DELEGATE && W::HAS_NATIVE_WARP_REDUCE {
            // SAFETY: the branches are the same in all lanes, since `k` is.
            return unsafe { kth_distinct_bound(one, k) };
        }
        let best = one.warp_min();
        // If many keys are equal, at least k may equal the best one.
        let holding = warp::ballot(warp::FULL_MASK, one == best);
        if k > MAX_K_FOUR_DELEGATES && holding == warp::FULL_MASK {
            let equal = delegates.iter().map(|&delegate| u32::from(delegate == best)).sum();
            if warp::reduce_add(warp::FULL_MASK, equal) >= k {
                return (best, true);
            }
        } else if holding.count_ones() >= k {
            return (best, true);
        }
        // As many delegates of each lane reach `enough` as together make k.
        let enough = if k <= WARP_SIZE {
            one
        } else if k <= 2 * WARP_SIZE {
            left.max(right)
        } else {
            a.min(b).max(c.min(d)).max(e.min(f).max(g.min(h)))
        };
        let greatest = enough.warp_max();
        // A search would take a step for each bit to arrive at a plateau.
        let ending = || warp::ballot(warp::FULL_MASK, enough == greatest);
        if ITEMS > MAX_DELEGATES_PER_LANE && ending().count_ones() >= WARP_SIZE / 4 {
            let better = delegates.iter().map(|&delegate| u32::from(delegate < greatest)).sum();
            if warp::reduce_add(warp::FULL_MASK, better) < k {
                return (greatest, false);
            }
        }
        let slack = k / 8 + 2;
        let bound = if k > MAX_K_FOUR_DELEGATES {
            bisect_for_bound(&delegates, best, greatest, k, slack)
        } else if k > MAX_K_ONE_DELEGATE {
            bisect_for_bound(&[a.min(e), b.min(f), c.min(g), d.min(h)], best, greatest, k, slack)
        } else {
            bisect_for_bound(&[one], best, greatest, k, slack)
        };
        (bound, false)
    }

    /// Replaces candidates that are too many, since the bound is loose or many keys equal it, by some that
    /// fit and include the `k` best. Returns their bound and their number.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, with their keys within `bound`, of which there are at least `k`. So
    /// many candidates fit.
    #[inline(always)]
    pub(super) unsafe fn shrink_candidates(
        &self,
        mut staged: StagedKeys<W, ITEMS, WARP_SIZE>,
        candidates: CandidateBuffer<W>,
        mut bound: W,
        k: u32,
        preference: TiePreference,
    ) -> (W, u32) {
        let mut within = staged.items;
        let count = loop {
            staged.items = ItemSet::matching(&self.keys, |ordered| ordered < bound);
            // SAFETY: what is branched on is the same in all lanes.
            let count = unsafe { warp::reduce_add(warp::FULL_MASK, staged.items.count()) };
            if count <= candidates.capacity {
                break count;
            }
            let least = self.keys.iter().fold(bound, |least, &ordered| least.min(ordered)).warp_min();
            bound = bisect_for_bound(&self.keys, least, bound, k, candidates.capacity - k);
            within = ItemSet::matching(&self.keys, |ordered| ordered <= bound);
        };
        // SAFETY: all lanes have read the count.
        unsafe { warp::sync(warp::FULL_MASK) };
        if thread::lane() == 0 {
            candidates.clear();
        }
        warp::sync(warp::FULL_MASK);
        candidates.add(&staged, thread::lane());
        let store = |offset, index| candidates.items.set(count + offset, bound, index);
        select_ties::<ITEMS>(within.difference(staged.items), k.saturating_sub(count), preference, store);
        warp::sync(warp::FULL_MASK);
        (bound, count.max(k))
    }

    /// Calls `store` with the output offset, the index and the ordered key of each of this lane's keys among
    /// the `k` best.
    ///
    /// # Safety
    ///
    /// As [`Self::assign_offsets`].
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

/// Calls `store` with the output offset and the index of each of this lane's items among the `k` that
/// `preference` puts first of the warp's `equal` ones. They are stored in the order of their indices.
///
/// # Safety
///
/// All 32 lanes call it together, each with its own of up to `ITEMS` items; there are at least `k` in all.
#[inline(always)]
pub(super) unsafe fn select_ties<const ITEMS: usize>(
    equal: ItemSet,
    k: u32,
    preference: TiePreference,
    store: impl Fn(u32, u32),
) {
    let prefers_larger = preference.is_reversed();
    let (mut count, mut row) = (0, 0);
    while count < k && row < ITEMS as u32 {
        let item = if prefers_larger { ITEMS as u32 - 1 - row } else { row };
        // SAFETY: the loop's condition is the same in all lanes.
        let lanes = unsafe { warp::ballot(warp::FULL_MASK, equal.contains(item)) };
        let place = count + (lanes & preference.preferred_lanes()).count_ones();
        if equal.contains(item) && place < k {
            store(if prefers_larger { k - 1 - place } else { place }, item * WARP_SIZE + thread::lane());
        }
        count += lanes.count_ones();
        row += 1;
    }
}
