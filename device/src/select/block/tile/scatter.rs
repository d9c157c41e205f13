//! Decides which keys of a tile are selected once the k-th is known, chooses among ties, and assigns output
//! offsets.

use super::search::BlockSearchResult;
use super::{BlockBound, BlockTile};
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, block, opaque, warp};
use crate::primitives::interval::KeyInterval;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::ties::TiePreference;
use crate::primitives::{block_exclusive_sum_no_total, find_bucket, strided, warps_per_block};
use crate::select::block::pass::{BUCKETS, BlockRadixPass};
use crate::stages::candidates::StagedKeys;
use cluster_topk_abi::params::Flags;

/// A thread's items, partitioned by the interval that holds the k-th key.
#[derive(Clone, Copy)]
pub(in crate::select) struct PartitionedItems {
    /// Those that are better than the interval.
    pub(in crate::select) better: ItemSet,
    /// Those within it.
    pub(in crate::select) in_interval: ItemSet,
    /// The output offset of the block's first item within it.
    pub(in crate::select) interval_output_offset: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const ALONE: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, ALONE>
{
    /// Finds the `k` best of the block's keys, of which the k-th lies within `bound`.
    ///
    /// # Safety
    ///
    /// As for [`search`](Self::search).
    #[inline(always)]
    pub(in crate::select) unsafe fn select_best(
        &self,
        bound: &BlockBound<W>,
        staged: Option<StagedKeys<W, ITEMS, THREADS>>,
        k: u32,
        flags: Flags,
    ) -> PartitionedItems {
        let BlockSearchResult { interval, selects_whole_interval, staged } =
            self.search_kth_key(bound, staged);
        let mut items = self.partition(interval, k, staged);
        if !selects_whole_interval {
            // SAFETY: the branch is the same in all threads.
            items.in_interval = unsafe { Self::choose_ties(items.in_interval, interval.k, flags) };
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
        staged: Option<StagedKeys<W, ITEMS, THREADS>>,
    ) -> PartitionedItems {
        let (mut better, mut within) = (ItemSet::EMPTY, ItemSet::EMPTY);
        if let Some(staged) = staged {
            staged.for_each(|item, ordered| {
                if ordered < interval.min {
                    better.insert(item as usize);
                }
                if ordered <= interval.max {
                    within.insert(item as usize);
                }
            });
        } else {
            within = ItemSet::matching(&self.ordered_keys, |ordered| ordered <= interval.max);
            // If many keys equal the best one, none is better than the interval.
            if interval.k < k {
                better = ItemSet::matching(&self.ordered_keys, |ordered| ordered < interval.min);
            }
        }
        PartitionedItems {
            better,
            in_interval: within.difference(better).intersection(self.valid_items()),
            interval_output_offset: k.wrapping_sub(interval.k),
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
    unsafe fn choose_ties(tied: ItemSet, k: u32, flags: Flags) -> ItemSet {
        if TiePreference::matters(flags) {
            Self::preferred_ties(tied, k, TiePreference::from_flags(flags, const { ITEMS as u32 * THREADS }))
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
    unsafe fn spread_ties(tied: ItemSet, k: u32) -> ItemSet {
        // More than the mean, since some threads have fewer.
        let kept = (k + k / 4) / THREADS + 1;
        // SAFETY: the whole block is here, so the whole warp is.
        let of_warp = unsafe { warp::reduce_add(warp::FULL_MASK, tied.count().min(kept)) };
        if block::sync_all(of_warp * const { warps_per_block(THREADS) } >= k) {
            tied.take(kept)
        } else {
            tied
        }
    }

    /// This thread's items among the `k` of the block's `tied` ones that `preference` puts first.
    ///
    /// # Safety
    ///
    /// As for [`choose_ties`](Self::choose_ties).
    #[inline(always)]
    unsafe fn preferred_ties(tied: ItemSet, k: u32, preference: TiePreference) -> ItemSet {
        const { assert!(ITEMS as u32 * warps_per_block(THREADS) <= BUCKETS) };
        let prefers_larger = preference.is_reversed();
        // The lanes of a warp hold 32 consecutive keys as their item `i`: a row. The histogram has a bucket
        // for each row, with the number of its ties. Rows are in the order of their indices, or in
        // reverse if larger indices are preferred.
        let rows = const { ITEMS as u32 * warps_per_block(THREADS) };
        let in_preference = |row: u32| if prefers_larger { rows.wrapping_sub(row + 1) } else { row };
        let BlockRadixPass { histogram, scratch } = Self::radix_pass();
        for unused in strided(rows + thread::index(), BUCKETS, THREADS) {
            histogram.store(unused, 0);
        }
        // Opaque, so that the compiler does not compute places and masks in advance and keep them in
        // registers.
        let lane = opaque(thread::lane());
        for first in strided(0, ITEMS as u32, WARP_SIZE) {
            // SAFETY: the whole block is here, so the whole warp is.
            let (item, count) = (first + lane, unsafe { tied.count_lanes_containing(first, lane) });
            if item < ITEMS as u32 {
                histogram.store(
                    in_preference(item * const { warps_per_block(THREADS) } + thread::warp_index()),
                    count,
                );
            }
        }
        block::sync();
        // SAFETY: the counts are complete.
        let bucket = unsafe { find_bucket::<THREADS, BUCKETS>(histogram, scratch, k) };
        let row = in_preference(bucket.index);
        let (item, of_warp) =
            (row / const { warps_per_block(THREADS) }, row % const { warps_per_block(THREADS) });
        let is_tied = of_warp == thread::warp_index() && tied.contains(item);
        let row_ties = warp::ballot(warp::FULL_MASK, is_tied);
        if is_tied
            && (row_ties & preference.preferred_lanes()).count_ones() + 1
                == k.wrapping_sub(bucket.count_before)
        {
            // The counts have been read.
            histogram.store(0, item * THREADS + thread::index());
        }
        block::sync();
        // The index of the last tie that is selected: item `i` of this thread has index `THREADS × i +
        // thread`.
        let last = histogram.load(0);
        let items_before =
            |end: u32| ItemSet::first_n::<ITEMS>(end.saturating_sub(thread::index()).div_ceil(THREADS));
        if prefers_larger {
            tied.difference(items_before(last))
        } else {
            tied.intersection(items_before(last + 1))
        }
    }

    /// Lists the `selected` keys by their indices, each at its output offset: those better than the interval
    /// first, then as many within it as there is room for, in the order of threads. They may be read
    /// after a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; nobody else uses the scratch.
    #[inline(always)]
    pub(in crate::select) unsafe fn scatter(&self, items: PartitionedItems, selected: Shared<u16>) {
        begin_stage!("scatter");
        // Two counts of at most 65,535 in one word, so that one scan serves both.
        let counts = items.better.count() + (items.in_interval.count() << 16);
        let before = block_exclusive_sum_no_total(THREADS, Self::radix_pass().scratch, counts);
        store_item_indices::<THREADS>(items.better, before & 0xffff, selected);
        store_item_indices::<THREADS>(
            items.in_interval,
            items.interval_output_offset.wrapping_add(before >> 16),
            selected,
        );
    }
}

/// Lists this thread's items from place `at` on, each by its number in the tile, as far as the list has room.
#[inline(always)]
pub(in crate::select) fn store_item_indices<const THREADS: u32>(
    items: ItemSet,
    mut at: u32,
    list: Shared<u16>,
) {
    items.for_each_while(|item| {
        let fits = at < list.len();
        if fits {
            list.store(at, (item * THREADS + thread::index()) as u16);
        }
        at = at.wrapping_add(1);
        fits
    });
}
