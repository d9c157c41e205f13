//! The interpolation sort, with which a block selects and sorts items by key and index. It handles as many
//! items as fit in the block's registers and shared memory.
//!
//! 1. *Estimate.* A coarse histogram over the range of the items shows how they are distributed. Linear
//!    interpolation within a coarse bucket then gives each item an estimated rank. The buckets after the one
//!    with the k-th item are discarded.
//! 2. *Distribute.* Items with neighbouring estimated ranks share a bucket of a fine histogram. The items are
//!    stored in a *list* in shared memory, grouped by fine bucket.
//! 3. *Refine.* If a fine bucket is overfull, for example because of ties, its items get new estimates, which
//!    are interpolated between the bucket's own minimum and maximum. Step 2 is then repeated.
//! 4. *Rank.* Each item gets its exact rank by counting the items in its bucket that precede it.
//!
//! The estimates never contradict the order of the items, so a poor estimate costs only time.
//!
//! A *scale* maps the items between a smallest and a largest one linearly to *fractions* from 0 to 1. An item
//! has a *position* in the input, and later another one in the list. An item's *placement* is a word in a
//! register that says where the item goes. Its contents change from step to step, and at the end it has the
//! item's position in the list in its high half, and the item's fine bucket in its low half.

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

/// A fine bucket is *overfull* if it has more than this many items.
const OVERFULL_THRESHOLD: u32 = WARP_SIZE;

/// The shared memory of a block's [interpolation sort](self), in which each thread holds `ITEMS` items.
#[derive(Clone, Copy, Debug)]
pub struct InterpolationSorter<W, const ITEMS: usize> {
    threads: u32,
    extremes_scratch: Shared<W>,
    /// The histogram from which the ranks of the items are estimated.
    coarse: SortHistogram,
    /// The histogram by whose buckets the items in [`list`](Self::list) are grouped.
    pub fine: SortHistogram,
    /// The items, grouped by fine bucket. They are not sorted within a bucket.
    pub list: SharedItems<W, u32>,
    /// The fine bucket of each item in [`list`](Self::list).
    pub item_buckets: Shared<u16>,
}

impl<W: OrderedKey, const ITEMS: usize> InterpolationSorter<W, ITEMS> {
    /// Returns the sorter for a block of `threads` threads, at the shared memory offsets in `layout`.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory that `layout` describes. The block must consist of whole
    /// warps, and `threads * ITEMS` must be at least the layout's capacity.
    #[inline(always)]
    pub unsafe fn carve(layout: InterpolationSortLayout, threads: u32) -> Self {
        const { assert!(ITEMS as u32 <= InterpolationSortLayout::items_per_thread(W::BYTES)) };
        // The histograms are sized for the minimum number of threads that can hold the items, so their layout
        // does not change if more threads share the items.
        let max_items_per_thread = const { InterpolationSortLayout::items_per_thread(W::BYTES) };
        let (capacity, min_threads) = (layout.capacity, layout.capacity / max_items_per_thread);
        let fine_buckets_per_thread = max_items_per_thread / InterpolationSortLayout::ITEMS_PER_BUCKET;
        // The last argument of `SortHistogram::carve` is the number of spare words after the histogram. The
        // fine histogram has one for each lane's `discard_bucket`.
        Self {
            threads,
            extremes_scratch: Shared::carve(
                layout.warp_min_max,
                const { extremes_scratch_len(InterpolationSortLayout::MAX_THREADS) },
            ),
            coarse: SortHistogram::carve(
                &layout,
                layout.coarse_histogram,
                min_threads,
                InterpolationSortLayout::COARSE_BUCKETS_PER_THREAD,
                0,
            ),
            fine: SortHistogram::carve(
                &layout,
                layout.fine_histogram,
                min_threads,
                fine_buckets_per_thread,
                WARP_SIZE,
            ),
            list: SharedItems::carve(
                layout.list,
                layout.indices,
                capacity + InterpolationSortLayout::ITEMS_PER_COMPARE_STEP,
            ),
            item_buckets: Shared::carve(layout.item_buckets, capacity),
        }
    }

    /// Returns the maximum number of items that can be sorted.
    #[inline(always)]
    pub fn capacity(&self) -> u32 {
        self.item_buckets.len()
    }

    /// Returns the position of this thread's item `i` in the input. Each warp holds a contiguous range of the
    /// input.
    #[inline(always)]
    pub fn position(i: usize) -> u32 {
        // Without `opaque`, the compiler would keep the positions of all items in registers.
        opaque(thread::warp_index() * const { WARP_SIZE * ITEMS as u32 } + thread::index() % WARP_SIZE)
            + i as u32 * WARP_SIZE
    }

    /// Returns whether this thread holds any item of an input with `count` items.
    #[inline(always)]
    pub fn thread_has_items(count: u32) -> bool {
        Self::position(0) < count
    }

