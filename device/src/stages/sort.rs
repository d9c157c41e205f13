//! The sort stage, for calls with sorted output. One block sorts the selected items of a segment in shared
//! memory, and writes them to the output row. The number of items is limited to a few per thread.

use crate::arch::{begin_stage, thread};
use crate::primitives::bucket_sort::{BitonicFallback, BucketSortScratch, FallbackSort, bucket_sort};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use cluster_topk_abi::policy::{BucketSortLayout, BucketSortPolicy};

/// The maximum number of items that each thread sorts in the gather and serving kernels.
pub const SORT_ITEMS_PER_THREAD: usize = 4;

/// Shared memory for up to `THREADS × ITEMS` items, together with the scratch memory for sorting them.
#[derive(Clone, Copy, Debug)]
pub struct SortBuffer<W, const THREADS: u32, const ITEMS: usize> {
    /// The byte offset of the buffer in shared memory.
    start: u32,
    /// The items to be sorted.
    pub items: SharedItems<W, u32>,
    /// The number of items that fit.
    pub capacity: u32,
}

impl<W: OrderedKey, const THREADS: u32, const ITEMS: usize> SortBuffer<W, THREADS, ITEMS> {
    const POLICY: BucketSortPolicy = BucketSortPolicy { threads: THREADS, items_per_thread: ITEMS as u32 };

    /// Returns a buffer for `capacity` items, or for `THREADS × ITEMS` if that is less. It begins at byte
    /// offset `start` of shared memory, which must be a multiple of 16.
    ///
    /// # Safety
    ///
    /// The launch must provide the bytes of a [`BucketSortLayout`] for that capacity at `start`, and nothing
    /// else may use them.
    #[inline(always)]
    pub unsafe fn carve(start: u32, capacity: u32) -> Self {
        let capacity = capacity.min(const { Self::POLICY.capacity() });
        let layout = BucketSortLayout::new(Self::POLICY, W::BYTES, capacity);
        let items = SharedItems::carve(start + layout.items, start + layout.indices, capacity);
        Self { start, items, capacity }
    }

    /// Stores a selected item in slot `offset` of the buffer. If the buffer's capacity is 0, which means that
    /// the output is not sorted, writes the item directly to that offset of the output row instead. Any
    /// thread may call this function, but only one thread for each offset.
    #[inline(always)]
    pub fn set_or_write<K: Key<Ordered = W>>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        offset: u32,
        ordered: W,
        index: u32,
    ) {
        // The offset can be out of range only if the keys have changed while the kernel ran.
        if offset < self.capacity {
            self.items.set(offset, ordered, index);
        } else if self.capacity == 0 && offset < segment.selected_count() {
            segment.write_ordered(offset, index, ordered, key_order);
        }
    }

    /// Sorts the first `count` items of the buffer, and writes them to the segment's output row.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, after a barrier that follows the last write
    /// to the items. `count` must be the same in all threads, and must not exceed the buffer's capacity.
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
            |slot| self.items.index(slot),
            |slot, _| self.items.ordered(slot),
        );
    }

    /// Like [`write_sorted`](Self::write_sorted), but reads the items through closures instead of from the
    /// buffer. Item `slot` has the index `index_at(slot)` and the ordered key `ordered_at(slot, index)`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, after a barrier that follows the last write
    /// to the memory that the closures read. `count` must be the same in all threads, and must not exceed the
    /// buffer's capacity.
    #[inline(always)]
    pub unsafe fn write_sorted_from<K: Key<Ordered = W>>(
        &self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        index_at: impl Fn(u32) -> u32,
        ordered_at: impl Fn(u32, u32) -> W,
    ) {
        let write = |offset, ordered, index| segment.write_ordered(offset, index, ordered, key_order);
        self.sort(count, segment.len().wrapping_sub(1), index_at, ordered_at, BitonicFallback, write);
    }

    /// Sorts `count` items, and calls `visit(rank, ordered, index)` for each item that this thread is
    /// responsible for. Item `slot` of the input has the index `index_at(slot)` and the ordered key
    /// `ordered_at(slot, index)`. `fallback` sorts the items if too many of them fall into one bucket.
    ///
    /// Every index is clamped to `max_index`, the index of the segment's last key. If the keys have changed
    /// while the kernel ran, a slot may never have been written, and its index is then arbitrary.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_sorted_from`](Self::write_sorted_from) apply.
    #[inline(always)]
    pub unsafe fn sort(
        &self,
        count: u32,
        max_index: u32,
        index_at: impl Fn(u32) -> u32,
        ordered_at: impl Fn(u32, u32) -> W,
        fallback: impl FallbackSort<W, u32>,
        visit: impl Fn(u32, W, u32),
    ) {
        begin_stage!("order");
        let layout = BucketSortLayout::new(Self::POLICY, W::BYTES, self.capacity);
        let scratch = BucketSortScratch::carve(Self::POLICY, &layout, self.start, count);
        let index_at = |slot| index_at(slot).min(max_index);
        let sorted = bucket_sort::<W, u32, THREADS, ITEMS, _>(
            self.items,
            scratch,
            count,
            max_index.bit_length(),
            index_at,
            ordered_at,
            fallback,
        );
        for slot in strided(thread::index(), count, THREADS) {
            let (rank, ordered, index) = sorted.ranked_item(slot);
            visit(rank, ordered, index);
        }
    }
}
