//! From a block's list to the output row.

use super::super::memory::Exchange;
use super::super::rank::each_winner;
use super::fill::load_key;
use super::list::Listed;
use super::memory::{Memory, Ordering};
use super::{IS_ASCENDING, Row, lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block};
use crate::output::index_map::{NarrowMap, SegmentMap};
use crate::output::row::{self, Part};
use crate::primitives::bucket_sort::Network;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};
use core::array::from_fn;

/// The words of [`Memory::destination`]: those of a [`NarrowMap`].
const MAP: u32 = 0;
/// The address of the row's indices, the number of items from which on it needs no finishing, and whether its
/// items are written as they are listed.
const OUTPUT: u32 = 4;

/// The item of the splitter that a thread writes.
#[derive(Clone, Copy)]
struct Winner {
    /// Its place in the output row.
    at: u32,
    preference: u32,
}

impl Winner {
    const NONE: Self = Self { at: u32::MAX, preference: 0 };

    #[inline(always)]
    fn is_some(self) -> bool {
        self.at != Self::NONE.at
    }
}

/// Where the indices of a row go, as [`Row::prepare_write`] has found.
pub(super) struct Destination<'p> {
    /// None unless the call asks only for what servers do: indices of 32 bits, with or without keys.
    pub(super) map: Option<NarrowMap<'p>>,
    /// The output row, if there is such a map.
    pub(super) indices: Global<u32>,
    /// A row of fewer items must be [finished](Row::finish).
    pub(super) finished_from: u32,
    /// Whether it has a map, and no step needs the items of the splitter in the list.
    pub(super) is_direct: bool,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn is_ordered(&self) -> bool {
        self.params.call.flags.intersects(Flags::SORTED.union(Flags::BY_INDEX))
    }

    #[inline(always)]
    fn tells_kth(&self) -> bool {
        self.params.call.options.kth_keys | self.params.call.options.better_counts != 0
    }

    /// Whether the leader needs all items, and writes alone.
    #[inline(always)]
    pub(super) fn is_gathered(&self) -> bool {
        IS_ASCENDING || self.is_ordered() | self.tells_kth()
    }

    /// Finds where the indices of the row go and what becomes of them, and asks for its entries of the page
    /// table. One warp, and a barrier follows.
    #[inline(always)]
    pub(super) fn prepare_write(&self, destination: &mut Region<u32>) {
        let call = &self.params.call;
        let options = &self.params.call.options;
        let whole = self.whole();
        let map = SegmentMap::of(&options.map, whole.number);
        let share = self.group.share(whole.len());
        map.prefetch(self.group.rank * share, share, lane());
        let has_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        let map = map.narrow(
            has_indices && options.raw_indices == 0 && options.eligible.first | options.eligible.last == 0,
        );
        let filled =
            if call.flags.contains(Flags::FILL) { options.filled_len.max(whole.row_len().into()) } else { 0 };
        let finished_from =
            if options.item_counts == 0 { filled.min(u32::MAX.into()) as u32 } else { u32::MAX };
        let indices = call.values_out.wrapping_add(whole.row().wrapping_mul(4));
        let needs_list = if IS_ASCENDING { self.tells_kth() } else { self.is_gathered() };
        let is_direct = NarrowMap::are_words(map) && !needs_list;
        if lane() == 0 {
            let words = destination.get_mut();
            words.store16(MAP, Vec16(map));
            words.store16(
                OUTPUT,
                Vec16([indices as u32, (indices >> 32) as u32, finished_from, is_direct.into()]),
            );
        }
    }

    /// That of a row of `all` items.
    ///
    /// # Safety
    ///
    /// A barrier has followed [`prepare_write`](Self::prepare_write), and the row has room for the items.
    #[inline(always)]
    pub(super) unsafe fn destination(&self, all: u32, destination: &Region<u32>) -> Destination<'_> {
        let words = destination.get();
        let Vec16([low, high, finished_from, is_direct]) = words.load16(OUTPUT);
        let map = NarrowMap::of_words(&self.params.call.options.map.pages, words.load16(MAP).0);
        Destination {
            map,
            indices: Global::new(u64::from(high) << 32 | u64::from(low), all.into()),
            finished_from,
            is_direct: is_direct != 0,
        }
    }

    /// Writes this block's part of the row.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with what the block has listed.
    #[inline(always)]
    pub(super) unsafe fn write(
        &self,
        Listed { mut part, undecided, wanted }: Listed,
        memory: &mut Memory,
        exchange: &mut Exchange,
    ) {
        let mut winner = Winner::NONE;
        each_winner::<THREADS>(memory.undecided.get(), undecided, wanted, |item| {
            winner = Winner { at: part.len + item.rank, preference: item.preference };
        });
        if !self.destination(part.all, &memory.destination).is_direct {
            if winner.is_some() {
                memory.list.get_mut().store(winner.at, winner.preference);
            }
            winner = Winner::NONE;
            part.len = if self.is_gathered() { part.all } else { part.len + wanted };
            block::sync();
            self.afresh().write_kth(part.all, &memory.list, exchange);
            self.afresh().sort(part.all, &mut memory.list, &mut memory.ordering);
        }
        begin_stage!("write");
        let Destination { map, indices, finished_from, .. } = self.destination(part.all, &memory.destination);
        match map {
            Some(map) if const { THREADS < 1024 } => {
                self.write_narrow::<4>(part, winner, map, indices, &memory.list)
            }
            Some(map) => self.write_narrow::<2>(part, winner, map, indices, &memory.list),
            None => self.afresh().write_any(part, &memory.list),
        }
        if part.first == 0 && part.all < finished_from {
            self.afresh().finish(part.all);
        }
    }

    /// Writes the listed `part` of the row, whatever the outputs and options are.
    #[inline(always)]
    pub(super) fn write_any(&self, part: Part, list: &Region<u32>) {
        let always_first = self.params.call.options.eligible.first;
        let index = |at| self.listed_index(at, list.get()).wrapping_add(always_first);
        self.whole().write_row::<1>(self.output_row(), thread_index(), THREADS, part, index);
    }

    /// Fills the row behind `all` its items, and writes their number.
    #[inline(always)]
    pub(super) fn finish(&self, all: u32) {
        self.whole().finish_row(self.output_row(), thread_index(), THREADS, all);
    }

    #[inline(always)]
    fn output_row(&self) -> row::Row {
        row::Row { first: self.whole().row(), step: 1 }
    }

    /// The index in the window of item `at` of the list.
    #[inline(always)]
    fn listed_index(&self, at: u32, list: ReadOnly<u32>) -> u32 {
        let preference = self.preference();
        preference.index_of(list.load(at).min(preference.greatest()))
    }

    /// Writes the k-th key of the `all` items in the list, if the call asks for it.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind a barrier.
    #[inline(always)]
    pub(super) unsafe fn write_kth(&self, all: u32, list: &Region<u32>, exchange: &mut Exchange) {
        if self.tells_kth() && all > 0 {
            let index = |at| self.listed_index(at, list.get());
            let ordered = |index| self.params.order.ordered(load_key(&self.window(), index));
            exchange.team::<THREADS>().write_kth(&self.window(), all, index, ordered);
        }
    }

    /// Sorts the `all` items in the list, if the call asks for that.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind a barrier.
    #[inline(always)]
    unsafe fn sort(&self, all: u32, list: &mut Region<u32>, ordering: &mut Ordering) {
        let list = list.get_mut();
        let preference = self.preference();
        let index = |at| self.listed_index(at, ReadOnly::of(list));
        let ordered = |index| self.params.order.ordered(load_key(&self.window(), index));
        if self.is_ordered() && all > 1 {
            let buffer = ordering.sort_buffer::<THREADS>(all);
            // Equal keys are sorted by index.
            let key =
                |_, index| if self.params.call.flags.contains(Flags::SORTED) { ordered(index) } else { 0 };
            buffer.sort(all, preference.greatest(), index, key, Network, |at, _, index| {
                list.store(at, preference.of_index(index))
            });
            block::sync();
        }
    }

    /// Writes what servers ask for: indices of 32 bits, with or without keys, `N` for each thread at a time.
    /// That takes a third of the instructions.
    ///
    /// # Safety
    ///
    /// `indices` is the output row, and the part and the winner lie within it.
    #[inline(always)]
    unsafe fn write_narrow<const N: usize>(
        &self,
        part: Part,
        winner: Winner,
        map: NarrowMap<'_>,
        indices: Global<u32>,
        list: &Region<u32>,
    ) {
        let list = list.get();
        let preference = self.preference();
        let index_of = |listed: u32| preference.index_of(listed.min(preference.greatest()));
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        // This entry is on its way while the listed items are written.
        let [entry_of_winner] =
            if winner.is_some() { map.entries([index_of(winner.preference)]) } else { [0] };
        // The last threads begin, since the first ones rank.
        let first = thread_index() ^ (THREADS - WARP);
        for next in strided(first, part.len, N as u32 * THREADS) {
            // Beyond the end the last item is loaded again: without a branch all loads are in flight
            // together.
            let places: [u32; N] = from_fn(|nth| next + nth as u32 * THREADS);
            let items = places.map(|at| index_of(list.load(at.min(part.len - 1))));
            let to = |nth: usize| u64::from(part.first + next) + nth as u64 * u64::from(THREADS);
            let each_item = |store: &dyn Fn(usize)| {
                (0..N).filter(|&nth| nth == 0 || places[nth] < part.len).for_each(store);
            };
            let entries = map.entries(items);
            if writes_keys {
                let (keys, keys_out) = self.afresh().keys_and_output(items);
                each_item(&|nth| keys_out.store(to(nth), keys[nth]));
            }
            each_item(&|nth| indices.store(to(nth), map.translated(items[nth], entries[nth])));
        }
        if winner.is_some() {
            let index = index_of(winner.preference);
            indices.store(winner.at.into(), map.translated(index, entry_of_winner));
            if writes_keys {
                let ([key], keys_out) = self.afresh().keys_and_output([index]);
                keys_out.store(winner.at.into(), key);
            }
        }
    }

    /// The keys of these indices in the window, and the row of the output for keys.
    #[inline(always)]
    pub(super) fn keys_and_output<const N: usize>(&self, indices: [u32; N]) -> ([K; N], Global<K>) {
        let window = self.window();
        let keys = indices.map(|index| window.keys.load(window.range.element(index)));
        (keys, window.keys_out().slice(window.row(), window.row_len().into()))
    }
}
