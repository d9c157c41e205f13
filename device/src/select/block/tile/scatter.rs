//! The steps of the block algorithm that follow the search for the k-th key: deciding which keys of the tile
//! are selected, choosing among ties, and assigning output offsets.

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

/// A thread's items that are to be written, in two sets: those in the interval that holds the k-th key, and
/// those that are better than this interval. An *item* is one of the thread's keys in the [`BlockTile`].
#[derive(Clone, Copy)]
pub(in crate::select) struct PartitionedItems {
    /// The items that are better than the interval.
    pub(in crate::select) better: ItemSet,
    /// The items that are in the interval.
    pub(in crate::select) in_interval: ItemSet,
    /// The output offset at which the block's items in the interval start. The better items come before it.
    pub(in crate::select) interval_output_offset: u32,
}

impl<W: OrderedKey, const ITEMS: usize, const GROUPS: usize, const THREADS: u32, const HAS_WHOLE_SM: bool>
    BlockTile<W, ITEMS, GROUPS, THREADS, HAS_WHOLE_SM>
{
    /// Finds the block's `k` best keys, and returns those that this thread holds. The k-th key must be within
    /// `bound`, and `staged` is this thread's result of [`stage_candidates`](Self::stage_candidates). If the
    /// call does not care which ties are selected, the result can include surplus ties, which
    /// [`scatter`](Self::scatter) drops.
    ///
    /// # Safety
    ///
    /// The conditions of [`search_kth_key`](Self::search_kth_key) apply.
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
            // SAFETY: the branch is uniform across the block.
            items.in_interval = unsafe { Self::choose_ties(items.in_interval, interval.k, flags) };
        }
        items
    }

    /// Finds which of this thread's keys are better than `interval`, and which of them are in it. The
    /// interval holds the `k`-th key. If `staged` is given, it must include all of these keys, and the other
    /// keys of the tile are not read.
    #[inline(always)]
    fn partition(
        &self,
        interval: KeyInterval<W>,
        k: u32,
        staged: Option<StagedKeys<W, ITEMS, THREADS>>,
    ) -> PartitionedItems {
        let (mut better, mut in_interval_or_better) = (ItemSet::EMPTY, ItemSet::EMPTY);
        if let Some(staged) = staged {
            staged.for_each(|item, ordered| {
                if ordered < interval.min {
                    better.insert(item as usize);
                }
                if ordered <= interval.max {
                    in_interval_or_better.insert(item as usize);
                }
            });
        } else {
            in_interval_or_better = ItemSet::matching(&self.ordered_keys, |ordered| ordered <= interval.max);
            // `interval.k` is the number of keys to select from the interval. If that is all `k` of the
            // selected keys, none is better than the interval. That happens when many keys equal the best
            // key.
            if interval.k < k {
                better = ItemSet::matching(&self.ordered_keys, |ordered| ordered < interval.min);
            }
        }
        PartitionedItems {
            better,
            in_interval: in_interval_or_better.difference(better).intersection(self.valid_items()),
            interval_output_offset: k.wrapping_sub(interval.k),
        }
    }

    /// Chooses `needed_ties` of the block's ties, and returns the ties that this thread keeps. If the call
    /// does not care which ties are selected, the block may keep more than `needed_ties`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `needed_ties` and `flags`,
    /// and each with its own ties. They must call it after the barrier that ends the search. The block must
    /// have at least `needed_ties` ties in total.
    #[inline(always)]
    unsafe fn choose_ties(tied: ItemSet, needed_ties: u32, flags: Flags) -> ItemSet {
        if TiePreference::matters(flags) {
            // `preferred_ties` uses only the direction of the preference, so the tile's capacity can stand in
            // for the segment's length.
            Self::preferred_ties(
                tied,
                needed_ties,
                TiePreference::from_flags(flags, const { ITEMS as u32 * THREADS }),
            )
        } else {
            Self::spread_ties(tied, needed_ties)
        }
    }

    /// Limits the number of ties that this thread keeps to about `1.25 × needed_ties / THREADS`. The block
    /// must still keep at least `needed_ties` in total, which is certain if each warp keeps an equal share of
    /// that number. If some warp would keep fewer, all threads keep all of their ties instead.
    ///
    /// The limit balances the work of [`scatter`](Self::scatter). Without the limit, the first threads would
    /// store all of their ties one after another while the other threads wait.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `needed_ties`.
    #[inline(always)]
    unsafe fn spread_ties(tied: ItemSet, needed_ties: u32) -> ItemSet {
        // Keep somewhat more than the average, because some threads have fewer ties.
        let max_per_thread = (needed_ties + needed_ties / 4) / THREADS + 1;
        // SAFETY: all threads of the block are here, so all lanes of the warp are.
        let warp_total = unsafe { warp::reduce_add(warp::FULL_MASK, tied.count().min(max_per_thread)) };
        if block::sync_all(warp_total * const { warps_per_block(THREADS) } >= needed_ties) {
            tied.take(max_per_thread)
        } else {
            tied
        }
    }

    /// Returns those of this thread's `tied` items that are among the block's first `needed_ties` ties, in
    /// the order of the [tie-break preference](crate::primitives::ties).
    ///
    /// # Safety
    ///
    /// The conditions of [`choose_ties`](Self::choose_ties) apply.
    #[inline(always)]
    unsafe fn preferred_ties(tied: ItemSet, needed_ties: u32, preference: TiePreference) -> ItemSet {
        const { assert!(ITEMS as u32 * warps_per_block(THREADS) <= BUCKETS) };
        let prefers_larger = preference.is_reversed();
        // For each `i`, the items `i` of a warp's 32 lanes form a *run* of 32 consecutive keys. The histogram
        // gets one bucket per run, which holds the run's number of ties. The buckets are in index order, or
        // in reverse order if larger indices are preferred.
        let run_count = const { ITEMS as u32 * warps_per_block(THREADS) };
        let in_preferred_order =
            |run: u32| if prefers_larger { run_count.wrapping_sub(run + 1) } else { run };
        let BlockRadixPass { histogram, scratch } = Self::radix_pass();
        for unused_bucket in strided(run_count + thread::index(), BUCKETS, THREADS) {
            histogram.store(unused_bucket, 0);
        }
        // `opaque` stops the compiler from computing the addresses and masks in advance and keeping them in
        // registers.
        let lane = opaque(thread::lane());
        for first_item in strided(0, ITEMS as u32, WARP_SIZE) {
            // Each lane gets the number of ties in one run: the run of item `first_item + lane`.
            // SAFETY: all threads of the block are here, so all lanes of the warp are.
            let (item, count) = (first_item + lane, unsafe { tied.count_lanes_containing(first_item, lane) });
            if item < ITEMS as u32 {
                histogram.store(
                    in_preferred_order(item * const { warps_per_block(THREADS) } + thread::warp_index()),
                    count,
                );
            }
        }
        block::sync();
        // SAFETY: the barrier above completes the histogram.
        let bucket = unsafe { find_bucket::<THREADS, BUCKETS>(histogram, scratch, needed_ties) };
        // This run holds the last tie to be selected. Reversing the order twice restores it, so
        // `in_preferred_order` also converts a bucket back to its run.
        let run = in_preferred_order(bucket.index);
        let (item, owner_warp) =
            (run / const { warps_per_block(THREADS) }, run % const { warps_per_block(THREADS) });
        let is_tied = owner_warp == thread::warp_index() && tied.contains(item);
        let tied_lanes = warp::ballot(warp::FULL_MASK, is_tied);
        // `preferred_lanes` are the lanes that come before this lane in tie-break order, so the left side is
        // the rank of this lane's tie in the run, counted from 1. The right side is the number of ties that
        // the run must supply.
        if is_tied
            && (tied_lanes & preference.preferred_lanes()).count_ones() + 1
                == needed_ties.wrapping_sub(bucket.count_before)
        {
            // This thread holds the last selected tie. The counts are no longer needed, so the histogram's
            // first word can carry that tie's index to the other threads.
            histogram.store(0, item * THREADS + thread::index());
        }
        block::sync();
        let last_tie_index = histogram.load(0);
        // Item `i` of this thread has the index `THREADS × i + thread::index()`. `items_before(end)` is the
        // set of this thread's items whose index is below `end`.
        let items_before =
            |end: u32| ItemSet::first_n::<ITEMS>(end.saturating_sub(thread::index()).div_ceil(THREADS));
        if prefers_larger {
            tied.difference(items_before(last_tie_index))
        } else {
            tied.intersection(items_before(last_tie_index + 1))
        }
    }

    /// Stores the index of each of the `items` in `selected_indices`, at the item's output offset. The items
    /// that are better than the interval come first. The items in the interval follow in thread order, until
    /// `selected_indices` is full. Other threads may read the indices after a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, and nothing else may be using the radix
    /// pass's scratch memory.
    #[inline(always)]
    pub(in crate::select) unsafe fn scatter(&self, items: PartitionedItems, selected_indices: Shared<u16>) {
        begin_stage!("scatter");
        // Both counts are at most 65,535, so they are packed into one word and share one prefix sum.
        let counts = items.better.count() + (items.in_interval.count() << 16);
        let starts = block_exclusive_sum_no_total(THREADS, Self::radix_pass().scratch, counts);
        store_item_indices::<THREADS>(items.better, starts & 0xffff, selected_indices);
        store_item_indices::<THREADS>(
            items.in_interval,
            items.interval_output_offset.wrapping_add(starts >> 16),
            selected_indices,
        );
    }
}

/// Converts each of this thread's `items` to the key's index in the segment, and stores these indices in
/// consecutive slots of `list`, starting at `offset`. Stops at the end of the list.
#[inline(always)]
pub(in crate::select) fn store_item_indices<const THREADS: u32>(
    items: ItemSet,
    mut offset: u32,
    list: Shared<u16>,
) {
    items.for_each_while(|item| {
        let fits = offset < list.len();
        if fits {
            list.store(offset, (item * THREADS + thread::index()) as u16);
        }
        offset = offset.wrapping_add(1);
        fits
    });
}
