//! Ranks a few items by comparing all pairs. They are the keys of the splitter (the bucket that holds the
//! k-th key), or the sample of a sample sort. Here an *item* is any such key, whether or not it is selected.
//!
//! An item is packed into a `u64`, with a value such as its ordered key in the upper half and its tie-break
//! preference in the lower half. The smallest `u64` is the best item.

use super::{lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, warp};
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::strided;
use core::ops::Range;

/// The number of lanes that share the work of comparing one item with all others.
pub(super) const LANES_PER_ITEM: u32 = 8;

/// The number of items that a lane loads before it waits for any of them.
const LOADS_IN_FLIGHT: u32 = 4;

/// Packs a value and a tie-break preference into an item, such that better items are smaller. If no tie
/// remains to be broken, the caller may pass the key's index as the `preference`.
#[inline(always)]
pub(super) fn pack_item(value: u32, preference: u32) -> u64 {
    u64::from(value) << 32 | u64::from(preference)
}

/// The two halves of a [packed item](pack_item), together with its rank. The best item has rank 0.
#[derive(Clone, Copy)]
pub(super) struct RankedItem {
    /// The item's position in the unsorted array.
    pub(super) slot: u32,
    pub(super) value: u32,
    pub(super) preference: u32,
    pub(super) rank: u32,
}

/// Ranks each item of `items[slots]` among all `items`, and calls `visit` once for it. An item's rank is the
/// number of smaller items. No thread visits more than one item.
///
/// # Safety
///
/// All threads of the block must call this together. `slots` must be within `items`, and must not be longer
/// than `THREADS`. A barrier must have followed the last write to `items`.
#[inline(always)]
pub(super) unsafe fn for_each_ranked<const THREADS: u32>(
    items: ReadOnlyShared<u64>,
    slots: Range<u32>,
    mut visit: impl FnMut(RankedItem),
) {
    begin_stage!("rank");
    let items_per_iteration = const { THREADS / LANES_PER_ITEM };
    let warp_start = slots.start + thread_index() / WARP_SIZE * (WARP_SIZE / LANES_PER_ITEM);
    for first in strided(warp_start, slots.end, items_per_iteration) {
        let slot = first + lane() / LANES_PER_ITEM;
        let lane_in_item = lane() % LANES_PER_ITEM;
        // Lanes past the end must still take part in the shuffles, so they rank the last item again.
        let item = items.load(slot.min(slots.end - 1));
        let mut better_count = 0;
        for batch_start in strided(lane_in_item, items.len(), LOADS_IN_FLIGHT * LANES_PER_ITEM) {
            // A slot past the end is not loaded. It reads as `u64::MAX`, so it never counts as better.
            for other_slot in (0..LOADS_IN_FLIGHT).map(|i| batch_start + i * LANES_PER_ITEM) {
                better_count +=
                    u32::from(items.load_if_below(other_slot, other_slot, items.len(), u64::MAX) < item);
            }
        }
        // Sum the counts of the item's eight lanes.
        let rank = [1, 2, 4].into_iter().fold(better_count, |sum: u32, lane_mask| {
            sum + warp::shuffle_xor(warp::FULL_MASK, sum, lane_mask)
        });
        // In iteration `i`, lane `i` of the item's eight lanes calls `visit`, so no thread visits two items.
        if lane_in_item == (first - slots.start) / items_per_iteration && slot < slots.end {
            visit(RankedItem { slot, value: (item >> 32) as u32, preference: item as u32, rank });
        }
    }
}

/// Ranks the first `count` items, and calls `visit` once for each of the `needed` best. No thread visits more
/// than one item.
///
/// # Safety
///
/// All threads of the block must call this together. `count` must not exceed `items.len()` or `THREADS`. A
/// barrier must have followed the last write to `items`.
#[inline(always)]
pub(super) unsafe fn for_each_winner<const THREADS: u32>(
    items: ReadOnlyShared<u64>,
    count: u32,
    needed: u32,
    mut visit: impl FnMut(RankedItem),
) {
    for_each_ranked::<THREADS>(items.slice(0, count), 0..count, |item| {
        if item.rank < needed {
            visit(item);
        }
    });
}
