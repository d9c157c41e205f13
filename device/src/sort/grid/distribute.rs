//! The distribution step of the [grid sort](super), which moves the items of a [`GridSortPart`] into buckets
//! in the other half of the workspace row. A *run* is a set of items that one block sorts at once, so the
//! sorter's capacity limits its length. A *record* is an item's ordered key and index, stored in the
//! workspace.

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

/// The target number of buckets per run, as far as the histogram's size allows. A run consists of whole
/// buckets, so smaller buckets fill it better.
const BUCKETS_PER_RUN: u32 = 6;

/// The target number of sampled items per run. Every block loads and sorts the whole sample, so a larger
/// sample would dominate the time for a short row.
const SAMPLES_PER_RUN: u32 = 48;

/// The minimum and maximum number of sampled items per bucket. Fewer are sampled if there are too few items
/// to distribute, or if the sample would not fit in the block.
const OVERSAMPLING_RANGE: [u32; 2] = [4, 12];

/// The number of items that a thread loads before it counts any of them.
const ITEMS_PER_BATCH: usize = 4;

/// The shared memory that a block uses to distribute items into buckets.
#[derive(Clone, Copy)]
pub(super) struct Distributor<W, const ITEMS: usize> {
    /// Sorts the sample. [`move_tile`](Self::move_tile) also borrows the sorter's list of items and its
    /// histogram `fine`, to group items by bucket.
    sorter: InterpolationSorter<W, ITEMS>,
    /// The lower boundary of every bucket except the first, stored as a binary search tree in which node `n`
    /// has the children `2n` and `2n + 1`. If they were stored in sorted order instead, the splitters that
    /// one step of the search reads would all be in the same bank of shared memory.
    splitters: SharedItems<W, u32>,
    /// For each bucket, the slot in the workspace row that receives this block's next item.
    next_slots: Shared<u32>,
}

impl<W: OrderedKey, const ITEMS: usize> Distributor<W, ITEMS> {
    /// Creates the distributor from its regions of shared memory.
    ///
    /// # Safety
    ///
    /// The launch must provide the shared memory that `layout` describes, and `layout` must have been laid
    /// out for `buckets` buckets.
    #[inline(always)]
    pub(super) unsafe fn carve(
        layout: &GridSortLayout,
        sorter: InterpolationSorter<W, ITEMS>,
        buckets: u32,
    ) -> Self {
        let splitters = SharedItems::carve(layout.splitters, layout.splitter_indices, buckets);
        Self { sorter, splitters, next_slots: Shared::carve(layout.bucket_cursors, buckets) }
    }

    /// Distributes the items of `part`, which must not be empty, into buckets. Returns the end of each
    /// bucket, relative to the start of the part. If the group has several blocks, it executes two barriers
    /// of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together. A block barrier must separate it from the
    /// previous use of the distributor's shared memory.
    #[inline(always)]
    pub(super) unsafe fn distribute<K: Key<Ordered = W>, const THREADS: u32, const BUCKETS: u32>(
        &self,
        group: &mut GridGroup<THREADS, BUCKETS>,
        row: &GridSortRow<'_, K>,
        part: GridSortPart,
    ) -> Shared<u32> {
        let capacity = self.sorter.capacity();
        let target_buckets = (part.count.div_ceil(capacity.max(1)) * BUCKETS_PER_RUN).max(group.size());
        // `move_tile` needs an entry of the sorter's fine histogram for each bucket.
        let max_buckets = part.count.min(BUCKETS).min(self.sorter.fine.len);
        // The tree of splitters has `levels` levels, so there are 2^`levels` buckets: the first power of two
        // above the target, or the largest one that does not exceed `max_buckets` if that is less.
        let levels = target_buckets.bit_length().min((max_buckets / 2).bit_length());
        group.clear_histogram();
        self.choose_splitters(row, part, levels);

        begin_stage!("count");
        let items_per_block = part.count.div_ceil(group.size().max(1));
        let [portion_start, portion_end] =
            [group.rank(), group.rank() + 1].map(|rank| part.count.min(rank * items_per_block));
        self.count_items(group, row, part.slice(portion_start, portion_end), levels);
        let bucket_ends = self.reserve_slots(group, part.start).slice(0, 1 << levels);

        begin_stage!("scatter");
        for first in strided(portion_start, portion_end, capacity) {
            let tile = part.as_records().slice(first, portion_end.min(first + capacity));
            self.move_tile::<K, THREADS>(row, tile, levels);
        }
        if group.size() > 1 {
            group.sync();
        }
        bucket_ends
    }

