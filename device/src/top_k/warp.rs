//! [`WarpTopK`]: the k best of the items that the lanes of a warp insert, one per lane and call. Each lane keeps one of them in registers.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::warp_sort::{WarpSortItem as _, warp_bitonic_merge, warp_bitonic_sort};

/// The `k` best of the items that a warp inserts, `k` up to 32. Of equal keys those with the smaller index
/// are better.
///
/// The items are in registers: lane `l` has the item of rank `l`. New ones that are better than the k-th are
/// sorted and merged, as in the selection by warps of Johnson, Douze and Jégou (Billion-scale similarity
/// search with GPUs, 2017).
#[derive(Clone, Copy, Debug)]
pub struct WarpTopK<W> {
    k: u32,
    lane_item: KeyAndIndex<W>,
}

/// An ordered key and its index; without an item the greatest ones.
type KeyAndIndex<W> = (W, u32);

impl<W: OrderedKey> WarpTopK<W> {
    /// The largest `k`.
    pub const MAX_K: u32 = WARP_SIZE;
    const NONE: KeyAndIndex<W> = (W::WORST, u32::MAX);

    /// An empty selection of the `k` best items. A `k` above 32 is cut to that.
    #[inline(always)]
    pub fn new(k: u32) -> Self {
        Self { k: k.min(WARP_SIZE), lane_item: Self::NONE }
    }

    /// Inserts an item of each lane: its ordered key, and its index or any other number below 2^32 − 1 that
    /// tells equal keys apart. Indices may come in any order.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, with the same `k`.
    #[inline(always)]
    pub unsafe fn insert(&mut self, item: Option<(W, u32)>) {
        let item = item.unwrap_or(Self::NONE);
        let last = self.k.wrapping_sub(1) & (WARP_SIZE - 1);
        let (key, index) = (
            warp::shuffle(FULL_MASK, self.lane_item.0, last),
            warp::shuffle(FULL_MASK, self.lane_item.1, last),
        );
        if self.k == 0 || warp::all(FULL_MASK, item >= (key, index)) {
            return;
        }
        let mut sorted = [item];
        warp_bitonic_sort(&mut sorted, WARP_SIZE);
        // The better item of each rank and the opposite rank of the new items: the 32 best of all, as a
        // bitonic sequence.
        let mut best = [self.lane_item.min(sorted[0].shuffle_xor(WARP_SIZE - 1))];
        warp_bitonic_merge(&mut best, WARP_SIZE / 2);
        [self.lane_item] = best;
    }

    /// The item of this lane: that whose rank is the lane's number. `None` if it is not below `k`, or there
    /// are fewer items.
    #[inline(always)]
    pub fn item(&self) -> Option<(W, u32)> {
        (thread::lane() < self.k && self.lane_item != Self::NONE).then_some(self.lane_item)
    }
}
