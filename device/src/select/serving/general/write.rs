//! From a block's list to the output row.

use super::super::memory::GroupExchange;
use super::super::rank::for_each_winner;
use super::fill::load_key;
use super::list::GeneralItemList;
use super::memory::{GeneralMemory, GeneralSortMemory};
use super::{GeneralRow, IS_ASCENDING, lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, block};
use crate::output::index_map::{NarrowIndexMap, SegmentIndexMap};
use crate::output::row::{self, OutputPart};
use crate::primitives::bucket_sort::BitonicFallback;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::strided;
use cluster_topk_abi::params::{Flags, ValueKind};
use core::array::from_fn;

/// The words of [`GeneralMemory::destination`]: those of a [`NarrowIndexMap`].
const MAP_OFFSET: u32 = 0;
/// The address of the row's indices, the number of items from which on it needs no finishing, and whether its
/// items are written as they are listed.
const OUTPUT_OFFSET: u32 = 4;

/// The item of the splitter that a thread writes.
#[derive(Clone, Copy)]
struct SplitterWinner {
    /// Its place in the output row.
    slot: u32,
    preference: u32,
}

impl SplitterWinner {
    const NONE: Self = Self { slot: u32::MAX, preference: 0 };

    #[inline(always)]
    fn is_some(self) -> bool {
        self.slot != Self::NONE.slot
    }
}

