//! Selects the `k` best of any number of items, reading each item once and without relying on a sample.
//!
//! Items that pass a limit are appended to a buffer until the buffer is full. A radix selection then keeps
//! only the `k` best, and tightens the limit accordingly. An item is a `u64` from
//! [`pack_item`](super::super::rank::pack_item), so the smallest item is the best.

use super::super::bucket_search::find_bucket_of_rank;
use super::memory::RecoveryMemory;
use super::{lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, block, opaque, warp};
use crate::primitives::strided;
use core::array::from_fn;

/// The number of values of one digit in the radix selection.
pub(super) const RADIX: u32 = 8 * WARP_SIZE;
/// The placeholder that a thread passes when it has no item. No real item has so large a preference.
pub(super) const NO_ITEM: u64 = u64::MAX;
/// The number of items that a thread moves at a time while the buffer is compacted.
const MOVED_ITEMS_PER_THREAD: usize = 4;

/// A buffer in shared memory that contains the `k` best items that a block has seen so far. It may also hold
/// worse items, until it is full or the last batch has been inserted.
pub(super) struct RunningTopK<'m, const THREADS: u32> {
    /// The buffer of items and the histogram. The buffer `memory.items` must have space for more than `k`
    /// items.
    pub(super) memory: &'m mut RecoveryMemory,
    /// The number of items to select, which must be at least 1.
    pub(super) k: u32,
    /// Items greater than this limit cannot be among the `k` best, and are dropped.
    pub(super) limit: u64,
}

impl<const THREADS: u32> RunningTopK<'_, THREADS> {
    /// Removes all items, clears the histogram, and then waits at a barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may still be using the memory.
    #[inline(always)]
    pub(super) unsafe fn clear(&mut self) {
        if thread_index() < RADIX {
            self.memory.histogram.get_mut().store(thread_index(), 0);
        }
        self.set_count(0);
    }

    /// Sets the number of items, and then waits at a barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may still be using the old count.
    #[inline(always)]
    unsafe fn set_count(&mut self, count: u32) {
        if thread_index() == 0 {
            self.memory.item_count.get_mut().store(0, count);
        }
        block::sync();
    }

    /// Inserts each thread's `items`, and returns the number of items in the buffer. If `is_last_batch` is
    /// set, the buffer is left with at most `k` items.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, with the same `is_last_batch`, and
    /// [`clear`](Self::clear) must have been called.
    #[inline(always)]
    pub(super) unsafe fn insert<const N: usize>(&mut self, mut items: [u64; N], is_last_batch: bool) -> u32 {
        let capacity = self.memory.items.get().len();
        loop {
            // The items that do not fit are tried again after the buffer has been shrunk.
            items = self.append(items, capacity);
            block::sync();
            let count = self.memory.item_count.get().load(0);
            block::sync();
            if count <= if is_last_batch { self.k } else { capacity } {
                return count;
            }
            self.shrink_to_k(count.min(capacity));
        }
    }

    /// Appends this thread's items that pass the limit, as long as the buffer has fewer than `end` items.
    /// Returns `items` with each stored item replaced by [`NO_ITEM`]. An item that fails the limit is either
    /// returned unchanged or also replaced.
    #[inline(always)]
    fn append<const N: usize>(&mut self, items: [u64; N], end: u32) -> [u64; N] {
        // Cap the limit, so that `NO_ITEM` never passes it.
        let limit = self.limit.min(NO_ITEM - 1);
        let passing_count: u32 = (0..N).map(|i| u32::from(items[i] <= limit)).sum();
        if passing_count == 0 {
            return [NO_ITEM; N];
        }
        let mut position = self.memory.item_count.get_mut().fetch_add(0, passing_count);
        let buffer = self.memory.items.get_mut();
        items.map(|item| {
            let is_stored = (item <= limit) & (position < end);
            if is_stored {
                buffer.store(position, item);
            }
            position += u32::from(is_stored);
            if is_stored { NO_ITEM } else { item }
        })
    }

    /// Keeps only the `k` best of the buffer's `count` items, and tightens the limit. `count` must exceed
    /// `k`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may still be using the stored count.
    #[inline(always)]
    unsafe fn shrink_to_k(&mut self, count: u32) {
        self.limit = self.limit.min(self.find_kth_limit(count));
        self.set_count(0);
        for first in strided(0, count, MOVED_ITEMS_PER_THREAD as u32 * THREADS) {
            let items: [u64; MOVED_ITEMS_PER_THREAD] = from_fn(|i| {
                let position = first + i as u32 * THREADS + thread_index();
                // Positions from `count` on are not loaded, and read as `NO_ITEM`.
                self.memory.items.get().load_if_below(position, position, count, NO_ITEM)
            });
            // Compacting in place is safe, because an item only moves to a position that has already been
            // loaded.
            block::sync();
            self.append(items, self.k);
        }
        block::sync();
        // If the keys or the lengths have changed during the launch, an item may occur twice. More than `k`
        // items may then have passed, although only `k` were stored.
        self.set_count(self.k);
    }

    /// Returns a limit that exactly the `k` best of the buffer's `count` items pass. A radix selection finds
    /// it, starting with the highest digit.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after a barrier that follows the last write to the
    /// buffer. The histogram must be zero, and `count` must be at least `k`.
    #[inline(always)]
    unsafe fn find_kth_limit(&mut self, count: u32) -> u64 {
        let RecoveryMemory { items, histogram, pass_result, .. } = &mut *self.memory;
        let (mut prefix, mut rank, mut shift) = (0u64, self.k, u64::BITS);
        loop {
            // `opaque` keeps the compiler from unrolling the loop.
            shift = opaque(shift - RADIX.ilog2());
            for position in strided(thread_index(), count, THREADS) {
                // `prefix` holds the digits found so far. An item with other leading digits gives `RADIX` or
                // more.
                let digit = items.get().load(position).wrapping_sub(prefix).wrapping_shr(shift);
                if digit < RADIX.into() {
                    histogram.get_mut().add(digit as u32, 1);
                }
            }
            block::sync();
            if thread_index() < WARP_SIZE {
                let bucket = find_bucket_of_rank::<8>(histogram.get(), rank);
                warp::sync(warp::FULL_MASK);
                // Clear the histogram for the next pass. Each lane clears its eight buckets.
                [0, 4]
                    .into_iter()
                    .for_each(|offset| histogram.get_mut().store16(8 * lane() + offset, Vec16([0; 4])));
                if lane() == 0 {
                    pass_result
                        .get_mut()
                        .store16(0, Vec16([bucket.index, bucket.count, rank - bucket.count_before, 0]));
                }
            }
            block::sync();
            let Vec16([digit, bucket_count, rank_in_bucket, _]) = pass_result.get().load16(0);
            (prefix, rank) = (prefix | u64::from(digit).wrapping_shl(shift), rank_in_bucket);
            // If all items in the bucket are selected, the limit is the bucket's last value.
            if (rank == bucket_count) | (shift == 0) {
                return prefix | !u64::MAX.wrapping_shl(shift);
            }
        }
    }
}
