//! The sort, for sorted output: one block sorts the selected items of a segment in shared memory, up to a few
//! for each of its threads, and writes them to the output row.

use crate::arch::{begin_stage, thread};
use crate::primitives::bucket_sort::{BitonicFallback, BucketSortScratch, FallbackSort, bucket_sort};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::policy::{BucketSortLayout, BucketSortPolicy};

/// Items of a thread in the kernels of the grid backend.
pub const SORT_ITEMS_PER_THREAD: usize = 4;

/// A buffer for up to `THREADS × ITEMS` items, and what sorting them takes.
#[derive(Clone, Copy, Debug)]
pub struct SortBuffer<W, const THREADS: u32, const ITEMS: usize> {
    /// Where its memory starts, in bytes.
    start: u32,
    /// The items.
    pub items: SharedItems<W, u32>,
    /// The number of items that fit.
    pub capacity: u32,
}

impl<W: OrderedKey, const THREADS: u32, const ITEMS: usize> SortBuffer<W, THREADS, ITEMS> {
    const POLICY: BucketSortPolicy = BucketSortPolicy { threads: THREADS, items_per_thread: ITEMS as u32 };

    /// A buffer for `capacity` items, `start` bytes into shared memory, a multiple of 16.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes of [`BucketSortLayout`], which nobody else uses.
    #[inline(always)]
    pub unsafe fn carve(start: u32, capacity: u32) -> Self {
        let capacity = capacity.min(const { Self::POLICY.capacity() });
        let memory = BucketSortLayout::new(Self::POLICY, W::BYTES, capacity);
        let items = SharedItems::carve(start + memory.items, start + memory.indices, capacity);
        Self { start, items, capacity }
    }

    /// Stores a selected item at its place. If the capacity is 0, since the output is not sorted, it writes
    /// the item to the output row instead. Any thread, one for each place.
    #[inline(always)]
    pub fn set_or_write<K: Key<Ordered = W>>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        place: u32,
        ordered: W,
        index: u32,
    ) {
        // More items than selected come only if keys have changed while the kernel ran.
        if place < self.capacity {
            self.items.set(place, ordered, index);
        } else if self.capacity == 0 && place < segment.selected_count() {
            segment.write_ordered(place, index, ordered, key_order);
        }
    }

    /// Sorts the first `count` items, at most as many as there is capacity for, and writes them to the
    /// segment's output row.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; a barrier has followed the last write to the items.
    #[inline(always)]
    pub unsafe fn write_sorted<K: Key<Ordered = W>>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
    ) {
        self.write_sorted_from(
            segment,
            key_order,
            count,
            |at| self.items.index(at),
            |at, _| self.items.ordered(at),
        );
    }

    /// [`write_sorted`](Self::write_sorted) of items that are not in the buffer: item `at` has the index
    /// `index(at)` and the ordered key `ordered(at, index)`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; a barrier has followed the last write to what the closures
    /// read.
    #[inline(always)]
    pub unsafe fn write_sorted_from<K: Key<Ordered = W>>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        index: impl Fn(u32) -> u32,
        ordered: impl Fn(u32, u32) -> W,
    ) {
        let write = |offset, ordered, index| segment.write_ordered(offset, index, ordered, key_order);
        self.sort(count, segment.len().wrapping_sub(1), index, ordered, BitonicFallback, write);
    }

    /// Sorts `count` items, which `index` and `ordered` give as above, and calls `each` with the place, the
    /// ordered key and the index of this thread's. The `fallback` sorts keys that buckets do not spread.
    ///
    /// If keys have changed while the kernel ran, an index is whatever the memory held. So it is cut to
    /// `last`, that of the segment's last key.
    ///
    /// # Safety
    ///
    /// As for [`write_sorted_from`](Self::write_sorted_from).
    #[inline(always)]
    pub unsafe fn sort(
        &self,
        count: u32,
        last: u32,
        index: impl Fn(u32) -> u32,
        ordered: impl Fn(u32, u32) -> W,
        fallback: impl FallbackSort<W, u32>,
        each: impl Fn(u32, W, u32),
    ) {
        begin_stage!("order");
        let memory = BucketSortLayout::new(Self::POLICY, W::BYTES, self.capacity);
        let scratch = BucketSortScratch::carve(Self::POLICY, &memory, self.start, count);
        let index = |at| index(at).min(last);
        let sorted = bucket_sort::<W, u32, THREADS, ITEMS, _>(
            self.items,
            scratch,
            count,
            last.bit_length(),
            index,
            ordered,
            fallback,
        );
        for own in strided(thread::index(), count, THREADS) {
            let (offset, ordered, index) = sorted.ranked_item(own);
            each(offset, ordered, index);
        }
    }
}