    /// Calls `visit(i)` for each item `i` of this thread whose [position](Self::position) is past the end of
    /// an input with `count` items.
    #[inline(always)]
    pub fn for_each_unused_item(count: u32, visit: impl FnMut(usize)) {
        if Self::position(ITEMS - 1) >= count {
            (0..ITEMS).filter(|&i| Self::position(i) >= count).for_each(visit);
        }
    }

    /// Calls `visit(i)` for each item `i` of this thread whose [position](Self::position) is below `count`.
    #[inline(always)]
    fn for_each_thread_item(count: u32, visit: impl FnMut(usize)) {
        // Most threads have either all of their items or none, and so need no test per item.
        if Self::position(ITEMS - 1) < count {
            (0..ITEMS).for_each(visit);
        } else if Self::thread_has_items(count) {
            (0..ITEMS).filter(|&i| Self::position(i) < count).for_each(visit);
        }
    }

    /// Loads this thread's part of the `count` items that start at position `first`. `load` receives the
    /// positions and returns the items.
    ///
    /// Positions past the end are replaced with the last valid position. The loads then need no branches, so
    /// they are all in flight at the same time.
    #[inline(always)]
    pub fn load_thread_items(
        first: u32,
        count: u32,
        load: impl FnOnce([u32; ITEMS]) -> [(W, u32); ITEMS],
    ) -> [(W, u32); ITEMS] {
        if !Self::thread_has_items(count) {
            return [(W::WORST, 0); ITEMS];
        }
        load(core::array::from_fn(|i| first + Self::position(i).min(count - 1)))
    }

    /// Stores the `k` best of `count` items in the list, along with some worse items, so that
    /// [`for_each_best`](Self::for_each_best) can rank them.
    ///
    /// `item(i)` must return the ordered key and the index of this thread's item `i`. If the
    /// [position](Self::position) of that item is past the end, `item(i)` must repeat the key of some valid
    /// item.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `count`, `k` and
    /// `last_index`. They must satisfy 0 < `k` ≤ `count` ≤ [`capacity`](Self::capacity), and no index may
    /// exceed `last_index`. A barrier must have followed the last use of the sorter's shared memory.
    #[inline(always)]
    pub unsafe fn sort(&self, count: u32, k: u32, last_index: u32, item: impl Fn(usize) -> (W, u32)) {
        begin_stage!("order");
        self.clear_fine_histogram();
        let mut placements = self.estimate_fine_buckets(count, k, last_index, &item);
        let has_overfull_bucket = self.assign_positions(count, k, OVERFULL_THRESHOLD, &mut placements);
        self.store_items(count, &placements, item);
        if has_overfull_bucket {
            self.refine(k);
        }
    }

    /// Estimates the rank of each of this thread's items, and returns the fine buckets of these ranks. Items
    /// in the coarse buckets after the one with the `k`-th item get the
    /// [discard bucket](Self::discard_bucket).
    ///
    /// # Safety
    ///
    /// The conditions of [`sort`](Self::sort) apply.
    #[inline(always)]
    unsafe fn estimate_fine_buckets(
        &self,
        count: u32,
        k: u32,
        last_index: u32,
        item: impl Fn(usize) -> (W, u32),
    ) -> [u32; ITEMS] {
        self.coarse.clear();
        let scale = self.compute_scale(count, last_index, |i| Some(item(i).0));
        // At first, an item's placement is its fraction (how far along the scale it is) times the number of
        // coarse buckets, in fixed point. The high 16 bits are therefore its coarse bucket, and the low 16
        // bits say how far along that bucket it is. On return, the placement is just the item's fine bucket.
        // `opaque` makes the compiler extract the bucket again at each use, instead of keeping it in another
        // register.
        let mut placements = [0; ITEMS];
        if Self::thread_has_items(count) {
            placements =
                core::array::from_fn(|i| multiply_high(scale.fraction(item(i)), self.coarse.len << 16));
            Self::for_each_thread_item(count, |i| self.coarse.words.add(opaque(placements[i]) >> 16, 1));
        }
        // The scan returns whether a bucket that is kept has more than half of the items. Such a bucket
        // usually holds many equal keys, such as the zeros after a ReLU. Give it its own scale right away,
        // because refining it later would move all of its items twice, even if only a few of them are
        // selected.
        if self.coarse.scan(self.threads, k, count / 2) {
            let is_in_majority = |placement: u32| self.coarse.extent(opaque(placement) >> 16).len > count / 2;
            let majority_scale =
                self.compute_scale(count, last_index, |i| is_in_majority(placements[i]).then(|| item(i).0));
            for (i, placement) in placements.iter_mut().enumerate() {
                if is_in_majority(*placement) {
                    // Keep the coarse bucket, and replace the low 16 bits with the fraction on the new scale.
                    *placement = *placement & !0xffff | majority_scale.fraction(item(i)) >> 16;
                }
            }
        }
        if Self::thread_has_items(count) {
            for placement in &mut placements {
                let extent = self.coarse.extent(*placement >> 16);
                // The shift leaves how far along its coarse bucket the item is, as a 32-bit fraction.
                let bucket = extent.fine_bucket(*placement << 16);
                *placement = if extent.start < k { bucket } else { self.discard_bucket() };
            }
        }
        placements
    }

