//! The sort for items whose keys fill buckets of equal width unevenly: there is an infinity among them, or
//! they have few values. Some of the items bound the buckets instead, so the time does not depend on the
//! keys.

use super::super::memory::Exchange;
use super::super::rank::{each_rank, item_of};
use super::super::runs::drawn;
use super::super::{lane, thread_index};
use super::memory::SampleSortMemory;
use crate::arch::compare::{count_if_less, highest_bit};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, block, warp};
use crate::primitives::bucket_sort::Fallback;
use crate::primitives::items::Items;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::strided;
use crate::stages::sort::ITEMS;
use cluster_topk_abi::scrambled;
use core::array::from_fn;

/// One of so many items is sampled. That is also the mean size of a bucket.
pub(super) const STEP: u32 = 16;
/// The items that are read behind the last.
pub(super) const PADDING: u32 = 3;

/// Whether a look at 32 of the `items` shows that a few keys make up much of them. All warps agree.
///
/// # Safety
///
/// All lanes of a warp call it together. There is an item.
#[inline(always)]
pub(super) unsafe fn has_many_ties(items: ReadOnly<u64>) -> bool {
    // An odd distance spreads the lanes over the banks.
    let at = (lane() * ((items.len() / WARP) | 1)).min(items.len() - 1);
    let value = items.cast::<u32>().load(2 * at + 1);
    let other = warp::shuffle(warp::ALL, value, (lane() + 1) % WARP);
    warp::ballot(warp::ALL, value == other).count_ones() >= WARP / 4
}

/// This sort, in place of the buckets of equal width.
pub(super) struct SampleSort<'m> {
    /// The buckets are not even tried if the ordered keys span more values than this, and the items are
    /// enough.
    pub(super) most_values: u32,
    pub(super) has_enough_items: bool,
    pub(super) spare: &'m mut Region<u64>,
    pub(super) memory: &'m mut SampleSortMemory,
    pub(super) exchange: &'m mut Exchange,
}

impl Fallback<u32, u32> for SampleSort<'_> {
    const MAY_COME_FIRST: bool = true;

    #[inline(always)]
    fn comes_first(&self, least: u32, greatest: u32) -> bool {
        (greatest - least > self.most_values) & self.has_enough_items
    }

    #[inline(always)]
    unsafe fn sort<const THREADS: u32>(self, items: Items<u32, u32>, count: u32) {
        sort::<THREADS>(items.words().slice(0, count), self.spare, self.memory, self.exchange);
    }
}

/// Sorts the `items`: from [`STEP`] to [`ITEMS`] for each thread. It overwrites as many `spare` ones and
/// [`PADDING`], and ends with a barrier.
///
/// # Safety
///
/// All threads of the block call it together, behind a barrier.
#[inline(always)]
unsafe fn sort<const THREADS: u32>(
    items: Shared<u64>,
    spare: &mut Region<u64>,
    SampleSortMemory { sample, bounds, starts }: &mut SampleSortMemory,
    exchange: &mut Exchange,
) {
    begin_stage!("sample_sort");
    let (own, count, sampled) = (thread_index(), items.len(), items.len() / STEP);
    let (grouped, starts) = (spare.get_mut(), starts.get_mut());
    let place_of = |nth: usize| own + nth as u32 * THREADS;
    if own < sampled {
        sample.get_mut().store(own, items.load(own * STEP + drawn(scrambled(own), STEP)));
    }
    if own <= sampled {
        starts.store(own, 0);
    }
    block::sync();
    each_rank::<THREADS>(sample.get().slice(0, sampled), 0..sampled, |bound| {
        bounds.get_mut().store(bound.rank, item_of(bound.value, bound.preference));
    });
    block::sync();

    let held: [u64; ITEMS] = from_fn(|nth| items.load_below(place_of(nth), place_of(nth), count, 0));
    let buckets = count_below(held, bounds.get().slice(0, sampled));
    let within: [u32; ITEMS] =
        from_fn(|nth| if place_of(nth) < count { starts.fetch_add(buckets[nth], 1) } else { 0 });
    block::sync();
    let size = starts.load_below(own, own, sampled + 1, 0);
    let (start, _) = exchange.team::<THREADS>().sums(size);
    if own <= sampled {
        starts.store(own, (start + size) << 16 | start);
    }
    block::sync();
    // Until it is ranked, the old memory of a place says where its bucket lies. That word has index 0, since
    // it remains if an item is there twice.
    (0..ITEMS).filter(|&nth| place_of(nth) < count).for_each(|nth| {
        let extent = starts.load(buckets[nth]);
        let place = (extent & 0xffff) + within[nth];
        grouped.store(place, held[nth]);
        items.store(place, u64::from(extent) << 32);
    });
    if own < PADDING {
        grouped.store(count + own, u64::MAX);
    }
    block::sync();

    let extents: [u32; ITEMS] =
        from_fn(|nth| (items.load_below(place_of(nth), place_of(nth), count, 0) >> 32) as u32);
    block::sync();
    (0..ITEMS).filter(|&nth| place_of(nth) < count).for_each(|nth| {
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
fn count_below(items: [u64; ITEMS], bounds: ReadOnly<u64>) -> [u32; ITEMS] {
    let mut below = [0; ITEMS];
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
