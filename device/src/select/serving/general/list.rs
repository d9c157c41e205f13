//! Collects the selected items once the splitter is known.
//!
//! Each block adds its items that are better than the splitter to its own list. Only the items within the
//! splitter are sent to the leader, which ranks them.
//!
//! If the call sorts its output by key or by index, or asks for the k-th key, one block needs all items. The
//! blocks then also send their lists to the leader.

use super::super::JobOutcome;
use super::super::keys::for_each_set_bit;
use super::super::rank::pack_item;
use super::fill::GeneralSlots;
use super::memory::{GeneralCounts, GeneralMemory};
use super::splitter::GeneralSplitter;
use super::{GeneralRow, thread_index};
use crate::arch::{begin_stage, block, opaque};
use crate::output::row::OutputPart;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::policy::ServingMemory;

/// Describes the items that a block must write.
#[derive(Clone, Copy)]
pub(super) struct GeneralItemList {
    /// The part of the output row that receives the items that this block has listed. It is empty if the
    /// block has sent them to the leader.
    pub(super) part: OutputPart,
    /// The number of the splitter's items that the block has received. Only the leader receives any.
    pub(super) splitter_count: u32,
    /// How many of the splitter's items are selected. In the output they follow the items in the block's
    /// list.
    pub(super) needed: u32,
}

impl GeneralItemList {
    /// Returns the list of a block that has nothing to write, and whose job continues with the outcome
    /// `next`.
    ///
    /// The outcome is stored in the field `needed`, because an enum with fields would take more registers.
    #[inline(always)]
    pub(super) const fn without_work(next: JobOutcome) -> Self {
        // A part that is empty and does not start at 0 makes `has_work` false.
        Self { needed: next.0, ..Self::without_splitter(OutputPart { first: 1, len: 0, total: 0 }) }
    }

    /// Returns the job's next outcome. This is valid only if [`has_work`](Self::has_work) is false. A block
    /// that simply has no items has a `needed` of 0, which is [`JobOutcome::DONE`].
    #[inline(always)]
    pub(super) const fn outcome(&self) -> JobOutcome {
        JobOutcome(self.needed)
    }

    #[inline(always)]
    pub(super) const fn without_splitter(part: OutputPart) -> Self {
        Self { part, splitter_count: 0, needed: 0 }
    }