    /// Returns a scale, which maps items linearly to fractions. It spans the block's keys and the indices up
    /// to `last_index`. The input has `count` items. `ordered(i)` returns the ordered key of this thread's
    /// item `i`, or `None` to leave that item out. Takes one block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. A block barrier must separate this call
    /// from the previous one.
    #[inline(always)]
    unsafe fn compute_scale(
        &self,
        count: u32,
        last_index: u32,
        ordered: impl Fn(usize) -> Option<W>,
    ) -> InterpolationScale<W> {
        let (mut min_key, mut max_key) = (W::WORST, W::BEST);
        if Self::thread_has_items(count) {
            for i in 0..ITEMS {
                if let Some(ordered) = ordered(i) {
                    (min_key, max_key) = (min_key.min(ordered), max_key.max(ordered));
                }
            }
        }
        InterpolationScale::new(
            block_extremes_dynamic(self.extremes_scratch, warps_per_block(self.threads), min_key, max_key),
            (0, last_index),
        )
    }

    /// Returns this lane's spare bucket past the end of the fine histogram. Discarded items are counted
    /// there, which saves a branch per item.
    #[inline(always)]
    fn discard_bucket(&self) -> u32 {
        self.fine.len + thread::index() % WARP_SIZE
    }

    /// Clears the fine histogram. All threads of the block must call this function, and a block barrier must
    /// follow before they call [`assign_positions`](Self::assign_positions).
    #[inline(always)]
    pub fn clear_fine_histogram(&self) {
        self.fine.clear();
        if thread::index() < WARP_SIZE {
            // The count of a discard bucket starts at the capacity, so its items get positions past the end
            // of the list.
            self.fine.words.store(self.discard_bucket(), self.capacity());
        }
    }

    /// Assigns a position in the list to each of this thread's items, in an input with `count` items.
    ///
    /// On entry, `placements` holds the fine bucket of each item. This function adds the item's position in
    /// the high 16 bits. It returns whether any bucket, up to the one with the `k`-th item, has more than
    /// `max_bucket_len` items.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `count` and `k`. They must
    /// first call [`clear_fine_histogram`](Self::clear_fine_histogram) and then pass a barrier. `k` must be
    /// at least 1, and at least `k` items must be in buckets of the fine histogram, rather than discarded.
    /// `count` must not exceed the [`capacity`](Self::capacity).
    #[inline(always)]
    pub unsafe fn assign_positions(
        &self,
        count: u32,
        k: u32,
        max_bucket_len: u32,
        placements: &mut [u32; ITEMS],
    ) -> bool {
        if Self::thread_has_items(count) {
            Self::for_each_unused_item(count, |i| placements[i] = self.discard_bucket());
            // Count the items. The previous count is an item's offset within its bucket, to which the start
            // of the bucket is added after the scan. `opaque` makes the compiler extract the bucket from the
            // placement again.
            *placements =
                placements.map(|bucket| opaque(bucket + (self.fine.words.fetch_add(bucket, 1) << 16)));
        }
        let has_overfull_bucket = self.fine.scan(self.threads, k, max_bucket_len);
        if Self::thread_has_items(count) {
            *placements = placements.map(|placement| placement + (self.fine.start(placement & 0xffff) << 16));
        }
        has_overfull_bucket
    }

    /// Stores this thread's items in the list, at the positions that
    /// [`assign_positions`](Self::assign_positions) has put in `placements`. Items in buckets after the one
    /// with the k-th item are dropped. Ends with a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, after
    /// [`assign_positions`](Self::assign_positions) and with the same `count`. A barrier must have followed
    /// the last use of the list.
    #[inline(always)]
    pub unsafe fn store_items(
        &self,
        count: u32,
        placements: &[u32; ITEMS],
        item: impl Fn(usize) -> (W, u32),
    ) {
        let kept_count = self.fine.kept_count();
        if Self::thread_has_items(count) {
            for (i, &placement) in placements.iter().enumerate() {
                let (position, (ordered, index)) = (placement >> 16, item(i));
                if position < kept_count {
                    self.list.set(position, ordered, index);
                    self.item_buckets.store(position, placement as u16);
                }
            }
        }
        // Pad the list with worst items, because the ranking may read past its end.
        if thread::index() < InterpolationSortLayout::ITEMS_PER_COMPARE_STEP {
            self.list.set(kept_count + thread::index(), W::WORST, u32::MAX);
        }
        block::sync();
    }

    /// Returns the extent of the fine bucket that contains the given position of the list.
    #[inline(always)]
    fn extent_at(&self, position: u32) -> BucketExtent {
        self.fine.extent(self.item_buckets.load(position).into())
    }
}
