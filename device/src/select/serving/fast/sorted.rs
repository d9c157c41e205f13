//! The end of the fast path, for short and long rows, if the items are sorted by key. The blocks *gather* the
//! keys that are better than the splitter in the leader, beside the splitter's own, and the leader sorts
//! them.
//!
//! An item is a word of 64 bits, as for [ranking](super::super::rank). Ties are selected by their preference,
//! but sorted by their index. So the splitter's items have the former, and all others the latter.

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

/// Up to so many items are sorted by comparing each with all others. For more, buckets take less time.
const MAX_RANK_SORT_ITEMS: u32 = 208;
/// Buckets of equal width are not tried if the keys span 32 powers of two, as they do with a zero or an
/// infinity. With many ties they are tried only if the keys have so few values that the indices spread them.
const MAX_BUCKET_SORT_SPAN: u32 = 32 << 23;
const MAX_SPAN_WITH_TIES: u32 = 8;
/// The lanes that compare one of few items, and the other items that they load at a time.
const LANES_PER_ITEM: u32 = 2;
const ITEMS_PER_ITERATION: u32 = 8 * LANES_PER_ITEM;
const _: () = assert!(
    MAX_RANK_SORT_ITEMS + ITEMS_PER_ITERATION <= ServingMemory::MAX_EXTRA_SORTED_ITEMS
        && FastPathParams::MAX_RANKED_KEYS <= ServingMemory::MAX_EXTRA_SORTED_ITEMS
);

impl GatheredCounts {
    /// Ends the gathering, and notes it for [`write_sorted`]. Only the leader goes on.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have sent their items and noted the row.
    #[inline(always)]
    pub(super) unsafe fn finish_gather<const THREADS: u32, const IN_CLUSTER: bool>(
        self,
        group: ServingGroup<THREADS, IN_CLUSTER>,
        items: &mut SharedRegion<u64>,
        note: &mut SharedCell<Self>,
    ) -> JobOutcome {
        // The last threads have the fewest keys.
        let nth = THREADS - 1 - thread_index();
        if nth < ITEMS_PER_ITERATION {
            let all = self.better_count + self.splitter_count;
            if all <= MAX_RANK_SORT_ITEMS {
                items.get_mut().store(all + nth, u64::MAX);
            }
            if nth == 0 {
                note.store(self);
            }
        }
        group.sync();
        if group.rank == 0 { JobOutcome::SORT_GATHERED_ITEMS } else { JobOutcome::DONE }
    }
}

/// Sorts and writes the items of a row.
///
/// # Safety
///
/// All threads of the block call it together, after the fast path has [gathered](JobOutcome::SORT_GATHERED_ITEMS) them.
#[inline(always)]
pub(in super::super) unsafe fn write_sorted<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    notes: &FastSortArguments,
    exchange: &mut GroupExchange,
) {
    begin_stage!("sort");
    let rows = &parameter.get().fast_path;
    let memory = &mut FastSortMemory::new(rows);
    let gathering @ GatheredCounts { better_count, splitter_count, needed } = notes.gathered_counts.load();
    // The order of the output then also says which of the splitter's items are selected.
    let is_one_order = !rows.flags.contains(FastPathFlags::PREFER_LARGER_INDEX);
    if is_one_order & (better_count + splitter_count <= MAX_RANK_SORT_ITEMS) {
        rank_sort_and_write::<K, THREADS, IN_CLUSTER>(parameter, gathering, &notes.row_header, &memory.items);
    } else if better_count + splitter_count > 0 {
        bucket_sort_and_write::<K, THREADS, IN_CLUSTER>(
            parameter,
            gathering,
            is_one_order,
            &notes.row_header,
            memory,
            exchange,
        );
    }
    if better_count + needed < rows.fill_or_count_below {
        FastRow::<K, THREADS, IN_CLUSTER>::from_header(
            &parameter.get().fast_path,
            parameter,
            &notes.row_header,
        )
        .output()
        .finish_row(better_count + needed);
    }
}