    /// Returns whether the block has anything to write. The block whose part starts at position 0 always
    /// does, because it must pad the output row and write the item count even if no item is selected.
    #[inline(always)]
    pub(super) fn has_work(&self) -> bool {
        self.part.len > 0 || self.part.first == 0
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Lists the selected keys of a row that needs no search, because either all keys of its
    /// [window](Self::window) are selected, or none.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no other block may work on the row.
    #[inline(always)]
    pub(super) unsafe fn list_first_keys(&self, list: &mut SharedRegion<u32>) -> GeneralItemList {
        let count = self.window().selected_count();
        let preference = self.preference();
        let list = list.get_mut();
        strided(thread_index(), count, THREADS)
            .for_each(|index| list.store(index, preference.for_index(index)));
        block::sync();
        GeneralItemList::without_splitter(OutputPart::whole(count))
    }

    /// Lists this block's items that are better than `splitter`, and sends its items within `splitter` to the
    /// leader. `total` is the number of items that the whole group selects.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the splitter that the search found for these
    /// `slots`.
    #[inline(always)]
    pub(super) unsafe fn list_selected(
        &self,
        slots: GeneralSlots,
        splitter: GeneralSplitter,
        total: u32,
        GeneralMemory { counts, splitter_items, list, slot_region, .. }: &mut GeneralMemory,
    ) -> GeneralItemList {
        begin_stage!("list");
        if slots.are_contiguous {
            self.list_resident(slots, &splitter, slot_region, counts, list, splitter_items);
        } else {
            let slot_region = slot_region.get();
            let mut dispatch = self.item_dispatcher(&splitter, total, counts, list, splitter_items);
            // The items are either in the slots or in global memory, so only one of the two loops below
            // visits any.
            let preferences = slot_region.slice(self.params.plan.slot_capacity, slots.count);
            strided(thread_index(), slots.count, THREADS)
                .for_each(|i| dispatch(slot_region.load(i), preferences.load(i)));
            self.for_each_reread_key(slots, &splitter, dispatch);
        }
        let group = self.group;
        // The output begins with the leader's list and the splitter's selected items, of which there are
        // `splitter.rank`. The other blocks' lists follow.
        let first = (splitter.rank + splitter.better_in_earlier_blocks).min(total);
        let block_item_count = || counts.listed_count.get().load(0).min(total - first);
        let sends_list = group.rank > 0 && self.gathers_in_leader();
        if sends_list {
            block::sync();
            strided(thread_index(), block_item_count(), THREADS).for_each(|i| {
                let preference = list.get().load(i);
                group.send_to_leader(list, first + i, preference);
            });
        }
        group.sync();
        if group.rank > 0 {
            // Only the leader's part may start at 0; see `has_work`.
            return GeneralItemList::without_splitter(OutputPart {
                first: first.max(1),
                len: if sends_list { 0 } else { block_item_count() },
                total,
            });
        }
        let splitter_count = splitter.count.min(ServingMemory::max_ranked_keys(THREADS));
        GeneralItemList {
            part: OutputPart { first: 0, len: block_item_count(), total },
            splitter_count,
            needed: splitter.rank,
        }
    }

    /// Returns a closure that takes an item's [value](GeneralSplitter) and preference. The closure lists an
    /// item that is better than `splitter`, sends an item within `splitter` to the leader, and drops any
    /// other item.
    ///
    /// # Safety
    ///
    /// The conditions of [`list_selected`](Self::list_selected) apply.
    #[inline(always)]
    unsafe fn item_dispatcher(
        &self,
        splitter: &GeneralSplitter,
        total: u32,
        counts: &mut GeneralCounts,
        list: &mut SharedRegion<u32>,
        splitter_items: &mut SharedRegion<u64>,
    ) -> impl FnMut(u32, u32) {
        let (list, listed_count, sent_count) =
            (list.get_mut(), counts.listed_count.get_mut(), counts.sent_count.get_mut());
        // Keys that are reread may have changed since the search counted them, so every position is checked.
        move |value, preference| {
            if value < splitter.min {
                let position = listed_count.fetch_add(0, 1);
                if position < total {
                    list.store(position, preference);
                }
            } else if value <= splitter.max {
                let position = splitter.count_in_earlier_blocks + sent_count.fetch_add(0, 1);
                if position < ServingMemory::max_ranked_keys(THREADS) {
                    self.group.send_to_leader(splitter_items, position, pack_item(value, preference));
                }
            }
        }
    }

    /// Lists the items of a resident row that are better than `splitter`, and sends those within it to the
    /// leader.
    ///
    /// Usually only a small fraction of the keys is selected. A thread therefore first builds bitmasks for up
    /// to 32 slots, and then visits only the flagged slots.
    ///
    /// # Safety
    ///
    /// The conditions of [`list_selected`](Self::list_selected) apply.
    #[inline(always)]
    unsafe fn list_resident(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        slot_region: &SharedRegion<u32>,
        counts: &mut GeneralCounts,
        list: &mut SharedRegion<u32>,
        splitter_items: &mut SharedRegion<u64>,
    ) {
        let (slot_region, list) = (slot_region.get(), list.get_mut());
        let preference = self.preference();
        let preference_of = |slot| preference.for_index(slots.first_index.wrapping_add(slot));
        for first in strided(4 * thread_index(), slots.count, 32 * THREADS) {
            // Each mask has a bit for each of up to 32 slots. The four slots that are loaded last get the
            // lowest bits.
            let mut better_mask = 0u32;
            let mut within_or_better_mask = 0u32;
            let mut last_loaded = first;
            for slot in strided(first, slots.count.min(first + 32 * THREADS), 4 * THREADS) {
                let four_values = slot_region.load16(slot).0;
                better_mask = better_mask << 4
                    | ItemSet::matching(&four_values, |value| value < splitter.min).low_word();
                within_or_better_mask = within_or_better_mask << 4
                    | ItemSet::matching(&four_values, |value| value <= splitter.max).low_word();
                last_loaded = slot;
            }
            // Bits 0 to 3 stand for the four slots from `last_loaded` on, bits 4 to 7 for the four slots that
            // are `4 * THREADS` earlier, and so on.
            let slot_of = |bit: u32| last_loaded + bit - opaque(bit / 4) * (4 * THREADS + 4);
            let mut next_position = counts.listed_count.get_mut().fetch_add(0, better_mask.count_ones());
            for_each_set_bit(better_mask, |bit| {
                list.store(next_position, preference_of(slot_of(bit)));
                next_position += 1;
            });
            for_each_set_bit(within_or_better_mask & !better_mask, |bit| {
                let item = pack_item(slot_region.load(slot_of(bit)), preference_of(slot_of(bit)));
                let position = splitter.count_in_earlier_blocks + counts.sent_count.get_mut().fetch_add(0, 1);
                self.group.send_to_leader(splitter_items, position, item);
            });
        }
    }
}
