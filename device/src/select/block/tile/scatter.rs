//! Decides which keys of a tile are selected once the k-th is known, chooses among ties, and assigns output
//! offsets.

use super::search::Search;
use super::{Bound, Tile};
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::set::Set;
use crate::primitives::ties::Preference;
use crate::primitives::{block_sum_before, find_bucket, strided, warps};
use crate::select::block::pass::{BUCKETS, Pass};
use crate::stages::candidates::Staged;
use cluster_topk_abi::params::Flags;

/// A thread's items, partitioned by the interval that holds the k-th key.
#[derive(Clone, Copy)]
pub(in crate::select) struct Partitioned {
    /// Those that are better than the interval.
    pub(in crate::select) better: Set,
    /// Those within it.
    pub(in crate::select) within: Set,
    /// The output offset of the block's first item within it.
    pub(in crate::select) first_within: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    Tile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    /// Finds the `k` best of the block's keys, of which the k-th lies within `bound`.
    ///
    /// # Safety
    ///
    /// As for [`search`](Self::search).
    #[inline(always)]
    pub(in crate::select) unsafe fn best(
        &self,
        bound: &Bound<W>,
        staged: Option<Staged<W, ITEMS, THREADS>>,
        k: u32,
        flags: Flags,
    ) -> Partitioned {
        let Search { interval, is_exact, staged } = self.search(bound, staged);
        let mut items = self.partition(interval, k, staged);
        if !is_exact {
            // SAFETY: the branch is the same in all threads.
            items.within = unsafe { Self::choose_ties(items.within, interval.k, flags) };
        }
        items
    }

    /// Partitions this thread's keys by the interval that holds the `k`-th. Only the `staged` keys are read,
    /// if there are any.
    #[inline(always)]
    fn partition(
        &self,
        interval: KeyInterval<W>,
        k: u32,
        staged: Option<Staged<W, ITEMS, THREADS>>,
    ) -> Partitioned {
        let (mut better, mut within) = (Set::EMPTY, Set::EMPTY);
        if let Some(staged) = staged {
            staged.each(|item, ordered| {
                if ordered < interval.least {
                    better.insert(item as usize);
                }
                if ordered <= interval.greatest {
                    within.insert(item as usize);
                }
            });
        } else {
            within = Set::matching(&self.held, |ordered| ordered <= interval.greatest);
            // If many keys equal the best one, none is better than the interval.
            if interval.k < k {
                better = Set::matching(&self.held, |ordered| ordered < interval.least);
            }
        }
        Partitioned {
            better,
            within: within.without(better).and(self.keys()),
            first_within: k.wrapping_sub(interval.k),
        }
    }

    /// Drops ties that the call does not select, of which it needs `k`. Returns those that are left to this
    /// thread.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with their own ties; there are at least `k` in all. Each
    /// has passed the barrier that ends the search.
    #[inline(always)]
    unsafe fn choose_ties(tied: Set, k: u32, flags: Flags) -> Set {
        if Preference::matters(flags) {
            Self::preferred_ties(tied, k, Preference::of(flags, const { ITEMS as u32 * THREADS }))
        } else {
            Self::spread_ties(tied, k)
        }
    }

    /// Leaves each thread only a few of its ties, if that leaves every warp its share of `k`. Otherwise the
    /// first threads would list all their items one after another, while the others wait.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together with the same `k`.
    #[inline(always)]
    unsafe fn spread_ties(tied: Set, k: u32) -> Set {
        // More than the mean, since some threads have fewer.
        let kept = (k + k / 4) / THREADS + 1;
        // SAFETY: the whole block is here, so the whole warp is.
        let of_warp = unsafe { warp::reduce_add(warp::ALL, tied.count().min(kept)) };
        if block::sync_all(of_warp * const { warps(THREADS) } >= k) { tied.take(kept) } else { tied }
    }

    /// This thread's items among the `k` of the block's `tied` ones that `preference` puts first.
    ///
    /// # Safety
    ///
    /// As for [`choose_ties`](Self::choose_ties).
    #[inline(always)]
    unsafe fn preferred_ties(tied: Set, k: u32, preference: Preference) -> Set {
        const { assert!(ITEMS as u32 * warps(THREADS) <= BUCKETS) };
        let prefers_larger = preference.is_reversed();
        // The lanes of a warp hold 32 consecutive keys as their item `i`: a row. The histogram has a bucket
        // for each row, with the number of its ties. Rows are in the order of their indices, or in
        // reverse if larger indices are preferred.
        let rows = const { ITEMS as u32 * warps(THREADS) };
        let in_preference = |row: u32| if prefers_larger { rows.wrapping_sub(row + 1) } else { row };
        let Pass { histogram, scratch } = Self::pass();
        for unused in strided(rows + thread::index(), BUCKETS, THREADS) {
            histogram.store(unused, 0);
        }
        // Opaque, so that the compiler does not compute places and masks in advance and keep them in
        // registers.
        let lane = opaque(thread::lane());
        for first in strided(0, ITEMS as u32, WARP) {
            // SAFETY: the whole block is here, so the whole warp is.
            let (item, count) = (first + lane, unsafe { tied.count_lanes(first, lane) });
            if item < ITEMS as u32 {
                histogram.store(in_preference(item * const { warps(THREADS) } + thread::warp_index()), count);
            }
        }
        block::sync();
        // SAFETY: the counts are complete.
        let bucket = unsafe { find_bucket::<THREADS, BUCKETS>(histogram, scratch, k) };
        let row = in_preference(bucket.index);
        let (item, of_warp) = (row / const { warps(THREADS) }, row % const { warps(THREADS) });
        let is_tied = of_warp == thread::warp_index() && tied.holds(item);
        let row_ties = warp::ballot(warp::ALL, is_tied);
        if is_tied
            && (row_ties & preference.preferred_lanes()).count_ones() + 1 == k.wrapping_sub(bucket.before)
        {
            // The counts have been read.
            histogram.store(0, item * THREADS + thread::index());
        }
        block::sync();
        // The index of the last tie that is selected: item `i` of this thread has index `THREADS × i +
        // thread`.
        let last = histogram.load(0);
        let items_before =
            |end: u32| Set::first::<ITEMS>(end.saturating_sub(thread::index()).div_ceil(THREADS));
        if prefers_larger { tied.without(items_before(last)) } else { tied.and(items_before(last + 1)) }
    }

    /// Lists the `selected` keys by their indices, each at its output offset: those better than the interval
    /// first, then as many within it as there is room for, in the order of threads. They may be read
    /// after a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; nobody else uses the scratch.
    #[inline(always)]
    pub(in crate::select) unsafe fn scatter(&self, items: Partitioned, selected: Shared<u16>) {
        begin_stage!("scatter");
        // Two counts of at most 65,535 in one word, so that one scan serves both.
        let counts = items.better.count() + (items.within.count() << 16);
        let before = block_sum_before(THREADS, Self::pass().scratch, counts);
        list_items::<THREADS>(items.better, before & 0xffff, selected);
        list_items::<THREADS>(items.within, items.first_within.wrapping_add(before >> 16), selected);
    }
}

/// Lists this thread's items from place `at` on, each by its number in the tile, as far as the list has room.
#[inline(always)]
pub(in crate::select) fn list_items<const THREADS: u32>(items: Set, mut at: u32, list: Shared<u16>) {
    items.each_while(|item| {
        let fits = at < list.len();
        if fits {
            list.store(at, (item * THREADS + thread::index()) as u16);
        }
        at = at.wrapping_add(1);
        fits
    });
}
