//! The sort for items whose keys fill buckets of equal width unevenly: there is an infinity among them, or
//! they have few values. Some of the items bound the buckets instead, so the time does not depend on the
//! keys.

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

/// One of so many items is sampled. That is also the mean size of a bucket.
pub(super) const SAMPLE_STEP: u32 = 16;
/// The items that are read behind the last.
pub(super) const PADDING_ITEMS: u32 = 3;

/// Whether a look at 32 of the `items` shows that a few keys make up much of them. All warps agree.
///
/// # Safety
///
/// All lanes of a warp call it together. There is an item.
#[inline(always)]
pub(super) unsafe fn has_many_ties(items: ReadOnlyShared<u64>) -> bool {
    // An odd distance spreads the lanes over the banks.
    let at = (lane() * ((items.len() / WARP_SIZE) | 1)).min(items.len() - 1);
    let value = items.cast::<u32>().load(2 * at + 1);
    let other = warp::shuffle(warp::FULL_MASK, value, (lane() + 1) % WARP_SIZE);
    warp::ballot(warp::FULL_MASK, value == other).count_ones() >= WARP_SIZE / 4
}

/// This sort, in place of the buckets of equal width.
pub(super) struct BlockSampleSort<'m> {
    /// The buckets are not even tried if the ordered keys span more values than this, and the items are
    /// enough.
    pub(super) max_bucket_sort_span: u32,
    pub(super) has_enough_items: bool,
    pub(super) scratch: &'m mut SharedRegion<u64>,
    pub(super) memory: &'m mut SampleSortMemory,
    pub(super) exchange: &'m mut GroupExchange,
}

impl FallbackSort<u32, u32> for BlockSampleSort<'_> {
    const MAY_SKIP_BUCKETS: bool = true;

    #[inline(always)]
    fn should_skip_buckets(&self, least: u32, greatest: u32) -> bool {
        (greatest - least > self.max_bucket_sort_span) & self.has_enough_items
    }

    #[inline(always)]
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<u32, u32>, count: u32) {
        sort::<THREADS>(items.words().slice(0, count), self.scratch, self.memory, self.exchange);
    }
}

/// Sorts the `items`: from [`SAMPLE_STEP`] to [`SORT_ITEMS_PER_THREAD`] for each thread. It overwrites as many `spare` ones and
/// [`PADDING_ITEMS`], and ends with a barrier.
///
/// # Safety
///
/// All threads of the block call it together, behind a barrier.
#[inline(always)]
unsafe fn sort<const THREADS: u32>(
    items: Shared<u64>,
    spare: &mut SharedRegion<u64>,
    SampleSortMemory { sample, sorted_sample, bucket_starts }: &mut SampleSortMemory,
    exchange: &mut GroupExchange,
) {
    begin_stage!("sample_sort");
    let (own, count, sampled) = (thread_index(), items.len(), items.len() / SAMPLE_STEP);
    let (grouped, starts) = (spare.get_mut(), bucket_starts.get_mut());
    let place_of = |nth: usize| own + nth as u32 * THREADS;
    if own < sampled {
        sample
            .get_mut()
            .store(own, items.load(own * SAMPLE_STEP + hash_to_range(hash_u32(own), SAMPLE_STEP)));
    }
    if own <= sampled {
        starts.store(own, 0);
    }
    block::sync();
    for_each_ranked::<THREADS>(sample.get().slice(0, sampled), 0..sampled, |bound| {
        sorted_sample.get_mut().store(bound.rank, pack_item(bound.value, bound.preference));
    });
    block::sync();

    let held: [u64; SORT_ITEMS_PER_THREAD] =
        from_fn(|nth| items.load_if_below(place_of(nth), place_of(nth), count, 0));
    let buckets = count_below(held, sorted_sample.get().slice(0, sampled));
    let within: [u32; SORT_ITEMS_PER_THREAD] =
        from_fn(|nth| if place_of(nth) < count { starts.fetch_add(buckets[nth], 1) } else { 0 });
    block::sync();
    let size = starts.load_if_below(own, own, sampled + 1, 0);
    let (start, _) = exchange.team::<THREADS>().exclusive_sum(size);
    if own <= sampled {
        starts.store(own, (start + size) << 16 | start);
    }
    block::sync();
    // Until it is ranked, the old memory of a place says where its bucket lies. That word has index 0, since
    // it remains if an item is there twice.
    (0..SORT_ITEMS_PER_THREAD).filter(|&nth| place_of(nth) < count).for_each(|nth| {
        let extent = starts.load(buckets[nth]);
        let place = (extent & 0xffff) + within[nth];
        grouped.store(place, held[nth]);
        items.store(place, u64::from(extent) << 32);
    });
    if own < PADDING_ITEMS {
        grouped.store(count + own, u64::MAX);
    }
    block::sync();

    let extents: [u32; SORT_ITEMS_PER_THREAD] =
        from_fn(|nth| (items.load_if_below(place_of(nth), place_of(nth), count, 0) >> 32) as u32);
    block::sync();
    (0..SORT_ITEMS_PER_THREAD).filter(|&nth| place_of(nth) < count).for_each(|nth| {
        let item = grouped.load(place_of(nth));
        // Neighbours of the bucket are counted like its items, so that whole pairs can be loaded.
        let first = extents[nth] & 0xfffe;
        let rank = strided(first, extents[nth] >> 16, 4).fold(first, |rank, at| {
            let pairs = [at, at + 2].map(|at| grouped.load16(at));
            (0..4).fold(rank, |rank, other| count_if_less(rank, pairs[other / 2].get(other % 2), item))
        });
        items.store(rank, item);
    });
    block::sync();
}

/// How many of the sorted `bounds` are less than each item. The searches go side by side.
#[inline(always)]
fn count_below(
    items: [u64; SORT_ITEMS_PER_THREAD],
    bounds: ReadOnlyShared<u64>,
) -> [u32; SORT_ITEMS_PER_THREAD] {
    let mut below = [0; SORT_ITEMS_PER_THREAD];
    let mut distance = 1u32.wrapping_shl(highest_bit(bounds.len()));
    while distance > 0 {
        below = from_fn(|nth| {
            let further = (below[nth] + distance).min(bounds.len());
            if bounds.load(further - 1) < items[nth] { further } else { below[nth] }
        });
        distance /= 2;
    }
    below
}
