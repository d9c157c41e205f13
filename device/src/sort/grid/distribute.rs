//! Moves the items of a part to their buckets, in the other half of the row.

use super::row::{GridSortPart, GridSortRow};
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, thread};
use crate::group::{GridGroup, Group};
use crate::primitives::interpolation_sort::InterpolationSorter;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::{block_exclusive_sum_no_total, strided};
use cluster_topk_abi::policy::GridSortLayout;
use core::num::NonZero;

/// Buckets for as many items as a block holds, if the histogram has enough. Small buckets make full runs.
const BUCKETS_PER_RUN: u32 = 6;

/// Sampled items for as many items as a block holds. Every block loads and sorts the whole sample, so a larger
/// one would take most of the time of a short row.
const SAMPLES_PER_RUN: u32 = 48;

/// The fewest and the most sampled items for each bucket, if a block holds so many.
const OVERSAMPLING_RANGE: [u32; 2] = [4, 12];

/// Items that a thread loads before it counts them.
const ITEMS_PER_BATCH: usize = 4;

/// The shared memory with which a block distributes items.
#[derive(Clone, Copy)]
pub(super) struct Distributor<W, const ITEMS: usize> {
    sorter: InterpolationSorter<W, ITEMS>,
    /// The first items of all buckets but the first, as a search tree whose node `n` has the children `2n`
    /// and `2n + 1`. In sorted order the splitters of one step of the search would share a bank.
    splitters: SharedItems<W, u32>,
    /// The place of this block's next item in each bucket.
    next_slots: Shared<u32>,
}

impl<W: OrderedKey, const ITEMS: usize> Distributor<W, ITEMS> {
    /// # Safety
    ///
    /// The launch provides `memory`, which is laid out for so many `buckets`.
    #[inline(always)]
    pub(super) unsafe fn carve(
        memory: &GridSortLayout,
        sorter: InterpolationSorter<W, ITEMS>,
        buckets: u32,
    ) -> Self {
        let splitters = SharedItems::carve(memory.splitters, memory.splitter_indices, buckets);
        Self { sorter, splitters, next_slots: Shared::carve(memory.bucket_cursors, buckets) }
    }

    /// Distributes a part that is not empty. Returns the end of each bucket within it. Two barriers of the
    /// group.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together. A barrier has followed the last use of the memory.
    #[inline(always)]
    pub(super) unsafe fn distribute<K: Key<Ordered = W>, const THREADS: u32, const BUCKETS: u32>(
        &self,
        grid: &mut GridGroup<THREADS, BUCKETS>,
        row: &GridSortRow<'_, K>,
        part: GridSortPart,
    ) -> Shared<u32> {
        let capacity = self.sorter.capacity();
        let wanted = (part.count.div_ceil(capacity.max(1)) * BUCKETS_PER_RUN).max(grid.size());
        let most = part.count.min(BUCKETS).min(self.sorter.fine.len);
        let levels = wanted.bit_length().min((most / 2).bit_length());
        grid.clear_histogram();
        self.choose_splitters(row, part, levels);

        begin_stage!("count");
        let share = part.count.div_ceil(grid.size().max(1));
        let [from, to] = [grid.rank(), grid.rank() + 1].map(|rank| part.count.min(rank * share));
        self.count_items(grid, row, part.slice(from, to), levels);
        let ends = self.reserve_slots(grid, part.start).slice(0, 1 << levels);

        begin_stage!("scatter");
        for first in strided(from, to, capacity) {
            let tile = part.as_records().slice(first, to.min(first + capacity));
            self.move_tile::<K, THREADS>(row, tile, levels);
        }
        if grid.size() > 1 {
            grid.sync();
        }
        ends
    }

    /// Sorts a sample of the part, and takes splitters for a tree of so many `levels` from it. Every block of
    /// the group gets the same. It ends with a barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. The part has an item for each bucket.
    #[inline(always)]
    unsafe fn choose_splitters<K: Key<Ordered = W>>(
        &self,
        row: &GridSortRow<'_, K>,
        part: GridSortPart,
        levels: u32,
    ) {
        let capacity = self.sorter.capacity();
        let wanted = (part.count.div_ceil(capacity.max(1)) * SAMPLES_PER_RUN).div_ceil(1 << levels);
        let per_bucket = wanted
            .clamp(OVERSAMPLING_RANGE[0], OVERSAMPLING_RANGE[1])
            .min(part.count.min(capacity) >> levels);
        let per_bucket = NonZero::new(per_bucket).unwrap_or(NonZero::<u32>::MIN);
        let count = per_bucket.get() << levels;
        let stride = part.count / count.max(1);
        // The golden ratio spreads the sampled items within their strides, whatever period the keys have.
        let sampled = |nth: u32| {
            let within = (u64::from(nth.wrapping_mul(0x9e37_79b9)) * u64::from(stride)) >> 32;
            part.start + nth * stride + within as u32
        };
        let held = InterpolationSorter::<W, ITEMS>::load_thread_items(0, count, |numbers| {
            row.load(part, numbers.map(sampled))
        });
        let keep = |place: u32, ordered, index| {
            let bucket = place / per_bucket;
            if bucket > 0 && bucket * per_bucket.get() == place {
                self.splitters.set((1 << levels | bucket) >> bucket.trailing_zeros() >> 1, ordered, index);
            }
        };
        self.sorter.sort(count, count, row.selected.last_index(), |nth| held[nth]);
        self.sorter.for_each_best(count, keep);
        block::sync();
    }

