//! [`WarpTopK`]: the k best of the items that the lanes of a warp insert, one per lane and call. Each lane keeps one of them in registers.

use crate::arch::thread::{self, WARP};
use crate::arch::warp::{self, ALL};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::warp_sort::{Item as _, merge, sort};

/// The `k` best of the items that a warp inserts, `k` up to 32. Of equal keys those with the smaller index
/// are better.
///
/// The items are in registers: lane `l` has the item of rank `l`. New ones that are better than the k-th are
/// sorted and merged, as in the selection by warps of Johnson, Douze and Jégou (Billion-scale similarity
/// search with GPUs, 2017).
#[derive(Clone, Copy, Debug)]
pub struct WarpTopK<W> {
    k: u32,
    own: Item<W>,
}

/// An ordered key and its index; without an item the greatest ones.
type Item<W> = (W, u32);

impl<W: OrderedKey> WarpTopK<W> {
    /// The largest `k`.
    pub const MAX_K: u32 = WARP;
    const NONE: Item<W> = (W::WORST, u32::MAX);

    /// An empty selection of the `k` best items. A `k` above 32 is cut to that.
    #[inline(always)]
    pub fn new(k: u32) -> Self {
        Self { k: k.min(WARP), own: Self::NONE }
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
        let last = self.k.wrapping_sub(1) & (WARP - 1);
        let (key, index) = (warp::shuffle(ALL, self.own.0, last), warp::shuffle(ALL, self.own.1, last));
        if self.k == 0 || warp::all(ALL, item >= (key, index)) {
            return;
        }
        let mut sorted = [item];
        sort(&mut sorted, WARP);
        // The better item of each rank and the opposite rank of the new items: the 32 best of all, as a
        // bitonic sequence.
        let mut best = [self.own.min(sorted[0].of_lane(WARP - 1))];
        merge(&mut best, WARP / 2);
        [self.own] = best;
    }

    /// The item of this lane: that whose rank is the lane's number. `None` if it is not below `k`, or there
    /// are fewer items.
    #[inline(always)]
    pub fn item(&self) -> Option<(W, u32)> {
        (thread::lane() < self.k && self.own != Self::NONE).then_some(self.own)
    }
}
