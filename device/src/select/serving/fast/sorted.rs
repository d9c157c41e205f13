//! The end of the fast path, for short and long rows, if the items are sorted by key. The blocks *gather* the
//! keys that are better than the splitter in the leader, beside the splitter's own, and the leader sorts
//! them.
//!
//! An item is a word of 64 bits, as for [ranking](super::super::rank). Ties are selected by their preference,
//! but sorted by their index. So the splitter's items have the former, and all others the latter.

use super::super::group::Group;
use super::super::memory::{Exchange, Gathering, Note, NotedRow, SortNotes};
use super::super::rank::{each_winner, item_of};
use super::super::thread_index;
use super::Outcome;
use super::memory::SortMemory;
use super::output::Item;
use super::row::{Row, key_of};
use super::sample_sort::{self, SampleSort};
use crate::arch::compare::count_if_less;
use crate::arch::parameter::Parameter;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, block, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::strided;
use crate::stages::sort::ITEMS;
use cluster_topk_abi::params::{FastFlags, FastRows, ServingParams};
use cluster_topk_abi::policy::ServingMemory;

/// Up to so many items are sorted by comparing each with all others. For more, buckets take less time.
const COMPARED: u32 = 208;
/// Buckets of equal width are not tried if the keys span 32 powers of two, as they do with a zero or an
/// infinity. With many ties they are tried only if the keys have so few values that the indices spread them.
const WIDE_RANGE: u32 = 32 << 23;
const FEW_VALUES: u32 = 8;
/// The lanes that compare one of few items, and the other items that they load at a time.
const LANES_OF_ITEM: u32 = 2;
const AT_ONCE: u32 = 8 * LANES_OF_ITEM;
const _: () = assert!(
    COMPARED + AT_ONCE <= ServingMemory::BEYOND_SELECTED
        && FastRows::RANKED <= ServingMemory::BEYOND_SELECTED
);

impl Gathering {
    /// Ends the gathering, and notes it for [`write_sorted`]. Only the leader goes on.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have sent their items and noted the row.
    #[inline(always)]
    pub(super) unsafe fn end<const THREADS: u32, const IN_CLUSTER: bool>(
        self,
        group: Group<THREADS, IN_CLUSTER>,
        items: &mut Region<u64>,
        note: &mut Note<Self>,
    ) -> Outcome {
        // The last threads have the fewest keys.
        let nth = THREADS - 1 - thread_index();
        if nth < AT_ONCE {
            let all = self.better + self.count;
            if all <= COMPARED {
                items.get_mut().store(all + nth, u64::MAX);
            }
            if nth == 0 {
                note.store(self);
            }
        }
        group.sync();
        if group.rank == 0 { Outcome::GATHERED } else { Outcome::DONE }
    }
}

/// Sorts and writes the items of a row.
///
/// # Safety
///
/// All threads of the block call it together, after the fast path has [gathered](Outcome::GATHERED) them.
#[inline(always)]
pub(in super::super) unsafe fn write_sorted<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    notes: &SortNotes,
    exchange: &mut Exchange,
) {
    begin_stage!("sort");
    let rows = &parameter.get().fast;
    let memory = &mut SortMemory::new(rows);
    let gathering @ Gathering { better, count, wanted } = notes.gathering.load();
    // The order of the output then also says which of the splitter's items are selected.
    let is_one_order = !rows.has.contains(FastFlags::PREFER_LARGER_INDEX);
    if is_one_order & (better + count <= COMPARED) {
        write_by_ranks::<K, THREADS, IN_CLUSTER>(parameter, gathering, &notes.row, &memory.items);
    } else if better + count > 0 {
        write_by_buckets::<K, THREADS, IN_CLUSTER>(
            parameter,
            gathering,
            is_one_order,
            &notes.row,
            memory,
            exchange,
        );
    }
    if better + wanted < rows.finished_below {
        Row::<K, THREADS, IN_CLUSTER>::noted(&parameter.get().fast, parameter, &notes.row)
            .output()
            .finish(better + wanted);
    }
}

