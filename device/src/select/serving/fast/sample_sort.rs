//! A block-wide sample sort, which replaces the [bucket sort](crate::primitives::bucket_sort) when that
//! sort's buckets of equal width would be filled unevenly. That happens if there is an infinity among the
//! keys, or if the keys have few distinct values.
//!
//! The sample sort uses a sample of the items as its bucket boundaries, so its time does not depend on the
//! distribution of the keys.

use super::super::memory::GroupExchange;
use super::super::rank::{for_each_ranked, pack_item};
use super::super::sample_runs::hash_to_range;
use super::super::{lane, thread_index};
use super::memory::SampleSortMemory;
use crate::arch::compare::{count_if_less, highest_bit};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, block, warp};
use crate::primitives::bucket_sort::FallbackSort;
use crate::primitives::items::SharedItems;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::strided;
use crate::stages::sort::SORT_ITEMS_PER_THREAD;
use cluster_topk_abi::hash_u32;
use core::array::from_fn;

/// One item in every `SAMPLE_STEP` is sampled, so this is also the mean size of a bucket.
pub(super) const SAMPLE_STEP: u32 = 16;
/// The number of slots past the last item that the sort may read, because it reads four items at a time.
pub(super) const PADDING_ITEMS: u32 = 3;

/// Estimates from 32 of the `items` whether a few distinct keys make up a large part of them. All warps look
/// at the same items, so they get the same result.
///
/// # Safety
///
/// All lanes of a warp must call this together, and `items` must not be empty.
#[inline(always)]
pub(super) unsafe fn has_many_ties(items: ReadOnlyShared<u64>) -> bool {
    // An odd stride spreads the lanes over the banks of shared memory.
    let slot = (lane() * ((items.len() / WARP_SIZE) | 1)).min(items.len() - 1);
    // Load only the upper half of the item, which is its item value.
    let value = items.cast::<u32>().load(2 * slot + 1);
    // Any equal keys count as ties here. There are many if at least a quarter of the lanes have the same
    // value as the next lane.
    let next_lane_value = warp::shuffle(warp::FULL_MASK, value, (lane() + 1) % WARP_SIZE);
    warp::ballot(warp::FULL_MASK, value == next_lane_value).count_ones() >= WARP_SIZE / 4
}

/// The sample sort, as the fallback of the bucket sort.
pub(super) struct BlockSampleSort<'m> {
    /// The bucket sort is skipped if the item values span more than this, and `has_enough_items` is true.
    pub(super) max_bucket_sort_span: u32,
    /// Whether there are enough items for the sample sort to be used in place of the bucket sort.
    pub(super) has_enough_items: bool,
    /// The array in which the sort groups the items by bucket.
    pub(super) scratch: &'m mut SharedRegion<u64>,
    pub(super) memory: &'m mut SampleSortMemory,
    pub(super) exchange: &'m mut GroupExchange,
}

impl FallbackSort<u32, u32> for BlockSampleSort<'_> {
    const MAY_SKIP_BUCKETS: bool = true;

    #[inline(always)]
    fn should_skip_buckets(&self, min: u32, max: u32) -> bool {
        (max - min > self.max_bucket_sort_span) & self.has_enough_items
    }

    #[inline(always)]
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<u32, u32>, count: u32) {
        sort::<THREADS>(items.words().slice(0, count), self.scratch, self.memory, self.exchange);
    }
}

