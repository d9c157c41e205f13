//! The sort for items whose keys fill buckets of equal width unevenly: there is an infinity among them, or
//! they have few values. Some of the items bound the buckets instead, so the time does not depend on the
//! keys.

use super::super::memory::Exchange;
use super::super::rank::each_rank;
use super::super::runs::drawn;
use super::super::thread_index;
use super::memory::SampleSortMemory;
use crate::arch::compare::{count_if_less, highest_bit};
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block};
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::stages::sort::ITEMS;
use cluster_topk_abi::scrambled;
use core::array::from_fn;

/// One of so many items is sampled. That is also the mean size of a bucket.
pub(super) const STEP: u32 = 16;

/// Sorts the `items`: from [`STEP`] to [`ITEMS`] for each thread. It overwrites as many `spare` ones and one
/// more, and ends with a barrier.
///
/// # Safety
///
/// All threads of the block call it together, behind a barrier.
#[inline(always)]
pub(super) unsafe fn sort<const THREADS: u32>(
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
        bounds.get_mut().store(bound.rank, u64::from(bound.value) << 32 | u64::from(bound.preference));
    });
    block::sync();

    // Each item of this thread, its bucket, and its place in that.
    let held: [(u64, u32, u32); ITEMS] = from_fn(|nth| {
        if place_of(nth) >= count {
            return (0, 0, 0);
        }
        let item = items.load(place_of(nth));
        let bucket = count_below(item, bounds.get().slice(0, sampled));
        (item, bucket, starts.fetch_add(bucket, 1))
    });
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
        let (item, bucket, within) = held[nth];
        let extent = starts.load(bucket);
        grouped.store((extent & 0xffff) + within, item);
        items.store((extent & 0xffff) + within, u64::from(extent) << 32);
    });
    if own == 0 {
        grouped.store(count, u64::MAX);
    }
    block::sync();

    let extents: [u32; ITEMS] =
        from_fn(|nth| (items.load_below(place_of(nth), place_of(nth), count, 0) >> 32) as u32);
    block::sync();
    (0..ITEMS).filter(|&nth| place_of(nth) < count).for_each(|nth| {
        let item = grouped.load(place_of(nth));
        // A neighbour that shares a pair with the bucket is counted like its items.
        let first = extents[nth] & 0xfffe;
        let rank = strided(first, extents[nth] >> 16, 2).fold(first, |rank, at| {
            let pair = grouped.load16(at);
            count_if_less(count_if_less(rank, pair.get(0), item), pair.get(1), item)
        });
        items.store(rank, item);
    });
    block::sync();
}

/// How many of the sorted `bounds` are less than the item.
#[inline(always)]
fn count_below(item: u64, bounds: Shared<u64>) -> u32 {
    let mut below = 0;
    let mut distance = 1u32.wrapping_shl(highest_bit(bounds.len()));
    while distance > 0 {
        let at = below + distance - 1;
        below += if bounds.load_below(at, at, bounds.len(), u64::MAX) < item { distance } else { 0 };
        distance /= 2;
    }
    below
}
