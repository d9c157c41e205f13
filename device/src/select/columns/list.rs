//! A thread's sorted list of its best items, and the sorting networks that maintain it.

use super::item::ColumnItem;
use super::reader::BATCH;
use crate::arch::shared::Shared;
use cluster_topk_abi::params::ColumnParams;
use core::array::from_fn;

/// The `N` best items that a thread has seen, in registers, with the best first. `N` is a power of two.
pub(super) struct SortedList<T, const N: usize>([T; N]);

impl<T: ColumnItem, const N: usize> SortedList<T, N> {
    pub(super) const EMPTY: Self = Self([T::NONE; N]);

    /// Adds a batch of items in any order.
    #[inline(always)]
    pub(super) fn add_batch(&mut self, mut batch: [T; BATCH]) {
        // Sort the batch in *runs* of adjacent items, and merge each run into the list. A run need not be
        // longer than the list, because the merge would discard its other items.
        let run_len = N.min(BATCH);
        sort_runs(&mut batch, run_len);
        for run in 0..BATCH / run_len {
            self.merge_run(run_len, |i| batch[run * run_len + i]);
        }
    }

    /// Merges `other` into this list, keeping the `N` best items of both.
    #[inline(always)]
    pub(super) fn merge(&mut self, other: Self) {
        self.merge_run(N, |i| other.0[i]);
    }

    /// Merges the sorted items `run(0)` to `run(len - 1)` into the list. `len` is at most `N`.
    ///
    /// The list's worst item is compared with the run's best, its second worst with the run's second best,
    /// and so on. The better item of each pair stays. That leaves the `N` best items as a bitonic sequence,
    /// which a bitonic merge then sorts.
    #[inline(always)]
    fn merge_run(&mut self, len: usize, run: impl Fn(usize) -> T) {
        for i in 0..len {
            self.0[N - 1 - i] = self.0[N - 1 - i].sorted_pair(run(i)).0;
        }
        for step in 0..N.ilog2() {
            let distance = (N / 2) >> step;
            for low in 0..N {
                if low & distance == 0 {
                    compare_and_swap(&mut self.0, low, low | distance);
                }
            }
        }
    }

    /// Keeps only the first `count` items, replaces each `item` with `new_item(item)`, and sorts the list
    /// again. Empty slots stay empty.
    #[inline(always)]
    pub(super) fn reorder(&mut self, count: u32, new_item: impl Fn(T) -> T) {
        self.0 = from_fn(|slot| {
            let item = self.0[slot];
            new_item(item).or_none(((slot as u32) < count) & (item.position() != T::NONE.position()))
        });
        sort_runs(&mut self.0, N);
    }
}

/// Sorts each run of `run_len` adjacent items with Batcher's odd-even merge sort. `run_len` is a power of
/// two. All indices become constants when the loops are unrolled, so the items stay in registers.
#[inline(always)]
fn sort_runs<T: ColumnItem, const LEN: usize>(items: &mut [T; LEN], run_len: usize) {
    // Each level merges pairs of sorted runs of `sorted_len` items. Its steps compare items that are
    // `distance` apart, and halve that distance. The loops have constant bounds, and the conditions inside
    // skip the iterations that are not part of the network.
    for level in 0..LEN.ilog2() {
        let sorted_len = 1 << level;
        for step in 0..LEN.ilog2() {
            let distance = sorted_len >> step;
            for low in 0..LEN {
                let is_in_one_merge = low / (2 * sorted_len) == (low + distance) / (2 * sorted_len);
                // Cut the items into sections of length `distance`. The first step compares each even section
                // with the next one, and later steps compare each odd section with the next one.
                let is_comparator = is_in_one_merge && (low & distance == 0) == (step == 0);
                if sorted_len < run_len && distance > 0 && is_comparator {
                    compare_and_swap(items, low, low + distance);
                }
            }
        }
    }
}

/// Puts the better of two items at index `low`, and the worse one at `high`.
#[inline(always)]
fn compare_and_swap<T: ColumnItem, const LEN: usize>(items: &mut [T; LEN], low: usize, high: usize) {
    (items[low], items[high]) = items[low].sorted_pair(items[high]);
}

/// Space in shared memory for the list of every thread of the block.
#[derive(Clone, Copy)]
pub(super) struct SharedLists<T, const N: usize> {
    words: Shared<u32>,
    marker: core::marker::PhantomData<T>,
}

impl<T: ColumnItem, const N: usize> SharedLists<T, N> {
    /// The distance in words between two consecutive slots of a list. The lists of all threads are
    /// interleaved.
    const WORDS_PER_SLOT: u32 = T::WORDS * ColumnParams::THREADS;

    /// Lays out the lists at the start of the block's shared memory.
    ///
    /// # Safety
    ///
    /// The block must have [`ColumnParams::shared_bytes`] of shared memory, and use it for nothing else. A
    /// barrier must separate the store of a list from its loads by other threads.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        Self { words: Shared::carve(0, N as u32 * Self::WORDS_PER_SLOT), marker: core::marker::PhantomData }
    }

    /// Stores `list` in the space of the block's thread with index `thread`.
    #[inline(always)]
    pub(super) fn store(self, thread: u32, list: &SortedList<T, N>) {
        for slot in 0..N {
            list.0[slot].store(self.words, slot as u32 * Self::WORDS_PER_SLOT + thread);
        }
    }

    #[inline(always)]
    pub(super) fn load(self, thread: u32) -> SortedList<T, N> {
        SortedList(from_fn(|slot| self.load_item(thread, slot as u32)))
    }

    #[inline(always)]
    pub(super) fn load_item(self, thread: u32, slot: u32) -> T {
        T::load(self.words, slot * Self::WORDS_PER_SLOT + thread)
    }
}
