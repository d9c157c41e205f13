//! Writes a block's list of selected items to the output row.
//!
//! One warp calls `prepare_write` while the others start loading keys. After the selection, `write` ranks the
//! splitter's items, sorts the list if the call asks for that, and writes it.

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

/// The offset in [`GeneralMemory::destination`] of the four words of a [`NarrowIndexMap`].
const MAP_OFFSET: u32 = 0;
/// The offset in [`GeneralMemory::destination`] of the other fields of a [`GeneralDestination`]: the address
/// of `indices` (two words), `finish_threshold` and `writes_directly`.
const OUTPUT_OFFSET: u32 = 4;

/// A selected item from the splitter, which the thread that ranked it also writes.
#[derive(Clone, Copy)]
struct SplitterWinner {
    /// The item's position in the output row.
    position: u32,
    preference: u32,
}

impl SplitterWinner {
    const NONE: Self = Self { position: u32::MAX, preference: 0 };

    #[inline(always)]
    fn is_some(self) -> bool {
        self.position != Self::NONE.position
    }
}

/// Where and how a row's indices are written, as [`GeneralRow::prepare_write`] has determined.
pub(super) struct GeneralDestination<'p> {
    /// The translation of the indices by an offset or a page table, in 32-bit arithmetic. It is `Some` only
    /// for the output that inference servers ask for: 32-bit indices, with or without keys.
    pub(super) map: Option<NarrowIndexMap<'p>>,
    /// The output row of indices. It is valid only if `map` is `Some`.
    pub(super) indices: Global<u32>,
    /// A row with fewer selected items than this needs a call of [`GeneralRow::finish_row`].
    pub(super) finish_threshold: u32,
    /// Whether items can be written straight to the output, without being stored in the list first. These
    /// items are the selected items of the splitter or, in the kernel for output in index order, all items
    /// once they are sorted. This requires a `map`, and that no later step, such as a sort by key, reads the
    /// list.
    pub(super) writes_directly: bool,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns whether the call sorts its output, by key or by index.
    #[inline(always)]
    fn sorts_output(&self) -> bool {
        self.params.call.flags.intersects(Flags::SORTED.union(Flags::BY_INDEX))
    }

    /// Returns whether the call asks for the k-th key, or for the number of keys that are better than it.
    #[inline(always)]
    fn outputs_kth(&self) -> bool {
        self.params.call.options.kth_keys | self.params.call.options.better_counts != 0
    }

    /// Returns whether all items are sent to the leader, which then writes the row alone.
    #[inline(always)]
    pub(super) fn gathers_in_leader(&self) -> bool {
        IS_ASCENDING || self.sorts_output() | self.outputs_kth()
    }

    /// Computes and stores the row's [`GeneralDestination`], and prefetches the row's page table entries. One
    /// warp calls this, and a barrier must follow.
    #[inline(always)]
    pub(super) fn prepare_write(&self, destination: &mut SharedRegion<u32>) {
        let call = &self.params.call;
        let options = &self.params.call.options;
        let whole_row = self.whole_row();
        let map = SegmentIndexMap::new(&options.index_map, whole_row.id);
        let keys_per_block = self.group.portion_per_block(whole_row.len());
        map.prefetch(self.group.rank * keys_per_block, keys_per_block, lane());
        let has_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        // The narrow map is used only for 32-bit indices, without untranslated ("raw") indices and without
        // keys that an option forces into the result.
        let map = map.to_narrow_words(
            has_indices
                && options.raw_indices == 0
                && options.eligibility.forced_first | options.eligibility.forced_last == 0,
        );
        let padded_len = if call.flags.contains(Flags::FILL) {
            options.fill_len.max(whole_row.output_len().into())
        } else {
            0
        };
        let finish_threshold =
            if options.item_counts == 0 { padded_len.min(u32::MAX.into()) as u32 } else { u32::MAX };
        let indices = call.values_out.wrapping_add(whole_row.output_start().wrapping_mul(4));
        let needs_list = if IS_ASCENDING { self.outputs_kth() } else { self.gathers_in_leader() };
        let writes_directly = NarrowIndexMap::are_valid_words(map) && !needs_list;
        if lane() == 0 {
            let words = destination.get_mut();
            words.store16(MAP_OFFSET, Vec16(map));
            words.store16(
                OUTPUT_OFFSET,
                Vec16([indices as u32, (indices >> 32) as u32, finish_threshold, writes_directly.into()]),
            );
        }
    }

    /// Loads the [`GeneralDestination`] of a row with `total` selected items.
    ///
    /// # Safety
    ///
    /// A barrier must have followed [`prepare_write`](Self::prepare_write), and the output row must have
    /// space for `total` items.
    #[inline(always)]
    pub(super) unsafe fn destination(
        &self,
        total: u32,
        destination: &SharedRegion<u32>,
    ) -> GeneralDestination<'_> {
        let words = destination.get();
        let Vec16([low, high, finish_threshold, writes_directly]) = words.load16(OUTPUT_OFFSET);
        let map =
            NarrowIndexMap::from_words(&self.params.call.options.index_map.pages, words.load16(MAP_OFFSET).0);
        GeneralDestination {
            map,
            indices: Global::new(u64::from(high) << 32 | u64::from(low), total.into()),
            finish_threshold,
            writes_directly: writes_directly != 0,
        }
    }

    /// Ranks the splitter's items, and writes this block's part of the output row.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, with the [`GeneralItemList`] that describes the
    /// block's list.
    #[inline(always)]
    pub(super) unsafe fn write(
        &self,
        GeneralItemList { mut part, splitter_count, needed }: GeneralItemList,
        memory: &mut GeneralMemory,
        exchange: &mut GroupExchange,
    ) {
        let mut winner = SplitterWinner::NONE;
        for_each_winner::<THREADS>(memory.splitter_items.get(), splitter_count, needed, |item| {
            winner = SplitterWinner { position: part.len + item.rank, preference: item.preference };
        });
        // Unless each thread can write its winner straight to the output, add the winners to the list.
        if !self.destination(part.total, &memory.destination).writes_directly {
            if winner.is_some() {
                memory.list.get_mut().store(winner.position, winner.preference);
            }
            winner = SplitterWinner::NONE;
            part.len = if self.gathers_in_leader() { part.total } else { part.len + needed };
            block::sync();
            // `rematerialize` makes each step reload the parameters, so that they occupy no registers before
            // it.
            self.rematerialize().write_kth(part.total, &memory.list, exchange);
            self.rematerialize().sort_list(part.total, &mut memory.list, &mut memory.sort_memory);
        }
        begin_stage!("write");
        let GeneralDestination { map, indices, finish_threshold, .. } =
            self.destination(part.total, &memory.destination);
        // A thread handles four items at a time, or only two in a block of 1,024 threads.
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

    /// Writes the items in `list` to `part` of the output row. This supports all outputs and options.
    #[inline(always)]
    pub(super) fn write_generic(&self, part: OutputPart, list: &SharedRegion<u32>) {
        // The listed indices are relative to the window, which starts after the first `forced_first` keys.
        let forced_first = self.params.call.options.eligibility.forced_first;
        let index = |position| self.listed_index(position, list.get()).wrapping_add(forced_first);
        // The 1 is the number of items that a thread handles at a time.
        self.whole_row().write_row::<1>(self.output_row(), thread_index(), THREADS, part, index);
    }

    /// Pads the output row after its `total` items, and writes the number of items, if the call asks for
    /// either.
    #[inline(always)]
    pub(super) fn finish_row(&self, total: u32) {
        self.whole_row().finish_row(self.output_row(), thread_index(), THREADS, total);
    }

    #[inline(always)]
    fn output_row(&self) -> row::OutputRowLayout {
        row::OutputRowLayout { start: self.whole_row().output_start(), stride: 1 }
    }

    /// Returns the index within the window of the item at `position` in the list.
    #[inline(always)]
    fn listed_index(&self, position: u32, list: ReadOnlyShared<u32>) -> u32 {
        let preference = self.preference();
        preference.index_of(list.load(position).min(preference.max_value()))
    }

    /// Writes the k-th key, which is the worst of the `total` listed items, and the number of better keys, if
    /// the call asks for them.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after a barrier that follows the last write to the
    /// list.
    #[inline(always)]
    pub(super) unsafe fn write_kth(
        &self,
        total: u32,
        list: &SharedRegion<u32>,
        exchange: &mut GroupExchange,
    ) {
        if self.outputs_kth() && total > 0 {
            let index = |position| self.listed_index(position, list.get());
            let ordered = |index| self.params.order.ordered_key(load_key(&self.window(), index));
            exchange.team::<THREADS>().write_kth(&self.window(), total, index, ordered);
        }
    }

    /// Sorts the `total` listed items by key or by index, if the call asks for either.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after a barrier that follows the last write to the
    /// list.
    #[inline(always)]
    unsafe fn sort_list(
        &self,
        total: u32,
        list: &mut SharedRegion<u32>,
        sort_memory: &mut GeneralSortMemory,
    ) {
        let list = list.get_mut();
        let preference = self.preference();
        let index = |position| self.listed_index(position, ReadOnlyShared::new(list));
        let ordered = |index| self.params.order.ordered_key(load_key(&self.window(), index));
        if self.sorts_output() && total > 1 {
            let buffer = sort_memory.sort_buffer::<THREADS>(total);
            // The sort orders equal keys by index, so a constant key sorts the whole list by index.
            let key =
                |_, index| if self.params.call.flags.contains(Flags::SORTED) { ordered(index) } else { 0 };
            buffer.sort(total, preference.max_value(), index, key, BitonicFallback, |position, _, index| {
                list.store(position, preference.for_index(index))
            });
            block::sync();
        }
    }

    /// Writes the items in `list` and this thread's `winner` as 32-bit indices, with or without keys, which
    /// is the output that inference servers ask for. Each thread handles `N` items at a time. This takes a
    /// third of the instructions of [`write_generic`](Self::write_generic).
    ///
    /// # Safety
    ///
    /// `indices` must be the output row, and both `part` and the `winner`, if any, must be within it.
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
        let index_of =
            |item_preference: u32| preference.index_of(item_preference.min(preference.max_value()));
        let writes_keys = self.params.call.flags.contains(Flags::WRITE_KEYS);
        // The winner's page table entry is loaded first, so that it arrives while the listed items are
        // written.
        let [winner_entry] =
            if winner.is_some() { map.load_entries([index_of(winner.preference)]) } else { [0] };
        // The XOR reverses the order of the warps, and keeps the order of the lanes. The last warps take the
        // first items, because the first warps are busy ranking the splitter's items.
        let first = thread_index() ^ (THREADS - WARP_SIZE);
        for batch_start in strided(first, part.len, N as u32 * THREADS) {
            // Positions past the end load the last item again. This avoids a branch, so all loads are in
            // flight together.
            let positions: [u32; N] = from_fn(|i| batch_start + i as u32 * THREADS);
            let items = positions.map(|position| index_of(list.load(position.min(part.len - 1))));
            let output_position =
                |i: usize| u64::from(part.first + batch_start) + i as u64 * u64::from(THREADS);
            let for_each_item = |store: &dyn Fn(usize)| {
                (0..N).filter(|&i| i == 0 || positions[i] < part.len).for_each(store);
            };
            let entries = map.load_entries(items);
            if writes_keys {
                let (keys, keys_out) = self.rematerialize().load_keys_with_output_row(items);
                for_each_item(&|i| keys_out.store(output_position(i), keys[i]));
            }
            for_each_item(&|i| indices.store(output_position(i), map.translate(items[i], entries[i])));
        }
        if winner.is_some() {
            let index = index_of(winner.preference);
            indices.store(winner.position.into(), map.translate(index, winner_entry));
            if writes_keys {
                let ([key], keys_out) = self.rematerialize().load_keys_with_output_row([index]);
                keys_out.store(winner.position.into(), key);
            }
        }
    }

    /// Loads the keys at `indices` in the window. Also returns the output row to which the keys are written.
    #[inline(always)]
    pub(super) fn load_keys_with_output_row<const N: usize>(&self, indices: [u32; N]) -> ([K; N], Global<K>) {
        let window = self.window();
        let keys = indices.map(|index| window.keys.load(window.range.element(index)));
        (keys, window.keys_out().slice(window.output_start(), window.output_len().into()))
    }
}