    /// The buckets of some items, by a tree of so many `levels`. Any thread.
    #[inline(always)]
    fn find_buckets<const N: usize>(&self, items: &[(W, u32); N], levels: u32) -> [u32; N] {
        let mut nodes = [1u32; N];
        for _ in strided(0, levels, 1) {
            for (node, &(ordered, index)) in nodes.iter_mut().zip(items) {
                *node = 2 * *node + u32::from(self.splitters.item(*node) <= ordered.with_index(index));
            }
        }
        nodes.map(|node| node.wrapping_sub(1 << levels))
    }

    /// Counts this block's `share` in the group's histogram, and turns indices into records. All threads of
    /// the block, in any order.
    #[inline(always)]
    fn count_items<K: Key<Ordered = W>, const THREADS: u32, const BUCKETS: u32>(
        &self,
        grid: &GridGroup<THREADS, BUCKETS>,
        row: &GridSortRow<'_, K>,
        share: GridSortPart,
        levels: u32,
    ) {
        let end = share.start + share.count;
        for first in strided(share.start + thread::index(), end, ITEMS_PER_BATCH as u32 * THREADS) {
            let positions: [u32; ITEMS_PER_BATCH] = core::array::from_fn(|nth| first + nth as u32 * THREADS);
            let items = row.load(share, positions.map(|at| at.min(end - 1)));
            let buckets = self.find_buckets(&items, levels);
            for nth in 0..ITEMS_PER_BATCH {
                if positions[nth] < end {
                    grid.count_in_bucket(buckets[nth]);
                    if share.has_only_indices {
                        row.records_of(share).set(positions[nth], items[nth].0, items[nth].1);
                    }
                }
            }
        }
    }

    /// Adds up the group's counts, and reserves the places of this block's items, the first bucket at
    /// `start`. Returns the histogram, which then has the end of each bucket. One barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, after they have counted their items.
    #[inline(always)]
    unsafe fn reserve_slots<const THREADS: u32, const BUCKETS: u32>(
        &self,
        grid: &mut GridGroup<THREADS, BUCKETS>,
        start: u32,
    ) -> Shared<u32> {
        let (histogram, per_thread) = (grid.block.histogram, const { BUCKETS / THREADS });
        let own_buckets = || (0..per_thread).map(|nth| thread::index() * per_thread + nth);
        block::sync();
        own_buckets().for_each(|bucket| self.next_slots.store(bucket, histogram.load(bucket)));
        grid.sum_histograms();
        let sum = own_buckets().map(|bucket| histogram.load(bucket)).sum();
        let mut end = block_exclusive_sum_no_total(THREADS, grid.block.scratch, sum);
        for bucket in own_buckets() {
            let own = self.next_slots.load(bucket);
            let of_others = if own > 0 && grid.size() > 1 { grid.reserve_in_bucket(bucket, own) } else { 0 };
            self.next_slots.store(bucket, start + end + of_others);
            end += histogram.load(bucket);
            histogram.store(bucket, end);
        }
        histogram
    }

    /// Moves as many records as the block holds. They pass through the list of the sort, so that those of a
    /// bucket are written together. It ends with a barrier.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block call it together, after they have claimed their places.
    #[inline(always)]
    unsafe fn move_tile<K: Key<Ordered = W>, const THREADS: u32>(
        &self,
        row: &GridSortRow<'_, K>,
        tile: GridSortPart,
        levels: u32,
    ) {
        let (sorter, count) = (&self.sorter, tile.count);
        sorter.clear_fine_histogram();
        block::sync();
        let held = InterpolationSorter::<W, ITEMS>::load_thread_items(tile.start, count, |positions| {
            row.load(tile, positions)
        });
        let mut slots = [0; ITEMS];
        if InterpolationSorter::<W, ITEMS>::thread_has_items(count) {
            slots = self.find_buckets(&held, levels);
        }
        sorter.assign_positions(count, count, count, &mut slots);
        sorter.store_items(count, &slots, |nth| held[nth]);
        for at in strided(thread::index(), count, THREADS) {
            let bucket = sorter.item_buckets.load(at).into();
            let place = self.next_slots.load(bucket).wrapping_add(at - sorter.fine.extent(bucket).start);
            let (ordered, index) = W::split_item(sorter.list.item(at));
            // There are as many places as items, unless somebody else writes to the workspace.
            if place < row.selected.count {
                row.records_of(tile.in_other_half()).set(place, ordered, index);
            }
        }
        block::sync();
        for bucket in strided(thread::index(), 1 << levels, THREADS) {
            self.next_slots
                .store(bucket, self.next_slots.load(bucket).wrapping_add(sorter.fine.extent(bucket).len));
        }
        block::sync();
    }
}
