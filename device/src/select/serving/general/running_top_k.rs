//! The `k` best of any number of items, in one pass and without a guess.
//!
//! The items within a limit are kept until their memory is full. A radix selection then leaves the `k` best,
//! and the worst of these becomes the limit. An item is a word as for [ranking](super::super::rank).

use super::super::bucket_search::find_bucket_of_rank;
use super::memory::RecoveryMemory;
use super::{lane, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, block, opaque, warp};
use crate::primitives::strided;
use core::array::from_fn;

/// The values of a digit.
pub(super) const RADIX: u32 = 8 * WARP_SIZE;
/// What a thread offers in place of an item. No preference is so great.
pub(super) const NO_ITEM: u64 = u64::MAX;
/// The items that a thread moves at a time.
const MOVED_ITEMS_PER_THREAD: usize = 4;

/// All threads of the block call its methods together.
pub(super) struct RunningTopK<'m, const THREADS: u32> {
    /// It has room for more than `k` items.
    pub(super) memory: &'m mut RecoveryMemory,
    /// At least 1.
    pub(super) k: u32,
    /// The worst item that may be among the best.
    pub(super) limit: u64,
}

impl<const THREADS: u32> RunningTopK<'_, THREADS> {
    /// Forgets all items.
    ///
    /// # Safety
    ///
    /// See the type. Nobody else uses the memory.
    #[inline(always)]
    pub(super) unsafe fn clear(&mut self) {
        if thread_index() < RADIX {
            self.memory.histogram.get_mut().store(thread_index(), 0);
        }
        self.set_count(0);
    }

    /// # Safety
    ///
    /// See the type. Nobody still uses the count.
    #[inline(always)]
    unsafe fn set_count(&mut self, count: u32) {
        if thread_index() == 0 {
            self.memory.item_count.get_mut().store(0, count);
        }
        block::sync();
    }

    /// Takes the items that each thread offers. If they `are_last`, it leaves at most `k`. Returns how many
    /// it has.
    ///
    /// # Safety
    ///
    /// See the type.
    #[inline(always)]
    pub(super) unsafe fn insert<const N: usize>(&mut self, mut items: [u64; N], are_last: bool) -> u32 {
        let room = self.memory.items.get().len();
        loop {
            items = self.append(items, room);
            block::sync();
            let count = self.memory.item_count.get().load(0);
            block::sync();
            if count <= if are_last { self.k } else { room } {
                return count;
            }
            self.shrink_to_k(count.min(room));
        }
    }

    /// Appends those of this thread's items that are within the limit, up to place `end`. Returns those that
    /// have found no place.
    #[inline(always)]
    fn append<const N: usize>(&mut self, items: [u64; N], end: u32) -> [u64; N] {
        let limit = self.limit.min(NO_ITEM - 1);
        let own: u32 = (0..N).map(|nth| u32::from(items[nth] <= limit)).sum();
        if own == 0 {
            return [NO_ITEM; N];
        }
        let mut place = self.memory.item_count.get_mut().fetch_add(0, own);
        let kept = self.memory.items.get_mut();
        items.map(|item| {
            let is_placed = (item <= limit) & (place < end);
            if is_placed {
                kept.store(place, item);
            }
            place += u32::from(is_placed);
            if is_placed { NO_ITEM } else { item }
        })
    }

    /// Leaves the `k` best of so many items, which are more.
    ///
    /// # Safety
    ///
    /// See the type. Nobody still uses the count.
    #[inline(always)]
    unsafe fn shrink_to_k(&mut self, count: u32) {
        self.limit = self.limit.min(self.find_kth_limit(count));
        self.set_count(0);
        for first in strided(0, count, MOVED_ITEMS_PER_THREAD as u32 * THREADS) {
            let items: [u64; MOVED_ITEMS_PER_THREAD] = from_fn(|nth| {
                let at = first + nth as u32 * THREADS + thread_index();
                self.memory.items.get().load_if_below(at, at, count, NO_ITEM)
            });
            // No item moves behind those that have been loaded.
            block::sync();
            self.append(items, self.k);
        }
        block::sync();
        // If keys or lengths have changed, an item may be there twice, so that more are within the limit.
        self.set_count(self.k);
    }

    /// A word from the k-th of so many items on, and before the next.
    ///
    /// # Safety
    ///
    /// See the type.
    #[inline(always)]
    unsafe fn find_kth_limit(&mut self, count: u32) -> u64 {
        let RecoveryMemory { items, histogram, pass_result, .. } = &mut *self.memory;
        let (mut least, mut rank, mut shift) = (0u64, self.k, u64::BITS);
        loop {
            // Opaque, so that the loop is not unrolled.
            shift = opaque(shift - RADIX.ilog2());
            for at in strided(thread_index(), count, THREADS) {
                let digit = items.get().load(at).wrapping_sub(least).wrapping_shr(shift);
                if digit < RADIX.into() {
                    histogram.get_mut().add(digit as u32, 1);
                }
            }
            block::sync();
            if thread_index() < WARP_SIZE {
                let bucket = find_bucket_of_rank::<8>(histogram.get(), rank);
                warp::sync(warp::FULL_MASK);
                [0, 4].into_iter().for_each(|at| histogram.get_mut().store16(8 * lane() + at, Vec16([0; 4])));
                if lane() == 0 {
                    pass_result
                        .get_mut()
                        .store16(0, Vec16([bucket.index, bucket.count, rank - bucket.count_before, 0]));
                }
            }
            block::sync();
            let Vec16([digit, in_bucket, rank_in_bucket, _]) = pass_result.get().load16(0);
            (least, rank) = (least | u64::from(digit).wrapping_shl(shift), rank_in_bucket);
            if (rank == in_bucket) | (shift == 0) {
                return least | !u64::MAX.wrapping_shl(shift);
            }
        }
    }
}
