//! Uses a whole block to select the k best of up to 512 [candidates](crate::stages::candidates) and to write
//! them to the output row. The block kernel uses this file when k is so large that a single warp would be
//! slower.
//!
//! For unsorted output, radix passes over the candidates find the *boundary bucket* (called the splitter
//! elsewhere), which holds the k-th item. The candidates in better buckets are written immediately. One warp
//! then ranks the few candidates in the boundary bucket, and writes the best of them.
//!
//! Sorted output goes through the [select stage](crate::stages::select), a bucket sort, instead. Unsorted
//! output avoids the select stage for two reasons. First, the stage executes more instructions than the steps
//! above. Second, the stage gives up if a bucket is too full, so the segment's keys would have to stay in
//! registers for a fallback.

use super::pass::BlockRadixPass;
use super::write_sorted::{BlockItemList, write_candidates_sorted};
use crate::arch::block;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::interval::KeyInterval;
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::primitives::ties::TiePreference;
use crate::stages::candidates::CandidateBuffer;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::policy::{BlockMemory, SelectMemory};

/// Shared memory that collects the candidates of the bucket that holds the k-th item, so that one warp can
/// rank them. It has space for 32 candidates.
#[derive(Clone, Copy)]
pub(super) struct BoundaryBucket<W> {
    items: SharedItems<W>,
    /// Word 0 counts the items that have been written directly to the output row. Word 1 counts the entries
    /// of `items`.
    counters: Shared<u32>,
}

impl<W: OrderedKey> BoundaryBucket<W> {
    /// The size in bytes of the shared memory that [`carve`](Self::carve) uses; a multiple of 16. The
    /// counters take 16 bytes, and each item takes up to 8 bytes for its key and 2 for its index.
    pub(super) const BYTES: u32 = 16 + WARP_SIZE * 10;

    /// Returns a `BoundaryBucket` at byte offset `start` of shared memory.
    ///
    /// # Safety
    ///
    /// `start` must be a multiple of 16. The launch must provide [`BYTES`](Self::BYTES) bytes there, and
    /// nothing else may use them.
    #[inline(always)]
    pub(super) unsafe fn carve(start: u32) -> Self {
        let counters = Shared::carve(start, 2);
        let items = SharedItems::carve(start + 16, start + 16 + WARP_SIZE * 8, WARP_SIZE);
        Self { items, counters }
    }
}

impl<W: OrderedKey> CandidateBuffer<W> {
    /// Writes the `interval.k` best of the buffer's `count` candidates to the output row. All candidates must
    /// be within `interval`. If the output is sorted, the call must not prefer larger indices.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block must call this function together, with the same `count` and
    /// `interval`, after a barrier that follows the last [`add`](Self::add). `count` must be in
    /// `interval.k..=capacity`. `memory` must be laid out for `interval.k` items, its histogram must be the
    /// one that `pass` uses, and nothing else may use it.
    #[inline(always)]
    pub(super) unsafe fn write_best_by_block<K: Key<Ordered = W>, const THREADS: u32>(
        self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        interval: KeyInterval<W>,
        pass: BlockRadixPass<THREADS>,
        memory: SelectMemory,
    ) {
        if segment.flags().contains(Flags::SORTED) {
            let candidates = BlockItemList::<_, THREADS> { items: self.items, count };
            // SAFETY: the branch is uniform across the block.
            unsafe {
                write_candidates_sorted(segment, key_order, candidates, interval.min, interval.max, memory)
            };
        } else {
            // Only sorted output needs the select stage's list, so its memory holds the boundary bucket.
            self.write_unsorted_by_block(segment, key_order, count, interval, pass, memory.list);
        }
    }

