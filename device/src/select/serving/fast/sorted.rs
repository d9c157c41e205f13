//! The last step of the fast path for sorted output, for both short and long rows.
//!
//! The blocks *gather* their items in a list in the leader's shared memory: first all items in the splitter,
//! and then the items that are better than the splitter. The leader sorts the list and writes the best `k`.
//!
//! An item is a 64-bit word with the item value in its upper half, as for [ranking](super::super::rank).
//! Among equal keys, the [tie-break preference](crate::primitives::ties) decides which are selected, but the
//! index decides their order in the output. The lower half therefore holds the preference for an item in the
//! splitter, and the index for any other item.

use super::super::group::ServingGroup;
use super::super::memory::{FastRowHeader, FastSortArguments, GatheredCounts, GroupExchange, SharedCell};
use super::super::rank::{for_each_winner, pack_item};
use super::super::thread_index;
use super::JobOutcome;
use super::memory::FastSortMemory;
use super::output::FastOutputItem;
use super::row::{FastRow, item_value_to_key};
use super::sample_sort::{self, BlockSampleSort};
use crate::arch::compare::count_if_less;
use crate::arch::parameter::Parameter;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::strided;
use crate::stages::sort::SORT_ITEMS_PER_THREAD;
use cluster_topk_abi::params::{FastPathFlags, FastPathParams, ServingParams};
use cluster_topk_abi::policy::ServingMemory;

/// The maximum number of items for the rank sort, which compares each item with all others. For more items,
/// the bucket sort is faster.
const MAX_RANK_SORT_ITEMS: u32 = 208;
/// The sample sort replaces the bucket sort if the item values span more than this, and there are more than
/// [`MAX_RANK_SORT_ITEMS`] items. A zero or an infinity among the keys typically causes such a span. The
/// limit is 32 powers of two, each of which has 2^23 `f32` values.
const MAX_BUCKET_SORT_SPAN: u32 = 32 << 23;
/// Replaces [`MAX_BUCKET_SORT_SPAN`] if [many keys are equal](sample_sort::has_many_ties). Equal keys would
/// overfill a bucket, unless the span is so small that the bucket sort also uses the indices to choose the
/// buckets.
const MAX_SPAN_WITH_TIES: u32 = 8;
/// The number of lanes that work together on one item in the rank sort.
const LANES_PER_ITEM: u32 = 2;
/// The number of other items with which the rank sort compares an item in each iteration of its inner loop.
const ITEMS_PER_ITERATION: u32 = 8 * LANES_PER_ITEM;
const _: () = assert!(
    MAX_RANK_SORT_ITEMS + ITEMS_PER_ITERATION <= ServingMemory::MAX_EXTRA_SORTED_ITEMS
        && FastPathParams::MAX_RANKED_KEYS <= ServingMemory::MAX_EXTRA_SORTED_ITEMS
);

impl GatheredCounts {
    /// Pads the list for the rank sort, stores these counts for [`write_sorted`], and waits until all items
    /// have arrived. Returns [`JobOutcome::SORT_GATHERED_ITEMS`] in the leader, and [`JobOutcome::DONE`] in
    /// other blocks.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after they have sent their items to the leader and
    /// the row's header has been stored.
    #[inline(always)]
    pub(super) unsafe fn finish_gather<const THREADS: u32, const IN_CLUSTER: bool>(
        self,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        items: &mut SharedRegion<u64>,
        stored_counts: &mut SharedCell<Self>,
    ) -> JobOutcome {
        // The last threads of the block store the padding and the counts, because they have the fewest keys.
        let reversed_thread = THREADS - 1 - thread_index();
        if reversed_thread < ITEMS_PER_ITERATION {
            let item_count = self.better_count + self.splitter_count;
            if item_count <= MAX_RANK_SORT_ITEMS {
                items.get_mut().store(item_count + reversed_thread, u64::MAX);
            }
            if reversed_thread == 0 {
                stored_counts.store(self);
            }
        }
        group.sync();
        if group.rank == 0 { JobOutcome::SORT_GATHERED_ITEMS } else { JobOutcome::DONE }
    }
}

/// Sorts the items that the leader has gathered, and writes the output row.
///
/// # Safety
///
/// All threads of the block must call this together, after the fast path has returned
/// [`JobOutcome::SORT_GATHERED_ITEMS`].
#[inline(always)]
pub(in super::super) unsafe fn write_sorted<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    arguments: &FastSortArguments,
    exchange: &mut GroupExchange,
) {
    begin_stage!("sort");
    let fast_params = &parameter.get().fast_path;
    let memory = &mut FastSortMemory::new(fast_params);
    let counts @ GatheredCounts { better_count, splitter_count, needed } = arguments.gathered_counts.load();
    // If smaller indices are preferred, an item's preference is its index. A single sort then both orders the
    // output and decides which items in the splitter are selected.
    let preference_is_index = !fast_params.flags.contains(FastPathFlags::PREFER_LARGER_INDEX);
    if preference_is_index & (better_count + splitter_count <= MAX_RANK_SORT_ITEMS) {
        rank_sort_and_write::<K, THREADS, IN_CLUSTER>(
            parameter,
            counts,
            &arguments.row_header,
            &memory.items,
        );
    } else if better_count + splitter_count > 0 {
        bucket_sort_and_write::<K, THREADS, IN_CLUSTER>(
            parameter,
            counts,
            preference_is_index,
            &arguments.row_header,
            memory,
            exchange,
        );
    }
    // Pad the output row or write its item count, if the call needs that.
    if better_count + needed < fast_params.fill_or_count_below {
        FastRow::<K, THREADS, IN_CLUSTER>::from_header(
            &parameter.get().fast_path,
            parameter,
            &arguments.row_header,
        )
        .output()
        .finish_row(better_count + needed);
    }
}

