//! The ascending form's end of the general path: the leader writes its list in the order of the indices.

use super::super::memory::Exchange;
use super::super::order::IndexOrder;
use super::super::rank::each_winner;
use super::list::Listed;
use super::memory::Memory;
use super::place::Method;
use super::write::Destination;
use super::{Row, thread_index};
use crate::arch::global::Global;
use crate::arch::{begin_stage, block};
use crate::output::index_map::NarrowMap;
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::Flags;
use core::array::from_fn;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Writes the row in ascending order.
    ///
    /// # Safety
    ///
    /// All threads of the leader call it together, with what the group has listed. Nobody uses the slots.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(
        &self,
        Listed { part, undecided, wanted }: Listed,
        memory: &mut Memory,
        exchange: &mut Exchange,
    ) {
        let all = part.all;
        let list = memory.list.get_mut();
        let preference = self.preference();
        let is_in_order = self.place.method_and_reader().0 == Method::FIRST_KEYS;
        let order = IndexOrder::<THREADS>::new(&mut memory.ordering.0, all, preference.greatest());
        if !is_in_order {
            each_winner::<THREADS>(memory.undecided.get(), undecided, wanted, |item| {
                list.store(part.len + item.rank, item.preference);
            });
            begin_stage!("order");
            order.clear();
            block::sync();
            order.group(|at| preference.index_of(list.load(at).min(preference.greatest())));
        }
        // Items are taken bucket by bucket, so that the lanes of a warp write near each other.
        let index_at = |at| if is_in_order { at } else { order.grouped.load(at) };
        let rank = |index| if is_in_order { index } else { order.rank(index) };

        begin_stage!("write");
        let row = self.afresh();
        let Destination { map, indices, finished_from, is_direct } =
            row.destination(all, &memory.destination);
        if let Some(map) = map.filter(|_| is_direct) {
            if const { THREADS < 1024 } {
                row.write_ranked::<4>(map, indices, index_at, rank);
            } else {
                row.write_ranked::<2>(map, indices, index_at, rank);
            }
        } else {
            for index in strided(thread_index(), all, THREADS).map(index_at) {
                list.store(rank(index), preference.of_index(index));
            }
            block::sync();
            row.afresh().write_any(Part::whole(all), &memory.list);
            self.afresh().write_kth(all, &memory.list, exchange);
        }
        if all < finished_from {
            self.afresh().finish(all);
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
        map: NarrowMap<'_>,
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
            let entries = map.entries(items);
            let is_item = |nth: usize| nth == 0 || places[nth] < all;
            let ranks: [u32; N] = from_fn(|nth| if is_item(nth) { rank(items[nth]) } else { 0 });
            let own = || (0..N).filter(|&nth| is_item(nth));
            if writes_keys {
                let (keys, keys_out) = self.afresh().keys_and_output(items);
                own().for_each(|nth| keys_out.store(ranks[nth].into(), keys[nth]));
            }
            own().for_each(|nth| indices.store(ranks[nth].into(), map.translated(items[nth], entries[nth])));
        }
    }
}
