//! From the splitter to the output row. Each block lists and writes its own items, and only the keys of the splitter travel to the leader.
//!
//! Sorted output and the k-th key need all items in one place. The blocks then send their lists to the leader, which writes alone.

use super::fill::{Slots, load_key};
use super::search::Splitter;
use super::{Memory, Row, lane, own, shared};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, begin_stage, block, opaque, warp};
use crate::output::index_map::{NarrowMap, SegmentMap};
use crate::output::row::{self, Part};
use crate::output::team::Team;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::set::Set;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use crate::stages::sort::{ITEMS, SortBuffer};
use cluster_topk_abi::params::{Flags, ValueKind};

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// The preferences of the items that this block writes.
    #[inline(always)]
    fn listed(&self) -> Shared<u32> {
        let memory = &self.params.plan.memory;
        // SAFETY: `list` ends where `slots` begins.
        unsafe { shared(memory.list, (memory.slots - memory.list) / 4) }
    }

    #[inline(always)]
    fn is_ordered(&self) -> bool {
        self.params.call.flags.intersects(Flags::SORTED.union(Flags::BY_INDEX))
    }

    #[inline(always)]
    fn tells_kth(&self) -> bool {
        self.params.call.options.kth_keys | self.params.call.options.better_counts != 0
    }

    /// Finds where the indices of row `number` go and what becomes of them, and asks for its entries of the page table. One warp does, while the
    /// others wait for the length of the row.
    #[inline(always)]
    pub(super) fn prepare_write(&self, number: u64) {
        if own() < THREADS - WARP {
            return;
        }
        let (call, options) = (&self.params.call, &self.params.call.options);
        let (map, share) = (SegmentMap::of(&options.map, number), self.group.share(call.size.max as u32));
        map.prefetch(self.group.rank * share, share, lane());
        let has_indices = matches!(call.value_kind, ValueKind::IndexU32 | ValueKind::IndexI32);
        let is_narrow =
            has_indices && options.raw_indices == 0 && options.eligible.first | options.eligible.last == 0;
        if lane() == 0 {
            // SAFETY: `MAP` has four words.
            unsafe { shared::<u32>(Memory::MAP, 4) }.store16(0, Vec16(map.narrow(is_narrow)));
        }
    }

    /// Lists the first keys in the leader, if all keys are selected, or none.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and the list has room for the items of the window.
    #[inline(always)]
    pub(super) unsafe fn list_first(&self, window: &Segment<'_, K>) -> Part {
        let (count, preference) = (window.selected(), Preference::of(window.flags(), window.len()));
        strided(own(), count, THREADS).for_each(|at| self.listed().store(at, preference.of_index(at)));
        block::sync();
        Part { first: self.reader().rank, len: if self.reader().rank == 0 { count } else { 0 }, all: count }
    }

    /// Lists the `all` best items of the group, the last of which lies in the splitter. Returns the part that this block writes.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that [`search`](Self::search) has found in these slots.
    #[inline(always)]
    pub(super) unsafe fn list(&self, slots: Slots, splitter: Splitter, all: u32) -> Part {
        begin_stage!("list");
        let (list, group) = (self.listed(), self.group);
        let (undecided, listed) =
            (shared::<u64>(Memory::UNDECIDED, Memory::ranked(THREADS)), self.counter(Memory::LISTED));
        let (preference, values) = (self.preference(), self.slots());
        let preference_of = |at| {
            if slots.are_adjacent {
                preference.of_index(slots.first.wrapping_add(at))
            } else {
                values.load(self.params.plan.capacity + at)
            }
        };
        for first in strided(4 * own(), slots.count, 32 * THREADS) {
            // A bit for each of up to 32 slots. Those of the last four are the lowest.
            let (mut better, mut within, mut last) = (0u32, 0u32, first);
            for at in strided(first, slots.count.min(first + 32 * THREADS), 4 * THREADS) {
                let four = values.load16(at).0;
                better = better << 4 | Set::matching(&four, |value| value < splitter.least).low_word();
                within = within << 4 | Set::matching(&four, |value| value <= splitter.greatest).low_word();
                last = at;
            }
            let slot_of = |bit: u32| last + bit - opaque(bit / 4) * (4 * THREADS + 4);
            let mut next = listed.fetch_add(0, better.count_ones());
            each_bit(better, |bit| {
                list.store(next, preference_of(slot_of(bit)));
                next += 1;
            });
            each_bit(within & !better, |bit| {
                let (at, place) = (slot_of(bit), splitter.ahead + self.counter(Memory::SENT).fetch_add(0, 1));
                group.send(undecided, place, u64::from(values.load(at)) << 32 | u64::from(preference_of(at)));
            });
        }
        // Keys that are read again may have changed, so no count of the search can be trusted from here on.
        self.afresh().each_unread(slots, &splitter, |value, preference| {
            if value < splitter.least {
                let at = listed.fetch_add(0, 1);
                if at < all {
                    list.store(at, preference);
                }
            } else if value <= splitter.greatest {
                let place = splitter.ahead + self.counter(Memory::SENT).fetch_add(0, 1);
                if place < undecided.len() {
                    group.send(undecided, place, u64::from(value) << 32 | u64::from(preference));
                }
            }
        });
        // The leader's items come first, with those of the splitter.
        let (first, is_gathered) =
            ((splitter.rank + splitter.better_ahead).min(all), self.is_ordered() || self.tells_kth());
        let own_items = || listed.load(0).min(all - first);
        if is_gathered && group.rank > 0 {
            block::sync();
            strided(own(), own_items(), THREADS).for_each(|at| group.send(list, first + at, list.load(at)));
        }
        group.sync();
        let own_items = own_items();
        if group.rank > 0 {
            return Part { first: first.max(1), len: if is_gathered { 0 } else { own_items }, all };
        }
        let count = splitter.count.min(undecided.len());
        rank_undecided::<THREADS>(undecided, count, splitter.rank, |rank, _, preference| {
            list.store(own_items + rank, preference)
        });
        block::sync();
        Part { first: 0, len: if is_gathered { all } else { own_items + splitter.rank }, all }
    }

    /// Writes this block's part of the row.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the part that the block has listed.
    #[inline(always)]
    pub(super) unsafe fn write(&self, part: Part) {
        let (list, preference) = (self.listed(), self.preference());
        let index = |at| preference.index_of(list.load(at).min(preference.greatest()));
        let ordered = |index| self.params.order.ordered(load_key(&self.window(), index));
        if self.tells_kth() && part.all > 0 {
            Team::<THREADS, false>::new().write_kth(&self.window(), part.all, index, ordered);
        }
        if self.is_ordered() && part.all > 1 {
            let buffer = SortBuffer::<u32, THREADS, ITEMS>::carve(self.params.plan.memory.slots, part.all);
            // Equal keys are sorted by index.
            let key =
                |_, index| if self.params.call.flags.contains(Flags::SORTED) { ordered(index) } else { 0 };
            buffer.sort(part.all, preference.greatest(), index, key, |at, _, index| {
                list.store(at, preference.of_index(index))
            });
            block::sync();
        }
        begin_stage!("write");
        let row = || row::Row { first: self.whole().row(), step: 1 };
        if part.len == 0 || !self.write_narrow(part, index) {
            let always_first = self.params.call.options.eligible.first;
            self.whole()
                .write_row::<1>(row(), own(), THREADS, part, |at| index(at).wrapping_add(always_first));
        }
        if part.first == 0 {
            self.whole().finish_row(row(), own(), THREADS, part.all);
        }
    }

    /// Writes the items, and returns true, if they are what servers ask for: indices of 32 bits, with or without keys. That takes a third of the
    /// instructions.
    ///
    /// # Safety
    ///
    /// `part` lies within the output row, and `index` gives keys of the window. A barrier has followed [`prepare_write`](Self::prepare_write).
    #[inline(always)]
    unsafe fn write_narrow(&self, part: Part, index: impl Fn(u32) -> u32) -> bool {
        let (window, words) = (&self.window(), shared::<u32>(Memory::MAP, 4).load16(0).0);
        let Some(map) = NarrowMap::of_words(&self.params.call.options.map.pages, words) else { return false };
        let first = window.row().wrapping_add(part.first.into());
        let (keys_out, indices_out) = (
            window.keys_out().slice(first, part.len.into()),
            window.values_out::<u32>().slice(first, part.len.into()),
        );
        for next in strided(own(), part.len, 4 * THREADS) {
            // Beyond the end the last item is loaded again: without a branch all loads are in flight together.
            let places = [0, 1, 2, 3].map(|nth| next + nth * THREADS);
            let indices = places.map(|at| index(at.min(part.len - 1)));
            let (keys_out, indices_out) =
                (keys_out.slice(next.into(), u64::MAX), indices_out.slice(next.into(), u64::MAX));
            let written = |store: &dyn Fn(usize)| {
                (0..4).for_each(|nth| {
                    if nth == 0 || places[nth] < part.len {
                        store(nth)
                    }
                })
            };
            let mapped = map.of_four(indices);
            if window.flags().contains(Flags::WRITE_KEYS) {
                let keys = indices.map(|index| window.keys.load(window.range.element(index)));
                written(&|nth| keys_out.store(nth as u64 * u64::from(THREADS), keys[nth]));
            }
            written(&|nth| indices_out.store(nth as u64 * u64::from(THREADS), mapped[nth]));
        }
        true
    }
}