    /// Implements [`write_best_by_block`](Self::write_best_by_block) for unsorted output.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best_by_block`](Self::write_best_by_block) apply, and
    /// `boundary_memory_offset` must be valid for [`BoundaryBucket::carve`].
    #[inline(always)]
    unsafe fn write_unsorted_by_block<K: Key<Ordered = W>, const THREADS: u32>(
        self,
        segment: &Segment<'_, K>,
        key_order: KeyOrder<K>,
        count: u32,
        interval: KeyInterval<W>,
        pass: BlockRadixPass<THREADS>,
        boundary_memory_offset: u32,
    ) {
        let boundary = BoundaryBucket::carve(boundary_memory_offset);
        let flags = segment.flags();
        let preference = TiePreference::from_flags(flags, segment.len());
        // `row` is a faster writer, which is `None` unless the call writes keys and 32-bit indices and has no
        // options.
        let row = segment.key_index_row();
        let thread_index = thread::index();
        if thread_index < 2 {
            boundary.counters.store(thread_index, 0);
        }
        // SAFETY: all threads of the block are here, and at least `interval.k` candidates are in `interval`.
        let (kth_interval, mut boundary_count) = unsafe {
            self.narrow_by_radix_passes(count, interval, &pass, |slot| Some(self.items.ordered(slot)))
        };
        // The boundary bucket holds `boundary_count` candidates, of which `boundary_k` are selected.
        // `tie_interval` is set if the bucket has also been narrowed to a range of tie-break preferences.
        let mut tie_interval = None;
        let mut boundary_k = kth_interval.k;
        if boundary_count > WARP_SIZE && boundary_count != kth_interval.k {
            // More than 32 candidates tie with the k-th key, so continue with passes over their tie-break
            // preferences, which are derived from their indices.
            let preference_if_tied = |slot| {
                let is_tie = self.items.ordered(slot) == kth_interval.max;
                is_tie.then(|| preference.for_index(self.items.index(slot)))
            };
            let all_preferences = KeyInterval { min: 0, max: preference.max_value(), k: kth_interval.k };
            let (narrowed, tie_count) =
                self.narrow_by_radix_passes(count, all_preferences, &pass, preference_if_tied);
            (tie_interval, boundary_k, boundary_count) = (Some(narrowed), narrowed.k, tie_count);
        }
        let selects_whole_boundary = boundary_count == boundary_k;
        for slot in strided(thread_index, count, THREADS) {
            let (ordered, index) = (self.items.ordered(slot), self.items.index(slot));
            if ordered > kth_interval.max {
                continue;
            }
            let mut is_in_boundary = ordered >= kth_interval.min;
            if is_in_boundary && let Some(tie_interval) = tie_interval {
                let item_preference = preference.for_index(index);
                if item_preference > tie_interval.max {
                    continue;
                }
                is_in_boundary = item_preference >= tie_interval.min;
            }
            let needs_ranking = is_in_boundary && !selects_whole_boundary;
            // Counter 0 yields an output offset, and counter 1 a slot of the boundary bucket.
            let position = boundary.counters.fetch_add(needs_ranking.into(), 1);
            if !needs_ranking {
                if position < interval.k {
                    segment.write_item(row, (position, index, ordered), key_order);
                }
            } else if position < WARP_SIZE {
                boundary.items.set(position, ordered, index);
            }
        }
        if selects_whole_boundary {
            return;
        }
        block::sync();
        let boundary_count = boundary_count.min(WARP_SIZE);
        if thread_index < boundary_count {
            let rank = boundary.items.rank_among_best(thread_index, boundary_count, boundary_k, preference);
            if rank < boundary_k {
                // The `boundary_k` selected items of the boundary bucket come last in the row.
                let offset = interval.k.wrapping_sub(boundary_k).wrapping_add(rank);
                let item = (offset, boundary.items.index(thread_index), boundary.items.ordered(thread_index));
                segment.write_item(row, item, key_order);
            }
        }
    }

    /// Runs radix passes over `value(slot)` for the first `count` candidates, skipping those for which
    /// `value` returns `None`. Each pass narrows `interval` to the bucket of the k-th value. The passes stop
    /// when the interval holds at most 32 values, or when its values are all selected or all equal. Returns
    /// the final interval and the number of values in it.
    ///
    /// # Safety
    ///
    /// The conditions of [`write_best_by_block`](Self::write_best_by_block) apply, and at least `interval.k`
    /// values must be within `interval`.
    #[inline(always)]
    unsafe fn narrow_by_radix_passes<V: OrderedKey, const THREADS: u32>(
        self,
        count: u32,
        mut interval: KeyInterval<V>,
        pass: &BlockRadixPass<THREADS>,
        value: impl Fn(u32) -> Option<V>,
    ) -> (KeyInterval<V>, u32) {
        loop {
            let shift = interval.bucket_shift(BlockMemory::BUCKETS);
            pass.clear();
            block::sync();
            for slot in strided(thread::index(), count, THREADS) {
                if let Some(value) = value(slot) {
                    pass.count_key(value, interval, shift);
                }
            }
            let bucket = pass.find_kth_bucket(interval.k);
            interval =
                interval.narrow_to_bucket(bucket.index, shift, interval.k.wrapping_sub(bucket.count_before));
            if bucket.count <= WARP_SIZE || bucket.count == interval.k || interval.min >= interval.max {
                return (interval, bucket.count);
            }
        }
    }
}
