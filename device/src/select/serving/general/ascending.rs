//! The last step of the general path in the ascending form, the version of the kernel for output in index
//! order. The leader sorts and writes all selected items.

use super::super::index_order::IndexSorter;
use super::super::memory::GroupExchange;
use super::super::rank::for_each_winner;
use super::header::GeneralMethod;
use super::list::GeneralItemList;
use super::memory::GeneralMemory;
use super::write::GeneralDestination;
use super::{GeneralRow, thread_index};
use crate::arch::global::Global;
use crate::arch::{begin_stage, block};
use crate::output::index_map::NarrowIndexMap;
use crate::output::row::OutputPart;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::Flags;
use core::array::from_fn;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Ranks the splitter's items, and writes all selected items in ascending index order.
    ///
    /// # Safety
    ///
    /// All threads of the leader must call this together, with the items of the whole group in the leader's
    /// list. The slots must no longer be in use, because the sort overlays them.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(
        &self,
        GeneralItemList { part, splitter_count, needed }: GeneralItemList,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) {
        let total = part.total;
        let list = memory.list.get_mut();
        let preference = self.preference();
        // `TAKE_FIRST_KEYS` lists the indices 0, 1, 2 and so on, which need no sort.
        let is_in_order = self.header.method_and_reader().0 == GeneralMethod::TAKE_FIRST_KEYS;
        let sorter = IndexSorter::<THREADS>::new(&mut memory.sort_memory.0, total, preference.max_value());
        if !is_in_order {
            for_each_winner::<THREADS>(memory.splitter_items.get(), splitter_count, needed, |item| {
                list.store(part.len + item.rank, item.preference);
            });
            begin_stage!("order");
            sorter.clear();
            block::sync();
            sorter.group_by_bucket(|position| {
                preference.index_of(list.load(position).min(preference.max_value()))
            });
        }
        // The sorter has grouped the items into buckets of adjacent indices. The threads take the items in
        // that order, so that the lanes of a warp write to nearby positions.
        let index_at = |position| if is_in_order { position } else { sorter.grouped_indices.load(position) };
        let rank = |index| if is_in_order { index } else { sorter.rank(index) };

        begin_stage!("write");
        // `rematerialize` makes each step reload the parameters, so that they occupy no registers before it.
        let row = self.rematerialize();
        let GeneralDestination { map, indices, finish_threshold, writes_directly } =
            row.destination(total, &memory.destination);
        if let Some(map) = map.filter(|_| writes_directly) {
            // A thread handles four items at a time, or only two in a block of 1,024 threads.
            if const { THREADS < 1024 } {
                row.write_ranked::<4>(map, indices, index_at, rank);
            } else {
                row.write_ranked::<2>(map, indices, index_at, rank);
            }
        } else {
            // Put the sorted items back into the list, for the code that supports all outputs and options.
            for index in strided(thread_index(), total, THREADS).map(index_at) {
                list.store(rank(index), preference.for_index(index));
            }
            block::sync();
            row.rematerialize().write_generic(OutputPart::whole(total), &memory.list);
            self.rematerialize().write_kth(total, &memory.list, exchange);
        }
        // Pad the output row or write its item count, if the call needs that.
        if total < finish_threshold {
            self.rematerialize().finish_row(total);
        }
    }

    /// Writes the selected items as 32-bit indices, with or without their keys. `index_at(i)` returns the
    /// index of item `i`, which `map` translates, and `rank(index)` returns its position in the output row.
    /// Each thread handles `N` items at a time.
    ///
    /// # Safety
    ///
    /// `indices` must be the output row. For each `i < indices.len()`, `index_at(i)` must be an index in the
    /// window, and the `rank` of that index must be less than `indices.len()`.
    #[inline(always)]
    unsafe fn write_ranked<const N: usize>(
        &self,
        map: NarrowIndexMap<'_>,
        indices: Global<u32>,
        index_at: impl Fn(u32) -> u32,
        rank: impl Fn(u32) -> u32,
    ) {
        let total = indices.len() as u32;
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        for batch_start in strided(thread_index(), total, N as u32 * THREADS) {
            // Positions past the end load the last item again. This avoids a branch, so all loads are in
            // flight together.
            let positions: [u32; N] = from_fn(|i| batch_start + i as u32 * THREADS);
            let items = positions.map(|position| index_at(position.min(total - 1)));
            let entries = map.load_entries(items);
            let is_item = |i: usize| i == 0 || positions[i] < total;
            let ranks: [u32; N] = from_fn(|i| if is_item(i) { rank(items[i]) } else { 0 });
            let valid_items = || (0..N).filter(|&i| is_item(i));
            if writes_keys {
                let (keys, keys_out) = self.rematerialize().load_keys_with_output_row(items);
                valid_items().for_each(|i| keys_out.store(ranks[i].into(), keys[i]));
            }
            valid_items().for_each(|i| indices.store(ranks[i].into(), map.translate(items[i], entries[i])));
        }
    }
}
