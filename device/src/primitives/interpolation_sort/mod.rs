//! Selects and sorts as many items as the registers and the shared memory of a block hold, by key and index.
//!
//! 1. *Estimate.* A coarse histogram over the interval of the items tells how they are distributed. Linear
//!    interpolation within its bucket gives each item an estimated place. Buckets behind the k-th item are
//!    dropped.
//! 2. *Distribute.* Neighbouring places share a bucket of a fine histogram, and every item moves to its
//!    bucket in a list.
//! 3. *Refine.* While a bucket is crowded, as by ties, its items get new estimates between its own extremes,
//!    and step 2 is repeated.
//! 4. *Rank.* An item counts the items of its bucket that precede it, which gives its place.
//!
//! Estimates never contradict the order of the items, so a bad one costs only time.

mod histogram;
mod rank;
mod refine;
mod scale;

pub use histogram::{BucketExtent, SortHistogram};

use super::extremes::{block_extremes_dynamic, extremes_scratch_len};
use super::items::SharedItems;
use super::ordered_key::OrderedKey;
use super::warps_per_block;
use crate::arch::integer::multiply_high;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, block, opaque};
use cluster_topk_abi::policy::InterpolationSortLayout;
use scale::InterpolationScale;

/// A fine bucket with more items is crowded.
const OVERFULL_THRESHOLD: u32 = WARP_SIZE;