/// Calls `each` with the rank, the place and the preference of the `wanted` best of `count` items.
///
/// # Safety
///
/// All threads of the block call it together.
#[inline(always)]
pub(super) unsafe fn rank_undecided<const THREADS: u32>(
    undecided: Shared<u64>,
    count: u32,
    wanted: u32,
    each: impl Fn(u32, u32, u32),
) {
    begin_stage!("rank");
    // Eight lanes for each item.
    for first in strided(own() / WARP * 4, count, const { THREADS / 8 }) {
        let at = first + lane() / 8;
        let item = undecided.load(at.min(count - 1));
        let before = strided(lane() % 8, count, 8).map(|other| u32::from(undecided.load(other) < item)).sum();
        let rank = [1, 2, 4]
            .into_iter()
            .fold(before, |sum: u32, lanes| sum + warp::shuffle_xor(warp::ALL, sum, lanes));
        if lane().is_multiple_of(8) && at < count && rank < wanted {
            each(rank, at, item as u32);
        }
    }
}

/// Calls `each` with the number of each bit that is set.
#[inline(always)]
pub(super) fn each_bit(mut bits: u32, mut each: impl FnMut(u32)) {
    while bits != 0 {
        // Opaque, so that the assembler sees the one instruction that finds the highest bit.
        let bit = 31 - opaque(bits.leading_zeros());
        each(bit);
        bits ^= 1u32.wrapping_shl(bit);
    }
}