/// Where the indices of a row go, as [`Row::prepare_write`] has found.
pub(super) struct GeneralDestination<'p> {
    /// None unless the call asks only for what servers do: indices of 32 bits, with or without keys.
    pub(super) map: Option<NarrowIndexMap<'p>>,
    /// The output row, if there is such a map.
    pub(super) indices: Global<u32>,
    /// A row of fewer items must be [finished](Row::finish_row).
    pub(super) finish_threshold: u32,
    /// Whether it has a map, and no step needs the items of the splitter in the list.
    pub(super) writes_directly: bool,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    #[inline(always)]
    fn sorts_output(&self) -> bool {
        self.params.call.flags.intersects(Flags::SORTED.union(Flags::BY_INDEX))
    }

    #[inline(always)]
    fn outputs_kth(&self) -> bool {
        self.params.call.options.kth_keys | self.params.call.options.better_counts != 0
    }

    /// Whether the leader needs all items, and writes alone.
    #[inline(always)]
    pub(super) fn gathers_in_leader(&self) -> bool {
        IS_ASCENDING || self.sorts_output() | self.outputs_kth()
    }

    /// Finds where the indices of the row go and what becomes of them, and asks for its entries of the page
    /// table. One warp, and a barrier follows.
    #[inline(always)]
    pub(super) fn prepare_write(&self, destination: &mut SharedRegion<u32>) {
        let call = &self.params.call;
        let options = &self.params.call.options;
        let whole = self.whole_row();
        let map = SegmentIndexMap::new(&options.index_map, whole.id);
        let share = self.group.portion_per_block(whole.len());
        map.prefetch(self.group.rank * share, share, lane());
        let has_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        let map = map.to_narrow_words(
            has_indices
                && options.raw_indices == 0
                && options.eligibility.forced_first | options.eligibility.forced_last == 0,
        );
        let filled = if call.flags.contains(Flags::FILL) {
            options.fill_len.max(whole.output_len().into())
        } else {
            0
        };
        let finished_from =
            if options.item_counts == 0 { filled.min(u32::MAX.into()) as u32 } else { u32::MAX };
        let indices = call.values_out.wrapping_add(whole.output_start().wrapping_mul(4));
        let needs_list = if IS_ASCENDING { self.outputs_kth() } else { self.gathers_in_leader() };
        let is_direct = NarrowIndexMap::are_valid_words(map) && !needs_list;
        if lane() == 0 {
            let words = destination.get_mut();
            words.store16(MAP_OFFSET, Vec16(map));
            words.store16(
                OUTPUT_OFFSET,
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
    pub(super) unsafe fn destination(
        &self,
        all: u32,
        destination: &SharedRegion<u32>,
    ) -> GeneralDestination<'_> {
        let words = destination.get();
        let Vec16([low, high, finish_threshold, is_direct]) = words.load16(OUTPUT_OFFSET);
        let map =
            NarrowIndexMap::from_words(&self.params.call.options.index_map.pages, words.load16(MAP_OFFSET).0);
        GeneralDestination {
            map,
            indices: Global::new(u64::from(high) << 32 | u64::from(low), all.into()),
            finish_threshold,
            writes_directly: is_direct != 0,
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
        GeneralItemList { mut part, splitter_count, needed }: GeneralItemList,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) {
        let mut winner = SplitterWinner::NONE;
        for_each_winner::<THREADS>(memory.splitter_items.get(), splitter_count, needed, |item| {
            winner = SplitterWinner { slot: part.len + item.rank, preference: item.preference };
        });
        if !self.destination(part.total, &memory.destination).writes_directly {
            if winner.is_some() {
                memory.list.get_mut().store(winner.slot, winner.preference);
            }
            winner = SplitterWinner::NONE;
            part.len = if self.gathers_in_leader() { part.total } else { part.len + needed };
            block::sync();
            self.rematerialize().write_kth(part.total, &memory.list, exchange);
            self.rematerialize().sort_list(part.total, &mut memory.list, &mut memory.sort_memory);
        }
        begin_stage!("write");
        let GeneralDestination { map, indices, finish_threshold, .. } =
            self.destination(part.total, &memory.destination);
        match map {
            Some(map) if const { THREADS < 1024 } => {
                self.write_32_bit_indices::<4>(part, winner, map, indices, &memory.list)
            }
            Some(map) => self.write_32_bit_indices::<2>(part, winner, map, indices, &memory.list),
            None => self.rematerialize().write_generic(part, &memory.list),
        }
        if part.first == 0 && part.total < finish_threshold {
            self.rematerialize().finish_row(part.total);
        }
    }

    /// Writes the listed `part` of the row, whatever the outputs and options are.
    #[inline(always)]
    pub(super) fn write_generic(&self, part: OutputPart, list: &SharedRegion<u32>) {
        let always_first = self.params.call.options.eligibility.forced_first;
        let index = |at| self.listed_index(at, list.get()).wrapping_add(always_first);
        self.whole_row().write_row::<1>(self.output_row(), thread_index(), THREADS, part, index);
    }

    /// Fills the row behind `all` its items, and writes their number.
    #[inline(always)]
    pub(super) fn finish_row(&self, all: u32) {
        self.whole_row().finish_row(self.output_row(), thread_index(), THREADS, all);
    }

    #[inline(always)]
    fn output_row(&self) -> row::OutputRowLayout {
        row::OutputRowLayout { start: self.whole_row().output_start(), stride: 1 }
    }

    /// The index in the window of item `at` of the list.
    #[inline(always)]
    fn listed_index(&self, at: u32, list: ReadOnlyShared<u32>) -> u32 {
        let preference = self.preference();
        preference.index_of(list.load(at).min(preference.max_value()))
    }

    /// Writes the k-th key of the `all` items in the list, if the call asks for it.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind a barrier.
    #[inline(always)]
    pub(super) unsafe fn write_kth(&self, all: u32, list: &SharedRegion<u32>, exchange: &mut GroupExchange) {
        if self.outputs_kth() && all > 0 {
            let index = |at| self.listed_index(at, list.get());
            let ordered = |index| self.params.order.ordered_key(load_key(&self.window(), index));
            exchange.team::<THREADS>().write_kth(&self.window(), all, index, ordered);
        }
    }

    /// Sorts the `all` items in the list, if the call asks for that.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind a barrier.
    #[inline(always)]
    unsafe fn sort_list(&self, all: u32, list: &mut SharedRegion<u32>, ordering: &mut GeneralSortMemory) {
        let list = list.get_mut();
        let preference = self.preference();
        let index = |at| self.listed_index(at, ReadOnlyShared::new(list));
        let ordered = |index| self.params.order.ordered_key(load_key(&self.window(), index));
        if self.sorts_output() && all > 1 {
            let buffer = ordering.sort_buffer::<THREADS>(all);
            // Equal keys are sorted by index.
            let key =
                |_, index| if self.params.call.flags.contains(Flags::SORTED) { ordered(index) } else { 0 };
            buffer.sort(all, preference.max_value(), index, key, BitonicFallback, |at, _, index| {
                list.store(at, preference.for_index(index))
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
    unsafe fn write_32_bit_indices<const N: usize>(
        &self,
        part: OutputPart,
        winner: SplitterWinner,
        map: NarrowIndexMap<'_>,
        indices: Global<u32>,
        list: &SharedRegion<u32>,
    ) {
        let list = list.get();
        let preference = self.preference();
        let index_of = |listed: u32| preference.index_of(listed.min(preference.max_value()));
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        // This entry is on its way while the listed items are written.
        let [entry_of_winner] =
            if winner.is_some() { map.load_entries([index_of(winner.preference)]) } else { [0] };
        // The last threads begin, since the first ones rank.
        let first = thread_index() ^ (THREADS - WARP_SIZE);
        for next in strided(first, part.len, N as u32 * THREADS) {
            // Beyond the end the last item is loaded again: without a branch all loads are in flight
            // together.
            let places: [u32; N] = from_fn(|nth| next + nth as u32 * THREADS);
            let items = places.map(|at| index_of(list.load(at.min(part.len - 1))));
            let to = |nth: usize| u64::from(part.first + next) + nth as u64 * u64::from(THREADS);
            let each_item = |store: &dyn Fn(usize)| {
                (0..N).filter(|&nth| nth == 0 || places[nth] < part.len).for_each(store);
            };
            let entries = map.load_entries(items);
            if writes_keys {
                let (keys, keys_out) = self.rematerialize().load_keys_with_output_row(items);
                each_item(&|nth| keys_out.store(to(nth), keys[nth]));
            }
            each_item(&|nth| indices.store(to(nth), map.translate(items[nth], entries[nth])));
        }
        if winner.is_some() {
            let index = index_of(winner.preference);
            indices.store(winner.slot.into(), map.translate(index, entry_of_winner));
            if writes_keys {
                let ([key], keys_out) = self.rematerialize().load_keys_with_output_row([index]);
                keys_out.store(winner.slot.into(), key);
            }
        }
    }

    /// The keys of these indices in the window, and the row of the output for keys.
    #[inline(always)]
    pub(super) fn load_keys_with_output_row<const N: usize>(&self, indices: [u32; N]) -> ([K; N], Global<K>) {
        let window = self.window();
        let keys = indices.map(|index| window.keys.load(window.range.element(index)));
        (keys, window.keys_out().slice(window.output_start(), window.output_len().into()))
    }
}
