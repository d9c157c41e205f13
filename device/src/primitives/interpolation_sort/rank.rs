//! The last step of the interpolation sort, which finds the exact rank of each item. The sorter's list is
//! already grouped by bucket, so an item's rank is the start of its bucket plus the number of better items in
//! that bucket. Each thread can count these without the other threads.

use super::{BucketExtent, InterpolationSorter};
use crate::arch::{begin_stage, opaque, thread};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use cluster_topk_abi::policy::InterpolationSortLayout;

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// Calls `visit(rank, ordered_key, index)` for this thread's portion of the `k` best items.
    /// [`sort`](Self::sort) must have run. Items that are equal in both key and index get the same rank.
    #[inline(always)]
    pub fn for_each_best(&self, k: u32, visit: impl Fn(u32, W, u32)) {
        begin_stage!("write");
        for position in strided(thread::index(), self.fine.kept_count(), self.threads) {
            let item = self.list.item(position);
            let rank = self.rank_within(self.extent_at(position), item);
            if rank < k {
                let (ordered, index) = W::split_item(item);
                visit(rank, ordered, index);
            }
        }
    }

    /// Returns the number of items in the list that precede the item `(ordered, index)`, which need not be in
    /// the list itself.
    #[inline(always)]
    pub fn rank_of(&self, ordered: W, index: u32) -> u32 {
        let item = ordered.with_index(index);
        // The list is sorted except within each bucket, so this binary search ends with `low` in the bucket
        // where the item belongs, or at the first position after that bucket.
        let (mut low, mut high) = (0, self.fine.kept_count() - 1);
        while low < high {
            let middle = (low + high) / 2;
            (low, high) = if self.list.item(middle) < item { (middle + 1, high) } else { (low, middle) };
        }
        // Count within the buckets of the positions `low - 1` and `low`, which covers both cases.
        let (start, last_extent) = (self.extent_at(low.saturating_sub(1)).start, self.extent_at(low));
        self.rank_within(BucketExtent { start, len: last_extent.start + last_extent.len - start }, item)
    }

    /// Returns the rank of `item`. The positions `start..start + len` of the list must consist of whole
    /// buckets. All items before them must precede `item`, and no item after them may.
    #[inline(always)]
    fn rank_within(&self, BucketExtent { start, len }: BucketExtent, item: W::Item) -> u32 {
        let (mut rank, mut next, end) = (start, start, start + len);
        loop {
            // This loop may read past `end`. No item there precedes `item`, so the rank is not affected.
            for i in 0..InterpolationSortLayout::ITEMS_PER_COMPARE_STEP {
                rank += u32::from(self.list.item(next + i) < item);
            }
            // Written with `min`, `opaque` and a test for equality, the loop is not unrolled by the
            // assembler. Unrolling would not pay, because the loop usually runs only once.
            next = opaque(end.min(next + InterpolationSortLayout::ITEMS_PER_COMPARE_STEP));
            if next == end {
                return rank;
            }
        }
    }
}