    /// Sorts a sample of `part`, and builds a tree of splitters with `levels` levels from it. Every block of
    /// the group gets the same splitters. It ends with a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together. `part` must have at least 2^`levels` items.
    #[inline(always)]
    unsafe fn choose_splitters<K: Key<Ordered = W>>(
        &self,
        row: &GridSortRow<'_, K>,
        part: GridSortPart,
        levels: u32,
    ) {
        let capacity = self.sorter.capacity();
        let target_per_bucket =
            (part.count.div_ceil(capacity.max(1)) * SAMPLES_PER_RUN).div_ceil(1 << levels);
        let samples_per_bucket = target_per_bucket
            .clamp(OVERSAMPLING_RANGE[0], OVERSAMPLING_RANGE[1])
            .min(part.count.min(capacity) >> levels);
        // `NonZero`, like each `max(1)` in this file, spares the compiler a check for division by zero.
        let samples_per_bucket = NonZero::new(samples_per_bucket).unwrap_or(NonZero::<u32>::MIN);
        let sample_count = samples_per_bucket.get() << levels;
        let stride = part.count / sample_count.max(1);
        // One item is sampled from each stride. Fibonacci hashing varies its position within the stride, so
        // that periodic keys do not bias the sample.
        let sample_position = |i: u32| {
            let jitter = (u64::from(i.wrapping_mul(0x9e37_79b9)) * u64::from(stride)) >> 32;
            part.start + i * stride + jitter as u32
        };
        let thread_items =
            InterpolationSorter::<W, ITEMS>::load_thread_items(0, sample_count, |sample_indices| {
                row.load(part, sample_indices.map(sample_position))
            });
        let store_splitter = |rank: u32, ordered, index| {
            let bucket = rank / samples_per_bucket;
            if bucket > 0 && bucket * samples_per_bucket.get() == rank {
                // The shifts convert the splitter's position in sorted order to its node in the tree. With
                // two levels, for example, the splitters of buckets 1, 2 and 3 go to the nodes 2, 1 and 3.
                self.splitters.set((1 << levels | bucket) >> bucket.trailing_zeros() >> 1, ordered, index);
            }
        };
        // Sort the whole sample: the sorter's `k` is the sample's size.
        self.sorter.sort(sample_count, sample_count, row.selected.last_index(), |i| thread_items[i]);
        self.sorter.for_each_best(sample_count, store_splitter);
        block::sync();
    }

    /// Returns the bucket of each of `items`, by descending `levels` levels of the tree of splitters.
    #[inline(always)]
    fn find_buckets<const N: usize>(&self, items: &[(W, u32); N], levels: u32) -> [u32; N] {
        let mut nodes = [1u32; N];
        for _ in strided(0, levels, 1) {
            for (node, &(ordered, index)) in nodes.iter_mut().zip(items) {
                *node = 2 * *node + u32::from(self.splitters.item(*node) <= ordered.with_index(index));
            }
        }
        // The leaves below the last level are numbered from 2^`levels`, in the order of the buckets.
        nodes.map(|node| node.wrapping_sub(1 << levels))
    }

