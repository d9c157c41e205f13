//! The ascending form's end of the general path: the leader writes its list in the order of the indices.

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
    /// Writes the row in ascending order.
    ///
    /// # Safety
    ///
    /// All threads of the leader call it together, with what the group has listed. Nobody uses the slots.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(
        &self,
        GeneralItemList { part, splitter_count, needed }: GeneralItemList,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) {
        let all = part.total;
        let list = memory.list.get_mut();
        let preference = self.preference();
        let is_in_order = self.header.method_and_reader().0 == GeneralMethod::TAKE_FIRST_KEYS;
        let order = IndexSorter::<THREADS>::new(&mut memory.sort_memory.0, all, preference.max_value());
        if !is_in_order {
            for_each_winner::<THREADS>(memory.splitter_items.get(), splitter_count, needed, |item| {
                list.store(part.len + item.rank, item.preference);
            });
            begin_stage!("order");
            order.clear();
            block::sync();
            order.group_by_bucket(|at| preference.index_of(list.load(at).min(preference.max_value())));
        }
        // Items are taken bucket by bucket, so that the lanes of a warp write near each other.
        let index_at = |at| if is_in_order { at } else { order.grouped_indices.load(at) };
        let rank = |index| if is_in_order { index } else { order.rank(index) };

        begin_stage!("write");
        let row = self.rematerialize();
        let GeneralDestination { map, indices, finish_threshold, writes_directly } =
            row.destination(all, &memory.destination);
        if let Some(map) = map.filter(|_| writes_directly) {
            if const { THREADS < 1024 } {
                row.write_ranked::<4>(map, indices, index_at, rank);
            } else {
                row.write_ranked::<2>(map, indices, index_at, rank);
            }
        } else {
            for index in strided(thread_index(), all, THREADS).map(index_at) {
                list.store(rank(index), preference.for_index(index));
            }
            block::sync();
            row.rematerialize().write_generic(OutputPart::whole(all), &memory.list);
            self.rematerialize().write_kth(all, &memory.list, exchange);
        }
        if all < finish_threshold {
            self.rematerialize().finish_row(all);
        }
    }

    /// Writes indices of 32 bits, with or without keys, `N` for each thread at a time.
    ///
    /// # Safety
    ///
    /// `indices` is the output row. For each of its places `index_at` gives an index in the window, whose
    /// `rank` is such a place.
    #[inline(always)]
    unsafe fn write_ranked<const N: usize>(
        &self,
        map: NarrowIndexMap<'_>,
        indices: Global<u32>,
        index_at: impl Fn(u32) -> u32,
        rank: impl Fn(u32) -> u32,
    ) {
        let all = indices.len() as u32;
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        for next in strided(thread_index(), all, N as u32 * THREADS) {
            // Beyond the end the last item is loaded again: without a branch all loads are in flight
            // together.
            let places: [u32; N] = from_fn(|nth| next + nth as u32 * THREADS);
            let items = places.map(|at| index_at(at.min(all - 1)));
            let entries = map.load_entries(items);
            let is_item = |nth: usize| nth == 0 || places[nth] < all;
            let ranks: [u32; N] = from_fn(|nth| if is_item(nth) { rank(items[nth]) } else { 0 });
            let own = || (0..N).filter(|&nth| is_item(nth));
            if writes_keys {
                let (keys, keys_out) = self.rematerialize().load_keys_with_output_row(items);
                own().for_each(|nth| keys_out.store(ranks[nth].into(), keys[nth]));
            }
            own().for_each(|nth| indices.store(ranks[nth].into(), map.translate(items[nth], entries[nth])));
        }
    }
}