/// The sort of a block whose threads hold `ITEMS` items each.
#[derive(Clone, Copy, Debug)]
pub struct InterpolationSorter<W, const ITEMS: usize> {
    threads: u32,
    extremes_scratch: Shared<W>,
    coarse: SortHistogram,
    /// The fine histogram.
    pub fine: SortHistogram,
    /// The items in the order of their fine buckets.
    pub list: SharedItems<W, u32>,
    /// The fine bucket of each of them.
    pub item_buckets: Shared<u16>,
}

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// The sort of a block of `threads` threads.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`, and has whole warps that hold at least its capacity.
    #[inline(always)]
    pub unsafe fn carve(memory: InterpolationSortLayout, threads: u32) -> Self {
        const { assert!(ITEMS as u32 <= InterpolationSortLayout::items_per_thread(W::BYTES)) };
        // The histograms have the same layout even if more threads share the items.
        let most_items = const { InterpolationSortLayout::items_per_thread(W::BYTES) };
        let (capacity, holders) = (memory.capacity, memory.capacity / most_items);
        let fine_per_thread = most_items / InterpolationSortLayout::ITEMS_PER_BUCKET;
        Self {
            threads,
            extremes_scratch: Shared::carve(
                memory.warp_min_max,
                const { extremes_scratch_len(InterpolationSortLayout::MAX_THREADS) },
            ),
            coarse: SortHistogram::carve(
                &memory,
                memory.coarse_histogram,
                holders,
                InterpolationSortLayout::COARSE_BUCKETS_PER_THREAD,
                0,
            ),
            fine: SortHistogram::carve(&memory, memory.fine_histogram, holders, fine_per_thread, WARP_SIZE),
            list: SharedItems::carve(
                memory.list,
                memory.indices,
                capacity + InterpolationSortLayout::ITEMS_PER_COMPARE_STEP,
            ),
            item_buckets: Shared::carve(memory.item_buckets, capacity),
        }
    }

    /// The most items that it sorts.
    #[inline(always)]
    pub fn capacity(&self) -> u32 {
        self.item_buckets.len()
    }

    /// The position of this thread's item `nth` among all items. A warp holds neighbouring ones.
    #[inline(always)]
    pub fn position(nth: usize) -> u32 {
        // Opaque, or the compiler would keep all positions in registers.
        opaque(thread::warp_index() * const { WARP_SIZE * ITEMS as u32 } + thread::index() % WARP_SIZE)
            + nth as u32 * WARP_SIZE
    }

    /// Whether this thread holds any of `count` items.
    #[inline(always)]
    pub fn thread_has_items(count: u32) -> bool {
        Self::position(0) < count
    }

    /// Calls `each` with the number of each item that this thread lacks of `count` items.
    #[inline(always)]
    pub fn for_each_unused_item(count: u32, each: impl FnMut(usize)) {
        if Self::position(ITEMS - 1) >= count {
            (0..ITEMS).filter(|&nth| Self::position(nth) >= count).for_each(each);
        }
    }

    /// Calls `each` with the number of each item that this thread holds of `count` items.
    #[inline(always)]
    fn for_each_thread_item(count: u32, each: impl FnMut(usize)) {
        // Most threads have all items or none, and need no test for each.
        if Self::position(ITEMS - 1) < count {
            (0..ITEMS).for_each(each);
        } else if Self::thread_has_items(count) {
            (0..ITEMS).filter(|&nth| Self::position(nth) < count).for_each(each);
        }
    }

    /// This thread's of the `count` items from position `first` on, which `load` gives for their positions.
    /// Beyond the end the last item is loaded again: without a branch all loads are in flight together.
    #[inline(always)]
    pub fn load_thread_items(
        first: u32,
        count: u32,
        load: impl FnOnce([u32; ITEMS]) -> [(W, u32); ITEMS],
    ) -> [(W, u32); ITEMS] {
        if !Self::thread_has_items(count) {
            return [(W::WORST, 0); ITEMS];
        }
        load(core::array::from_fn(|nth| first + Self::position(nth).min(count - 1)))
    }

    /// Lists the `k` best of `count` items and a few more, so that [`for_each_best`](Self::for_each_best) can rank
    /// them. `item` gives the ordered key and the index of this thread's item at a
    /// [position](Self::position). For one beyond the end it gives the key of any other.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together with the same numbers: 0 < `k` ≤ `count` ≤ capacity, and no
    /// index is above `last_index`. A barrier has followed the last use of the memory.
    #[inline(always)]
    pub unsafe fn sort(&self, count: u32, k: u32, last_index: u32, item: impl Fn(usize) -> (W, u32)) {
        begin_stage!("order");
        self.clear_fine_histogram();
        let mut slots = self.estimate_fine_buckets(count, k, last_index, &item);
        let is_crowded = self.assign_positions(count, k, OVERFULL_THRESHOLD, &mut slots);
        self.store_items(count, &slots, item);
        if is_crowded {
            self.refine(k);
        }
    }

    /// The fine bucket of each item, by its estimated place.
    ///
    /// # Safety
    ///
    /// As for [`sort`](Self::sort).
    #[inline(always)]
    unsafe fn estimate_fine_buckets(
        &self,
        count: u32,
        k: u32,
        last_index: u32,
        item: impl Fn(usize) -> (W, u32),
    ) -> [u32; ITEMS] {
        self.coarse.clear();
        let scale = self.compute_scale(count, last_index, |nth| Some(item(nth).0));
        // At first a slot has the coarse bucket in its high half, and a fraction of that in its low half.
        let mut slots = [0; ITEMS];
        if Self::thread_has_items(count) {
            slots =
                core::array::from_fn(|nth| multiply_high(scale.fraction(item(nth)), self.coarse.len << 16));
            Self::for_each_thread_item(count, |nth| self.coarse.words.add(opaque(slots[nth]) >> 16, 1));
        }
        // A bucket with most of the items is usually a plateau, such as the zeros behind a ReLU. It gets a
        // scale of its own at once, since refining it would move all its items twice, however few are
        // selected.
        if self.coarse.scan(self.threads, k, count / 2) {
            let is_in_majority = |slot: u32| self.coarse.extent(opaque(slot) >> 16).len > count / 2;
            let own =
                self.compute_scale(count, last_index, |nth| is_in_majority(slots[nth]).then(|| item(nth).0));
            for (nth, slot) in slots.iter_mut().enumerate() {
                if is_in_majority(*slot) {
                    *slot = *slot & !0xffff | own.fraction(item(nth)) >> 16;
                }
            }
        }
        if Self::thread_has_items(count) {
            for slot in &mut slots {
                let extent = self.coarse.extent(*slot >> 16);
                let bucket = extent.fine_bucket(*slot << 16);
                *slot = if extent.start < k { bucket } else { self.discard_bucket() };
            }
        }
        slots
    }

    /// The scale between the extremes of the keys that `ordered` gives. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the last call.
    #[inline(always)]
    unsafe fn compute_scale(
        &self,
        count: u32,
        last_index: u32,
        ordered: impl Fn(usize) -> Option<W>,
    ) -> InterpolationScale<W> {
        let (mut least, mut greatest) = (W::WORST, W::BEST);
        if Self::thread_has_items(count) {
            for nth in 0..ITEMS {
                if let Some(ordered) = ordered(nth) {
                    (least, greatest) = (least.min(ordered), greatest.max(ordered));
                }
            }
        }
        InterpolationScale::new(
            block_extremes_dynamic(self.extremes_scratch, warps_per_block(self.threads), least, greatest),
            (0, last_index),
        )
    }

    /// This lane's bucket behind the fine histogram, for items that are dropped. It spares a branch for each
    /// item.
    #[inline(always)]
    fn discard_bucket(&self) -> u32 {
        self.fine.len + thread::index() % WARP_SIZE
    }

    /// Clears the fine histogram. All threads of the block; a barrier is to follow.
    #[inline(always)]
    pub fn clear_fine_histogram(&self) {
        self.fine.clear();
        if thread::index() < WARP_SIZE {
            // So its items get positions behind the list.
            self.fine.words.store(self.discard_bucket(), self.capacity());
        }
    }

    /// Gives this thread's of `count` items their positions in the list. A slot has the item's fine bucket,
    /// and gets the position in its high half. Returns whether a bucket up to that of the `k`-th has more
    /// than `limit` items.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier that follows [`clear`](Self::clear).
    #[inline(always)]
    pub unsafe fn assign_positions(&self, count: u32, k: u32, limit: u32, slots: &mut [u32; ITEMS]) -> bool {
        if Self::thread_has_items(count) {
            Self::for_each_unused_item(count, |nth| slots[nth] = self.discard_bucket());
            *slots = slots.map(|bucket| opaque(bucket + (self.fine.words.fetch_add(bucket, 1) << 16)));
        }
        let is_crowded = self.fine.scan(self.threads, k, limit);
        if Self::thread_has_items(count) {
            *slots = slots.map(|slot| slot + (self.fine.start(slot & 0xffff) << 16));
        }
        is_crowded
    }

    /// Stores the items at their [assigned](Self::assign_positions) positions, up to the bucket of the k-th. One
    /// barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the last use of the list.
    #[inline(always)]
    pub unsafe fn store_items(&self, count: u32, slots: &[u32; ITEMS], item: impl Fn(usize) -> (W, u32)) {
        let kept = self.fine.kept_count();
        if Self::thread_has_items(count) {
            for (nth, &slot) in slots.iter().enumerate() {
                let (at, (ordered, index)) = (slot >> 16, item(nth));
                if at < kept {
                    self.list.set(at, ordered, index);
                    self.item_buckets.store(at, slot as u16);
                }
            }
        }
        if thread::index() < InterpolationSortLayout::ITEMS_PER_COMPARE_STEP {
            self.list.set(kept + thread::index(), W::WORST, u32::MAX);
        }
        block::sync();
    }

    /// The extent of the bucket of a position in the list. Any thread.
    #[inline(always)]
    fn extent_at(&self, at: u32) -> BucketExtent {
        self.fine.extent(self.item_buckets.load(at).into())
    }
}