    /// Counts the items of `portion` in this block's histogram, and writes their records if they do not exist
    /// yet. Every thread of the block must call this, but it has no barrier.
    #[inline(always)]
    fn count_items<K: Key<Ordered = W>, const THREADS: u32, const BUCKETS: u32>(
        &self,
        group: &GridGroup<THREADS, BUCKETS>,
        row: &GridSortRow<'_, K>,
        portion: GridSortPart,
        levels: u32,
    ) {
        let end = portion.start + portion.count;
        for first in strided(portion.start + thread::index(), end, ITEMS_PER_BATCH as u32 * THREADS) {
            let positions: [u32; ITEMS_PER_BATCH] = core::array::from_fn(|i| first + i as u32 * THREADS);
            // Positions past the end load the last item again, so that the loads need no branches.
            let items = row.load(portion, positions.map(|position| position.min(end - 1)));
            let buckets = self.find_buckets(&items, levels);
            for i in 0..ITEMS_PER_BATCH {
                if positions[i] < end {
                    group.count_in_bucket(buckets[i]);
                    if portion.has_only_indices {
                        row.records_of(portion).set(positions[i], items[i].0, items[i].1);
                    }
                }
            }
        }
    }

    /// Sums the histograms of all blocks, and reserves slots in each bucket for this block's items.
    /// `next_slots` receives the first reserved slot of each bucket. The first bucket begins at slot `start`
    /// of the row.
    ///
    /// Returns the histogram, which then holds the end of each bucket, relative to `start`. It executes one
    /// barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together, after they have counted their items.
    #[inline(always)]
    unsafe fn reserve_slots<const THREADS: u32, const BUCKETS: u32>(
        &self,
        group: &mut GridGroup<THREADS, BUCKETS>,
        start: u32,
    ) -> Shared<u32> {
        let (histogram, buckets_per_thread) = (group.block.histogram, const { BUCKETS / THREADS });
        let thread_buckets = || (0..buckets_per_thread).map(|i| thread::index() * buckets_per_thread + i);
        block::sync();
        // Save this block's own counts in `next_slots`, before the group's sums overwrite them.
        thread_buckets().for_each(|bucket| self.next_slots.store(bucket, histogram.load(bucket)));
        group.sum_histograms();
        let thread_sum = thread_buckets().map(|bucket| histogram.load(bucket)).sum();
        let mut end = block_exclusive_sum_no_total(THREADS, group.block.scratch, thread_sum);
        for bucket in thread_buckets() {
            let items_from_block = self.next_slots.load(bucket);
            let offset_in_bucket = if items_from_block > 0 && group.size() > 1 {
                group.reserve_in_bucket(bucket, items_from_block)
            } else {
                0
            };
            self.next_slots.store(bucket, start + end + offset_in_bucket);
            end += histogram.load(bucket);
            histogram.store(bucket, end);
        }
        histogram
    }

    /// Moves the records of `tile`, which has at most as many items as the sorter can hold, to their buckets
    /// in the other half of the row. The records are first grouped by bucket in the sorter's list in shared
    /// memory, so that the writes to each bucket are coalesced. It ends with a block barrier.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block must call this function together, after
    /// [`reserve_slots`](Self::reserve_slots).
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
        let thread_items =
            InterpolationSorter::<W, ITEMS>::load_thread_items(tile.start, count, |positions| {
                row.load(tile, positions)
            });
        // Each element starts as the bucket of one of this thread's items.
        let mut placements = [0; ITEMS];
        if InterpolationSorter::<W, ITEMS>::thread_has_items(count) {
            placements = self.find_buckets(&thread_items, levels);
        }
        // Turn each item's bucket into its position in the list. `count` also serves as `k` and as the size
        // limit of a bucket, so that all items are kept.
        sorter.assign_positions(count, count, count, &mut placements);
        sorter.store_items(count, &placements, |i| thread_items[i]);
        for position in strided(thread::index(), count, THREADS) {
            let bucket = sorter.item_buckets.load(position).into();
            let row_slot =
                self.next_slots.load(bucket).wrapping_add(position - sorter.fine.extent(bucket).start);
            let (ordered, index) = W::split_item(sorter.list.item(position));
            // The slot is always in range, unless something else has written to the workspace.
            if row_slot < row.selected.count {
                row.records_of(tile.in_other_half()).set(row_slot, ordered, index);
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
