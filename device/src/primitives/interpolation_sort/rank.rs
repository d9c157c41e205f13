//! Finds the places of the listed items by counting. Any thread may do so, once the items are listed.

use super::{BucketExtent, InterpolationSorter};
use crate::arch::{begin_stage, opaque, thread};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use cluster_topk_abi::policy::InterpolationSortLayout;

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// Calls `each` with the place, the ordered key and the index of this thread's share of the `k` best
    /// items. Items that are equal in key and index get the same place.
    #[inline(always)]
    pub fn for_each_best(&self, k: u32, each: impl Fn(u32, W, u32)) {
        begin_stage!("write");
        for at in strided(thread::index(), self.fine.kept_count(), self.threads) {
            let own = self.list.item(at);
            let place = self.rank_within(self.extent_at(at), own);
            if place < k {
                let (ordered, index) = W::split_item(own);
                each(place, ordered, index);
            }
        }
    }

    /// The number of listed items that precede any ordered key and index.
    #[inline(always)]
    pub fn rank_of(&self, ordered: W, index: u32) -> u32 {
        let item = ordered.with_index(index);
        // The list is in order but within buckets, so a binary search ends in the item's bucket, or just
        // behind it.
        let (mut from, mut to) = (0, self.fine.kept_count() - 1);
        while from < to {
            let middle = (from + to) / 2;
            (from, to) = if self.list.item(middle) < item { (middle + 1, to) } else { (from, middle) };
        }
        let (start, last) = (self.extent_at(from.saturating_sub(1)).start, self.extent_at(from));
        self.rank_within(BucketExtent { start, len: last.start + last.len - start }, item)
    }

    /// The place of an item that lies within an extent of whole buckets.
    #[inline(always)]
    fn rank_within(&self, BucketExtent { start, len }: BucketExtent, item: W::Item) -> u32 {
        let (mut place, mut next, end) = (start, start, start + len);
        loop {
            // What lies behind the extent is worse than the item, so it may be compared, too.
            for nth in 0..InterpolationSortLayout::ITEMS_PER_COMPARE_STEP {
                place += u32::from(self.list.item(next + nth) < item);
            }
            // In this form the assembler does not unroll the loop, which mostly takes one turn.
            next = opaque(end.min(next + InterpolationSortLayout::ITEMS_PER_COMPARE_STEP));
            if next == end {
                return place;
            }
        }
    }
}