/// Writes the best of a few items, behind which lie some that are worse than any.
///
/// # Safety
///
/// As for [`write_sorted`].
#[inline(always)]
unsafe fn rank_sort_and_write<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    GatheredCounts { better_count, splitter_count, needed }: GatheredCounts,
    row: &SharedCell<FastRowHeader>,
    items: &SharedRegion<u64>,
) {
    let rows = &parameter.get().fast_path;
    let (list, all) = (items.get(), better_count + splitter_count);
    let index = thread_index();
    let helper = index % LANES_PER_ITEM;
    for first in strided(index / WARP_SIZE * (WARP_SIZE / LANES_PER_ITEM), all, THREADS / LANES_PER_ITEM) {
        let own = list.load(first + index % WARP_SIZE / LANES_PER_ITEM);
        let mut before = 0;
        for next in strided(0, all, ITEMS_PER_ITERATION) {
            let others = list.slice(next + 2 * helper, ITEMS_PER_ITERATION);
            for nth in 0..ITEMS_PER_ITERATION / (2 * LANES_PER_ITEM) {
                let pair = others.load16(2 * LANES_PER_ITEM * nth);
                before = count_if_less(count_if_less(before, pair.get(0), own), pair.get(1), own);
            }
        }
        let rank = before + warp::shuffle_xor(warp::FULL_MASK, before, 1);
        if (helper == 0) & (own != u64::MAX) & (rank < better_count + needed) {
            let row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(rows, parameter, row);
            let key = item_value_to_key((own >> 32) as u32);
            row.write_generic([FastOutputItem { slot: rank, index: own as u32, key, is_valid: true }]);
        }
    }
}

/// Writes the best of many items. Unless they can all be sorted in one order, the splitter's winners are
/// found first.
///
/// # Safety
///
/// As for [`write_sorted`]. There is an item.
#[inline(always)]
unsafe fn bucket_sort_and_write<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    GatheredCounts { better_count, splitter_count, needed }: GatheredCounts,
    is_one_order: bool,
    row: &SharedCell<FastRowHeader>,
    memory: &mut FastSortMemory,
    exchange: &mut GroupExchange,
) {
    let rows = &parameter.get().fast_path;
    let row = FastRow::<K, THREADS, IN_CLUSTER>::from_header(rows, parameter, row);
    let mut unsorted = memory.items.get_mut().slice(0, better_count + splitter_count);
    let most =
        (THREADS * SORT_ITEMS_PER_THREAD as u32).min(memory.items.get().len() - sample_sort::PADDING_ITEMS);
    if !is_one_order | (unsorted.len() > most) {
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
    // The sort spreads ties by their indices only if it sees that keys have few values. So it does not get
    // the bits that a narrow key lacks.
    let lacking = if row.is_f16() { 13 } else { 32 - 8 * K::BYTES };
    let halves = unsorted.cast::<u32>();
    let buffer = memory.sort_buffer::<THREADS>(unsorted.len());
    let has_many_ties = sample_sort::has_many_ties(ReadOnlyShared::new(unsorted));
    let by_sample = BlockSampleSort {
        max_bucket_sort_span: if has_many_ties {
            MAX_SPAN_WITH_TIES
        } else {
            MAX_BUCKET_SORT_SPAN >> lacking
        },
        has_enough_items: unsorted.len() > MAX_RANK_SORT_ITEMS,
        scratch: &mut memory.items,
        memory: &mut memory.sample_sort,
        exchange,
    };
    buffer.sort(
        unsorted.len(),
        row.len - 1,
        |at| halves.load(2 * at),
        |at, _| halves.load(2 * at + 1) >> lacking,
        by_sample,
        |place, value, index| {
            if place < better_count + needed {
                let bits = item_value_to_key(value << lacking).to_bits() & u32::MAX << lacking;
                let item = FastOutputItem { slot: place, index, key: f32::from_bits(bits), is_valid: true };
                row.with_fast_params(&parameter.get().fast_path).write_generic([item]);
            }
        },
    );
}
