//! [`WarpTopK`], a running top-k that a warp keeps in registers.

use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::warp_sort::{WarpSortItem as _, warp_bitonic_merge, warp_bitonic_sort};

/// Keeps the `k` best of the items that a warp inserts, for `k` up to 32. Ties go to the smaller index.
///
/// Lane `l` holds the item of rank `l` in its registers. If any new item is better than the current k-th
/// item, the warp sorts the new items and merges them with the ones that it holds. This follows the warp-wide
/// selection of Johnson, Douze and Jégou, "Billion-scale similarity search with GPUs" (2017).
#[derive(Clone, Copy, Debug)]
pub struct WarpTopK<W> {
    k: u32,
    /// The item whose rank equals this lane's index.
    lane_item: KeyAndIndex<W>,
}

/// An ordered key and its index. Tuples compare lexicographically, so the better item is the smaller one.
type KeyAndIndex<W> = (W, u32);

impl<W: OrderedKey> WarpTopK<W> {
    /// The largest supported `k`: one item per lane.
    pub const MAX_K: u32 = WARP_SIZE;
    /// The placeholder for a missing item, which is worse than every real item.
    const NONE: KeyAndIndex<W> = (W::WORST, u32::MAX);

    /// Creates an empty selection of the `k` best items. `k` is clamped to [`MAX_K`](Self::MAX_K).
    #[inline(always)]
    pub fn new(k: u32) -> Self {
        Self { k: k.min(WARP_SIZE), lane_item: Self::NONE }
    }

    /// Inserts up to one item per lane. An item is an ordered key and an index. The index may be any number
    /// below 2^32 − 1 that distinguishes equal keys, and indices may be inserted in any order.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, and must have passed the same `k` to
    /// [`new`](Self::new).
    #[inline(always)]
    pub unsafe fn insert(&mut self, item: Option<(W, u32)>) {
        let item = item.unwrap_or(Self::NONE);
        // The mask keeps the lane number valid if `k` is 0.
        let kth_lane = self.k.wrapping_sub(1) & (WARP_SIZE - 1);
        let (kth_key, kth_index) = (
            warp::shuffle(FULL_MASK, self.lane_item.0, kth_lane),
            warp::shuffle(FULL_MASK, self.lane_item.1, kth_lane),
        );
        if self.k == 0 || warp::all(FULL_MASK, item >= (kth_key, kth_index)) {
            return;
        }
        let mut sorted = [item];
        warp_bitonic_sort(&mut sorted, WARP_SIZE);
        // Lane `l` keeps the better of its own item and the new item of rank `31 − l`. This leaves the 32
        // best of all 64 items, as a bitonic sequence.
        let mut best = [self.lane_item.min(sorted[0].shuffle_xor(WARP_SIZE - 1))];
        // Sort the bitonic sequence, starting with the comparisons between lanes that are 16 apart.
        warp_bitonic_merge(&mut best, WARP_SIZE / 2);
        [self.lane_item] = best;
    }

    /// Returns the item whose rank equals this lane's index. Returns `None` if that rank is not below `k`, or
    /// if too few items have been inserted.
    #[inline(always)]
    pub fn item(&self) -> Option<(W, u32)> {
        (thread::lane() < self.k && self.lane_item != Self::NONE).then_some(self.lane_item)
    }
}
