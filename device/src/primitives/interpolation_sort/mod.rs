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

pub use histogram::{Extent, Histogram};

use super::extremes::{extremes_of_warps, extremes_words};
use super::items::Items;
use super::ordered_key::OrderedKey;
use super::warps;
use crate::arch::integer::multiply_high;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, opaque};
use cluster_topk_abi::policy::SortMemory;
use scale::Scale;

/// A fine bucket with more items is crowded.
const CROWDED: u32 = WARP;

/// The sort of a block whose threads hold `ITEMS` items each.
#[derive(Clone, Copy, Debug)]
pub struct Sorter<W, const ITEMS: usize> {
    threads: u32,
    extremes: Shared<W>,
    coarse: Histogram,
    /// The fine histogram.
    pub fine: Histogram,
    /// The items in the order of their fine buckets.
    pub list: Items<W, u32>,
    /// The fine bucket of each of them.
    pub buckets: Shared<u16>,
}

impl<W: OrderedKey, const ITEMS: usize> Sorter<W, ITEMS> {
    /// The sort of a block of `threads` threads.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`, and has whole warps that hold at least its capacity.
    #[inline(always)]
    pub unsafe fn carve(memory: SortMemory, threads: u32) -> Self {
        const { assert!(ITEMS as u32 <= SortMemory::items_per_thread(W::BYTES)) };
        // The histograms have the same layout even if more threads share the items.
        let most_items = const { SortMemory::items_per_thread(W::BYTES) };
        let (capacity, holders) = (memory.capacity, memory.capacity / most_items);
        let fine_per_thread = most_items / SortMemory::ITEMS_PER_BUCKET;
        Self {
            threads,
            extremes: Shared::carve(memory.extremes, const { extremes_words(SortMemory::MAX_THREADS) }),
            coarse: Histogram::carve(&memory, memory.coarse, holders, SortMemory::COARSE_PER_THREAD, 0),
            fine: Histogram::carve(&memory, memory.fine, holders, fine_per_thread, WARP),
            list: Items::carve(memory.list, memory.indices, capacity + SortMemory::COMPARED),
            buckets: Shared::carve(memory.buckets, capacity),
        }
    }

    /// The most items that it sorts.
    #[inline(always)]
    pub fn capacity(&self) -> u32 {
        self.buckets.len()
    }

    /// The position of this thread's item `nth` among all items. A warp holds neighbouring ones.
    #[inline(always)]
    pub fn position(nth: usize) -> u32 {
        // Opaque, or the compiler would keep all positions in registers.
        opaque(thread::warp_index() * const { WARP * ITEMS as u32 } + thread::index() % WARP)
            + nth as u32 * WARP
    }

    /// Whether this thread holds any of `count` items.
    #[inline(always)]
    pub fn holds_any(count: u32) -> bool {
        Self::position(0) < count
    }

    /// Calls `each` with the number of each item that this thread lacks of `count` items.
    #[inline(always)]
    pub fn each_absent(count: u32, each: impl FnMut(usize)) {
        if Self::position(ITEMS - 1) >= count {
            (0..ITEMS).filter(|&nth| Self::position(nth) >= count).for_each(each);
        }
    }

    /// Calls `each` with the number of each item that this thread holds of `count` items.
    #[inline(always)]
    fn each_held(count: u32, each: impl FnMut(usize)) {
        // Most threads have all items or none, and need no test for each.
        if Self::position(ITEMS - 1) < count {
            (0..ITEMS).for_each(each);
        } else if Self::holds_any(count) {
            (0..ITEMS).filter(|&nth| Self::position(nth) < count).for_each(each);
        }
    }

    /// This thread's of the `count` items from position `first` on, which `load` gives for their positions.
    /// Beyond the end the last item is loaded again: without a branch all loads are in flight together.
    #[inline(always)]
    pub fn hold(
        first: u32,
        count: u32,
        load: impl FnOnce([u32; ITEMS]) -> [(W, u32); ITEMS],
    ) -> [(W, u32); ITEMS] {
        if !Self::holds_any(count) {
            return [(W::WORST, 0); ITEMS];
        }
        load(core::array::from_fn(|nth| first + Self::position(nth).min(count - 1)))
    }