/// Writes the best of a few items, behind which lie some that are worse than any.
///
/// # Safety
///
/// As for [`write_sorted`].
#[inline(always)]
unsafe fn write_by_ranks<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    Gathering { better, count, wanted }: Gathering,
    row: &Note<NotedRow>,
    items: &Region<u64>,
) {
    let rows = &parameter.get().fast;
    let (list, all) = (items.get(), better + count);
    let index = thread_index();
    let helper = index % LANES_OF_ITEM;
    for first in strided(index / WARP * (WARP / LANES_OF_ITEM), all, THREADS / LANES_OF_ITEM) {
        let own = list.load(first + index % WARP / LANES_OF_ITEM);
        let mut before = 0;
        for next in strided(0, all, AT_ONCE) {
            let others = list.slice(next + 2 * helper, AT_ONCE);
            for nth in 0..AT_ONCE / (2 * LANES_OF_ITEM) {
                let pair = others.load16(2 * LANES_OF_ITEM * nth);
                before = count_if_less(count_if_less(before, pair.get(0), own), pair.get(1), own);
            }
        }
        let rank = before + warp::shuffle_xor(warp::ALL, before, 1);
        if (helper == 0) & (own != u64::MAX) & (rank < better + wanted) {
            let row = Row::<K, THREADS, IN_CLUSTER>::noted(rows, parameter, row);
            let key = key_of((own >> 32) as u32);
            row.write_any([Item { nth: rank, index: own as u32, key, is_there: true }]);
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
unsafe fn write_by_buckets<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    Gathering { better, count, wanted }: Gathering,
    is_one_order: bool,
    row: &Note<NotedRow>,
    memory: &mut SortMemory,
    exchange: &mut Exchange,
) {
    let rows = &parameter.get().fast;
    let row = Row::<K, THREADS, IN_CLUSTER>::noted(rows, parameter, row);
    let mut unsorted = memory.items.get_mut().slice(0, better + count);
    let most = (THREADS * ITEMS as u32).min(memory.items.get().len() - sample_sort::PADDING);
    if !is_one_order | (unsorted.len() > most) {
        let mut winner = (u32::MAX, 0);
        each_winner::<THREADS>(ReadOnly::of(unsorted), count, wanted, |item| {
            winner = (item.rank, item_of(item.value, row.preference().index_of(item.preference)));
        });
        block::sync();
        unsorted = unsorted.slice(count - wanted, better + wanted);
        if winner.0 < wanted {
            unsorted.store(winner.0, winner.1);
        }
        block::sync();
    }
    // The sort spreads ties by their indices only if it sees that keys have few values. So it does not get
    // the bits that a narrow key lacks.
    let lacking = if row.has_halves() { 13 } else { 32 - 8 * K::BYTES };
    let halves = unsorted.cast::<u32>();
    let buffer = memory.buffer::<THREADS>(unsorted.len());
    let has_many_ties = sample_sort::has_many_ties(ReadOnly::of(unsorted));
    let by_sample = SampleSort {
        most_values: if has_many_ties { FEW_VALUES } else { WIDE_RANGE >> lacking },
        has_enough_items: unsorted.len() > COMPARED,
        spare: &mut memory.items,
        memory: &mut memory.by_sample,
        exchange,
    };
    buffer.sort(
        unsorted.len(),
        row.len - 1,
        |at| halves.load(2 * at),
        |at, _| halves.load(2 * at + 1) >> lacking,
        by_sample,
        |place, value, index| {
            if place < better + wanted {
                let bits = key_of(value << lacking).to_bits() & u32::MAX << lacking;
                let item = Item { nth: place, index, key: f32::from_bits(bits), is_there: true };
                row.with(&parameter.get().fast).write_any([item]);
            }
        },
    );
}
