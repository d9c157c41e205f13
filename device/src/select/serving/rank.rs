//! The ranks of the splitter's items. An item is a word of 64 bits: a value of which the least is the best,
//! and behind it a preference.

use super::{lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, warp};
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::strided;
use core::ops::Range;

/// The lanes that compare one item with all others.
pub(super) const LANES_PER_ITEM: u32 = 8;

/// The loads of such a lane that are in flight together.
const LOADS_IN_FLIGHT: u32 = 4;

/// The item of a `value`. Where nothing is left to decide, the key's index stands for its `preference`.
#[inline(always)]
pub(super) fn pack_item(value: u32, preference: u32) -> u64 {
    u64::from(value) << 32 | u64::from(preference)
}

/// An item with its rank, from 0 on.
#[derive(Clone, Copy)]
pub(super) struct RankedItem {
    /// Its place among the items.
    pub(super) slot: u32,
    pub(super) value: u32,
    pub(super) preference: u32,
    pub(super) rank: u32,
}

/// Calls `each` for the `items` at some `places`. No thread gets more than one of them.
///
/// # Safety
///
/// All threads of the block call it together. The places are those of items, and no more than the threads.
#[inline(always)]
pub(super) unsafe fn for_each_ranked<const THREADS: u32>(
    items: ReadOnlyShared<u64>,
    places: Range<u32>,
    mut each: impl FnMut(RankedItem),
) {
    begin_stage!("rank");
    let at_once = const { THREADS / LANES_PER_ITEM };
    let of_warp = places.start + thread_index() / WARP_SIZE * (WARP_SIZE / LANES_PER_ITEM);
    for first in strided(of_warp, places.end, at_once) {
        let slot = first + lane() / LANES_PER_ITEM;
        let helper = lane() % LANES_PER_ITEM;
        let item = items.load(slot.min(places.end - 1));
        let mut before = 0;
        for next in strided(helper, items.len(), LOADS_IN_FLIGHT * LANES_PER_ITEM) {
            for other in (0..LOADS_IN_FLIGHT).map(|nth| next + nth * LANES_PER_ITEM) {
                before += u32::from(items.load_if_below(other, other, items.len(), u64::MAX) < item);
            }
        }
        let rank = [1, 2, 4]
            .into_iter()
            .fold(before, |sum: u32, lanes| sum + warp::shuffle_xor(warp::FULL_MASK, sum, lanes));
        // The lanes take turns at getting their item.
        if helper == (first - places.start) / at_once && slot < places.end {
            each(RankedItem { slot, value: (item >> 32) as u32, preference: item as u32, rank });
        }
    }
}

/// The same for the `wanted` best of the first `count` items.
///
/// # Safety
///
/// As for [`for_each_ranked`].
#[inline(always)]
pub(super) unsafe fn for_each_winner<const THREADS: u32>(
    items: ReadOnlyShared<u64>,
    count: u32,
    wanted: u32,
    mut each: impl FnMut(RankedItem),
) {
    for_each_ranked::<THREADS>(items.slice(0, count), 0..count, |item| {
        if item.rank < wanted {
            each(item);
        }
    });
}