    /// Lists the `k` best of `count` items and a few more, so that [`each_best`](Self::each_best) can rank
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
        self.clear();
        let mut slots = self.estimate(count, k, last_index, &item);
        let is_crowded = self.assign(count, k, CROWDED, &mut slots);
        self.store(count, &slots, item);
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
    unsafe fn estimate(
        &self,
        count: u32,
        k: u32,
        last_index: u32,
        item: impl Fn(usize) -> (W, u32),
    ) -> [u32; ITEMS] {
        self.coarse.clear();
        let scale = self.scale_of(count, last_index, |nth| Some(item(nth).0));
        // At first a slot has the coarse bucket in its high half, and a fraction of that in its low half.
        let mut slots = [0; ITEMS];
        if Self::holds_any(count) {
            slots =
                core::array::from_fn(|nth| multiply_high(scale.fraction(item(nth)), self.coarse.len << 16));
            Self::each_held(count, |nth| self.coarse.words.add(opaque(slots[nth]) >> 16, 1));
        }
        // A bucket with most of the items is usually a plateau, such as the zeros behind a ReLU. It gets a
        // scale of its own at once, since refining it would move all its items twice, however few are
        // selected.
        if self.coarse.scan(self.threads, k, count / 2) {
            let is_in_majority = |slot: u32| self.coarse.extent(opaque(slot) >> 16).len > count / 2;
            let own = self.scale_of(count, last_index, |nth| is_in_majority(slots[nth]).then(|| item(nth).0));
            for (nth, slot) in slots.iter_mut().enumerate() {
                if is_in_majority(*slot) {
                    *slot = *slot & !0xffff | own.fraction(item(nth)) >> 16;
                }
            }
        }
        if Self::holds_any(count) {
            for slot in &mut slots {
                let extent = self.coarse.extent(*slot >> 16);
                let bucket = extent.fine_bucket(*slot << 16);
                *slot = if extent.start < k { bucket } else { self.spare_bucket() };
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
    unsafe fn scale_of(&self, count: u32, last_index: u32, ordered: impl Fn(usize) -> Option<W>) -> Scale<W> {
        let (mut least, mut greatest) = (W::WORST, W::BEST);
        if Self::holds_any(count) {
            for nth in 0..ITEMS {
                if let Some(ordered) = ordered(nth) {
                    (least, greatest) = (least.min(ordered), greatest.max(ordered));
                }
            }
        }
        Scale::of(extremes_of_warps(self.extremes, warps(self.threads), least, greatest), (0, last_index))
    }

    /// This lane's bucket behind the fine histogram, for items that are dropped. It spares a branch for each
    /// item.
    #[inline(always)]
    fn spare_bucket(&self) -> u32 {
        self.fine.len + thread::index() % WARP
    }

    /// Clears the fine histogram. All threads of the block; a barrier is to follow.
    #[inline(always)]
    pub fn clear(&self) {
        self.fine.clear();
        if thread::index() < WARP {
            // So its items get positions behind the list.
            self.fine.words.store(self.spare_bucket(), self.capacity());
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
    pub unsafe fn assign(&self, count: u32, k: u32, limit: u32, slots: &mut [u32; ITEMS]) -> bool {
        if Self::holds_any(count) {
            Self::each_absent(count, |nth| slots[nth] = self.spare_bucket());
            *slots = slots.map(|bucket| opaque(bucket + (self.fine.words.fetch_add(bucket, 1) << 16)));
        }
        let is_crowded = self.fine.scan(self.threads, k, limit);
        if Self::holds_any(count) {
            *slots = slots.map(|slot| slot + (self.fine.start(slot & 0xffff) << 16));
        }
        is_crowded
    }

    /// Stores the items at their [assigned](Self::assign) positions, up to the bucket of the k-th. One
    /// barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier has followed the last use of the list.
    #[inline(always)]
    pub unsafe fn store(&self, count: u32, slots: &[u32; ITEMS], item: impl Fn(usize) -> (W, u32)) {
        let kept = self.fine.kept();
        if Self::holds_any(count) {
            for (nth, &slot) in slots.iter().enumerate() {
                let (at, (ordered, index)) = (slot >> 16, item(nth));
                if at < kept {
                    self.list.set(at, ordered, index);
                    self.buckets.store(at, slot as u16);
                }
            }
        }
        if thread::index() < SortMemory::COMPARED {
            self.list.set(kept + thread::index(), W::WORST, u32::MAX);
        }
        block::sync();
    }

    /// The extent of the bucket of a position in the list. Any thread.
    #[inline(always)]
    fn extent_at(&self, at: u32) -> Extent {
        self.fine.extent(self.buckets.load(at).into())
    }
}