/// Sorts `items` in place, and ends with a barrier. There must be at least [`SAMPLE_STEP`] items in total,
/// and at most [`SORT_ITEMS_PER_THREAD`] per thread. Overwrites `items.len()` + [`PADDING_ITEMS`] elements of
/// `scratch`.
///
/// # Safety
///
/// All threads of the block must call this together, after a barrier that follows the last write to `items`.
#[inline(always)]
unsafe fn sort<const THREADS: u32>(
    items: Shared<u64>,
    scratch: &mut SharedRegion<u64>,
    SampleSortMemory { sample, sorted_sample, bucket_starts }: &mut SampleSortMemory,
    exchange: &mut GroupExchange,
) {
    begin_stage!("sample_sort");
    let (thread, count, sample_len) = (thread_index(), items.len(), items.len() / SAMPLE_STEP);
    let (grouped, starts) = (scratch.get_mut(), bucket_starts.get_mut());
    let slot_of = |i: usize| thread + i as u32 * THREADS;
    // Sample one item from each `SAMPLE_STEP` adjacent items, and sort the sample by ranking its items.
    if thread < sample_len {
        sample
            .get_mut()
            .store(thread, items.load(thread * SAMPLE_STEP + hash_to_range(hash_u32(thread), SAMPLE_STEP)));
    }
    if thread <= sample_len {
        starts.store(thread, 0);
    }
    block::sync();
    for_each_ranked::<THREADS>(sample.get().slice(0, sample_len), 0..sample_len, |boundary| {
        sorted_sample.get_mut().store(boundary.rank, pack_item(boundary.value, boundary.preference));
    });
    block::sync();

    // Find each item's bucket. `starts` first counts the items of each bucket, and then receives each
    // bucket's range of slots, as `end << 16 | start`. Slots from `count` on are not loaded.
    let thread_items: [u64; SORT_ITEMS_PER_THREAD] =
        from_fn(|i| items.load_if_below(slot_of(i), slot_of(i), count, 0));
    let buckets = count_below(thread_items, sorted_sample.get().slice(0, sample_len));
    let slots_in_bucket: [u32; SORT_ITEMS_PER_THREAD] =
        from_fn(|i| if slot_of(i) < count { starts.fetch_add(buckets[i], 1) } else { 0 });
    block::sync();
    let size = starts.load_if_below(thread, thread, sample_len + 1, 0);
    let (start, _) = exchange.team::<THREADS>().exclusive_sum(size);
    if thread <= sample_len {
        starts.store(thread, (start + size) << 16 | start);
    }
    block::sync();
    // Move each item to its bucket in `grouped`. That frees `items`, so each of its slots temporarily holds
    // the *extent* of the bucket to which the slot belongs: its range of slots, as `end << 16 | start`.
    //
    // The extent goes in the upper half of the slot, and the lower half is 0, which is a valid index. That
    // matters if the keys or the lengths have changed during the launch, so that an item occurs twice. Both
    // copies then get the same rank, and one slot keeps its extent, which the caller reads as an item.
    (0..SORT_ITEMS_PER_THREAD).filter(|&i| slot_of(i) < count).for_each(|i| {
        let extent = starts.load(buckets[i]);
        let slot = (extent & 0xffff) + slots_in_bucket[i];
        grouped.store(slot, thread_items[i]);
        items.store(slot, u64::from(extent) << 32);
    });
    if thread < PADDING_ITEMS {
        grouped.store(count + thread, u64::MAX);
    }
    block::sync();

    // Rank each item within its bucket.
    let extents: [u32; SORT_ITEMS_PER_THREAD] =
        from_fn(|i| (items.load_if_below(slot_of(i), slot_of(i), count, 0) >> 32) as u32);
    block::sync();
    (0..SORT_ITEMS_PER_THREAD).filter(|&i| slot_of(i) < count).for_each(|i| {
        let item = grouped.load(slot_of(i));
        // `first` is the bucket's start, rounded down to an even slot. The loop loads aligned pairs, so it
        // may include items of the neighbouring buckets. That is harmless: the items of earlier buckets are
        // smaller, and those of later buckets are larger.
        let first = extents[i] & 0xfffe;
        let rank = strided(first, extents[i] >> 16, 4).fold(first, |rank, offset| {
            let pairs = [offset, offset + 2].map(|offset| grouped.load16(offset));
            (0..4).fold(rank, |rank, j| count_if_less(rank, pairs[j / 2].get(j % 2), item))
        });
        items.store(rank, item);
    });
    block::sync();
}

/// Returns for each item how many of the sorted `boundaries` are smaller. There must be at least one
/// boundary. The binary searches advance in lockstep, so that their loads overlap.
#[inline(always)]
fn count_below(
    items: [u64; SORT_ITEMS_PER_THREAD],
    boundaries: ReadOnlyShared<u64>,
) -> [u32; SORT_ITEMS_PER_THREAD] {
    let mut below = [0; SORT_ITEMS_PER_THREAD];
    let mut distance = 1u32.wrapping_shl(highest_bit(boundaries.len()));
    while distance > 0 {
        below = from_fn(|i| {
            let probe = (below[i] + distance).min(boundaries.len());
            if boundaries.load(probe - 1) < items[i] { probe } else { below[i] }
        });
        distance /= 2;
    }
    below
}
