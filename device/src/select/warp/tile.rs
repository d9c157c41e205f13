//! The steps of [`warp`](crate::select::warp) on the keys in its registers: bounding the k-th key, thinning
//! out the candidates, and selecting without them.

use crate::arch::thread::{self, WARP};
use crate::arch::warp;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::set::Set;
use crate::primitives::ties::Preference;
use crate::primitives::warp_bound::{bisect_within, kth_distinct};
use crate::primitives::warp_tile::Tile;
use crate::stages::candidates::{Candidates, MAX_K, Staged};
use cluster_topk_abi::policy::WarpMemory;

/// The most delegates of a lane.
const DELEGATES: usize = 8;
/// The largest k that one delegate per lane bounds well.
const K_OF_ONE: u32 = 16;
/// The largest k that four delegates per lane bound well.
const K_OF_FOUR: u32 = 32;
/// The largest k that [`DELEGATES`] per lane bound well, if there are more keys than delegates.
const K_OF_ALL: u32 = 128;
// The warp selects from candidates if it has a bound, or if the segment has few keys.
const _: () = assert!(K_OF_ALL <= MAX_K && WarpMemory::FEW <= MAX_K);

impl<W: OrderedKey, const ITEMS: usize> Tile<W, ITEMS> {
    #[inline(always)]
    fn index(&self, item: usize) -> u32 {
        item as u32 * WARP + thread::lane()
    }

    /// Calls `each` with the index and the ordered key of each of this lane's keys, of which there are up to
    /// 96 in the warp.
    #[inline(always)]
    pub(super) fn each_of_few(&self, mut each: impl FnMut(u32, W)) {
        for (item, &ordered) in self.held.iter().enumerate() {
            if (item as u32) < WarpMemory::FEW / WARP && self.is_key(item) {
                each(self.index(item), ordered);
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
    pub(super) unsafe fn bound(&self, k: u32, worst: W) -> (W, bool) {
        if k > const { if ITEMS > DELEGATES { K_OF_ALL } else { WarpMemory::K_OF_FEW } } {
            return (worst, false);
        }
        let mut delegates = [W::WORST; DELEGATES];
        for (item, &ordered) in self.held.iter().enumerate() {
            if let Some(delegate) = delegates.get_mut(item % DELEGATES) {
                *delegate = ordered.min(*delegate);
            }
        }
        let [a, b, c, d, e, f, g, h] = delegates;
        let (left, right) = (a.min(b).min(c.min(d)), e.min(f).min(g.min(h)));
        let one = left.min(right);
        if k <= K_OF_ONE && W::REDUCES {
            // SAFETY: the branches are the same in all lanes, since `k` is.
            return unsafe { kth_distinct(one, k) };
        }
        let best = one.warp_min();
        // If many keys are equal, at least k may equal the best one.
        let holding = warp::ballot(warp::ALL, one == best);
        if k > K_OF_FOUR && holding == warp::ALL {
            let equal = delegates.iter().map(|&delegate| u32::from(delegate == best)).sum();
            if warp::reduce_add(warp::ALL, equal) >= k {
                return (best, true);
            }
        } else if holding.count_ones() >= k {
            return (best, true);
        }
        // As many delegates of each lane reach `enough` as together make k.
        let enough = if k <= WARP {
            one
        } else if k <= 2 * WARP {
            left.max(right)
        } else {
            a.min(b).max(c.min(d)).max(e.min(f).max(g.min(h)))
        };
        let greatest = enough.warp_max();
        // A search would take a step for each bit to arrive at a plateau.
        let ending = || warp::ballot(warp::ALL, enough == greatest);
        if ITEMS > DELEGATES && ending().count_ones() >= WARP / 4 {
            let better = delegates.iter().map(|&delegate| u32::from(delegate < greatest)).sum();
            if warp::reduce_add(warp::ALL, better) < k {
                return (greatest, false);
            }
        }
        let slack = k / 8 + 2;
        let bound = if k > K_OF_FOUR {
            bisect_within(&delegates, best, greatest, k, slack)
        } else if k > K_OF_ONE {
            bisect_within(&[a.min(e), b.min(f), c.min(g), d.min(h)], best, greatest, k, slack)
        } else {
            bisect_within(&[one], best, greatest, k, slack)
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
    pub(super) unsafe fn thin_out(
        &self,
        mut staged: Staged<W, ITEMS, WARP>,
        candidates: Candidates<W>,
        mut bound: W,
        k: u32,
        preference: Preference,
    ) -> (W, u32) {
        let mut within = staged.items;
        let count = loop {
            staged.items = Set::matching(&self.held, |ordered| ordered < bound);
            // SAFETY: what is branched on is the same in all lanes.
            let count = unsafe { warp::reduce_add(warp::ALL, staged.items.count()) };
            if count <= candidates.capacity {
                break count;
            }
            let least = self.held.iter().fold(bound, |least, &ordered| least.min(ordered)).warp_min();
            bound = bisect_within(&self.held, least, bound, k, candidates.capacity - k);
            within = Set::matching(&self.held, |ordered| ordered <= bound);
        };
        // SAFETY: all lanes have read the count.
        unsafe { warp::sync(warp::ALL) };
        if thread::lane() == 0 {
            candidates.clear();
        }
        warp::sync(warp::ALL);
        candidates.add(&staged, thread::lane());
        let store = |offset, index| candidates.items.set(count + offset, bound, index);
        select_equal::<ITEMS>(within.without(staged.items), k.saturating_sub(count), preference, store);
        warp::sync(warp::ALL);
        (bound, count.max(k))
    }

    /// Calls `store` with the output offset, the index and the ordered key of each of this lane's keys among
    /// the `k` best.
    ///
    /// # Safety
    ///
    /// As [`Self::assign_offsets`].
    #[inline(always)]
    pub(super) unsafe fn select(
        &self,
        bound: W,
        k: u32,
        preference: Preference,
        store: impl Fn(u32, u32, W),
    ) {
        let assign = |item, offset| {
            if let Some(&ordered) = self.held.get(item) {
                store(offset, self.index(item), ordered);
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
pub(super) unsafe fn select_equal<const ITEMS: usize>(
    equal: Set,
    k: u32,
    preference: Preference,
    store: impl Fn(u32, u32),
) {
    let prefers_larger = preference.is_reversed();
    let (mut count, mut row) = (0, 0);
    while count < k && row < ITEMS as u32 {
        let item = if prefers_larger { ITEMS as u32 - 1 - row } else { row };
        // SAFETY: the loop's condition is the same in all lanes.
        let lanes = unsafe { warp::ballot(warp::ALL, equal.holds(item)) };
        let place = count + (lanes & preference.preferred_lanes()).count_ones();
        if equal.holds(item) && place < k {
            store(if prefers_larger { k - 1 - place } else { place }, item * WARP + thread::lane());
        }
        count += lanes.count_ones();
        row += 1;
    }
}