/// Sorts a short list by counting the items that precede each item, and writes the selected items.
///
/// # Safety
///
/// The conditions of [`write_sorted`] apply. The list must have at most [`MAX_RANK_SORT_ITEMS`] items, so
/// that [`GatheredCounts::finish_gather`] has padded it with items that are worse than any real item. The
/// call must prefer smaller indices, because the lower half of every item is written as its index.
#[inline(always)]
unsafe fn rank_sort_and_write<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    GatheredCounts { better_count, splitter_count, needed }: GatheredCounts,
    row_header: &SharedCell<FastRowHeader>,
    items: &SharedRegion<u64>,
) {
    let fast_params = &parameter.get().fast_path;
    let (list, item_count) = (items.get(), better_count + splitter_count);
    let thread = thread_index();
    let lane_in_item = thread % LANES_PER_ITEM;
    for first in
        strided(thread / WARP_SIZE * (WARP_SIZE / LANES_PER_ITEM), item_count, THREADS / LANES_PER_ITEM)
    {
        let item = list.load(first + thread % WARP_SIZE / LANES_PER_ITEM);
        let mut partial_rank = 0;
        for batch_start in strided(0, item_count, ITEMS_PER_ITERATION) {
            let others = list.slice(batch_start + 2 * lane_in_item, ITEMS_PER_ITERATION);
            for i in 0..ITEMS_PER_ITERATION / (2 * LANES_PER_ITEM) {
                let pair = others.load16(2 * LANES_PER_ITEM * i);
                partial_rank =
                    count_if_less(count_if_less(partial_rank, pair.get(0), item), pair.get(1), item);
            }
        }
        // Add the count of the item's other lane.
        let rank = partial_rank + warp::shuffle_xor(warp::FULL_MASK, partial_rank, 1);
        if (lane_in_item == 0) & (item != u64::MAX) & (rank < better_count + needed) {
            let row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(fast_params, parameter, row_header);
            let key = item_value_to_key((item >> 32) as u32);
            row.write_generic([FastOutputItem { slot: rank, index: item as u32, key, is_valid: true }]);
        }
    }
}

/// Sorts a list with the bucket sort or the sample sort, and writes the selected items.
///
/// # Safety
///
/// The conditions of [`write_sorted`] apply, and the list must not be empty.
#[inline(always)]
unsafe fn bucket_sort_and_write<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    GatheredCounts { better_count, splitter_count, needed }: GatheredCounts,
    preference_is_index: bool,
    row_header: &SharedCell<FastRowHeader>,
    memory: &mut FastSortMemory,
    exchange: &mut GroupExchange,
) {
    let fast_params = &parameter.get().fast_path;
    let row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(fast_params, parameter, row_header);
    let mut unsorted = memory.items.get_mut().slice(0, better_count + splitter_count);
    let max_sorted_items =
        (THREADS * SORT_ITEMS_PER_THREAD as u32).min(memory.items.get().len() - sample_sort::PADDING_ITEMS);
    // Rank the items in the splitter first if their preferences are not their indices, or if the list is too
    // long to sort. In the selected ones, the *winners*, the index replaces the preference. The winners move
    // to the slots just before the better items.
    if !preference_is_index | (unsorted.len() > max_sorted_items) {
        // This thread's winner as `(rank, item)`. The rank stays `u32::MAX` if the thread has none.
        let mut winner = (u32::MAX, 0);
        for_each_winner::<THREADS>(ReadOnlyShared::new(unsorted), splitter_count, needed, |item| {
            winner = (item.rank, pack_item(item.value, row.preference().index_of(item.preference)));
        });
        block::sync();
        unsorted = unsorted.slice(splitter_count - needed, better_count + needed);
        if winner.0 < needed {
            unsorted.store(winner.0, winner.1);
        }
        block::sync();
    }
    // The bucket sort spreads ties over its buckets only if it sees a small range of values. So shift out the
    // low bits that a 16-bit key does not have. An `f16` has 13 fewer mantissa bits than an `f32`.
    let unused_bits = if row.is_f16() { 13 } else { 32 - 8 * K::BYTES };
    // Word `2 * i` is the index of item `i`, and word `2 * i + 1` is its item value.
    let halves = unsorted.cast::<u32>();
    let buffer = memory.sort_buffer::<THREADS>(unsorted.len());
    let has_many_ties = sample_sort::has_many_ties(ReadOnlyShared::new(unsorted));
    let fallback_sort = BlockSampleSort {
        max_bucket_sort_span: if has_many_ties {
            MAX_SPAN_WITH_TIES
        } else {
            MAX_BUCKET_SORT_SPAN >> unused_bits
        },
        has_enough_items: unsorted.len() > MAX_RANK_SORT_ITEMS,
        scratch: &mut memory.items,
        memory: &mut memory.sample_sort,
        exchange,
    };
    // The arguments are the item count, the largest index, an item's index, an item's value, the fallback,
    // and the closure that receives each sorted item.
    buffer.sort(
        unsorted.len(),
        row.len - 1,
        |i| halves.load(2 * i),
        |i, _| halves.load(2 * i + 1) >> unused_bits,
        fallback_sort,
        |slot, value, index| {
            if slot < better_count + needed {
                // Convert the value back to a key, and clear the unused bits, which the conversion may have
                // set.
                let bits = item_value_to_key(value << unused_bits).to_bits() & u32::MAX << unused_bits;
                let item = FastOutputItem { slot, index, key: f32::from_bits(bits), is_valid: true };
                row.with_fast_params(&parameter.get().fast_path).write_generic([item]);
            }
        },
    );
}
