//! The last step for a short row whose items may be written in any order.

use super::super::output::KEY_TO_RELOAD;
use super::super::row::item_value_to_key;
use super::ShortRowSelection;
use super::memory::ShortRowMemory;
use super::tile::ShortRowTile;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::select::serving::keys::for_each_set_bit;
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::rank::for_each_winner;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> ShortRowSelection<'_, K, THREADS, IN_CLUSTER> {
    /// Writes the selected keys. Each block writes its keys that are better than the splitter, and the leader
    /// ranks the keys in the splitter and writes the winners.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and the splitter must have [few enough keys to
    /// rank](super::splitter::ShortRowSplitter::can_be_ranked).
    #[inline(always)]
    pub(super) unsafe fn write_in_any_order(
        &self,
        ShortRowMemory {
            counts, splitter_items, translated_indices, list, page_entries: cached_entries, ..
        }: &mut ShortRowMemory,
    ) {
        begin_stage!("list");
        let Self { row, group, page_entries, splitter, .. } = *self;
        let thread_index = thread::index();
        // Returns the index of the key for a bit of a thread's key mask. `page_entries` also records the
        // index of the block's first key.
        let index_of = |thread_index, bit| {
            page_entries
                .first_index
                .wrapping_add(ShortRowTile::<K, THREADS>::position_in_block(thread_index, bit))
        };
        let list = list.get_mut();
        let mut next_slot = if self.better_mask == 0 {
            0
        } else {
            counts.listed_count.get_mut().fetch_add(0, self.better_mask.count_ones())
        };
        // The list entry of a better key is `thread_index << 5 | bit`, where `bit` is the key's bit in the
        // thread's key mask.
        for_each_set_bit(self.better_mask, |bit| {
            list.store(next_slot, thread_index << 5 | bit);
            next_slot += 1;
        });
        for_each_set_bit(self.splitter_mask, |bit| {
            let index = index_of(thread_index, bit);
            let slot = splitter.count_in_earlier_blocks + reserve_slots(&mut counts.sent_count, 1);
            group.send_to_leader(
                splitter_items,
                slot,
                row.splitter_item(self.tile.item_value_at_bit(bit), index),
            );
            group.send_to_leader(translated_indices, slot, page_entries.translate(index, cached_entries));
        });
        let output = row.output();
        // Write the better keys while waiting for the other blocks' items to reach the leader.
        group.sync_overlapping(|| {
            begin_stage!("write");
            // The winners take the first slots of the output row, and the better keys follow. The threads
            // take the list in reverse thread order, because the first threads do the ranking afterwards.
            for i in strided(THREADS - 1 - thread_index, counts.listed_count.get().load(0), THREADS) {
                let thread_and_bit = list.load(i);
                let index = index_of(thread_and_bit >> 5, thread_and_bit & 31);
                output.write(
                    splitter.needed + splitter.better_in_earlier_blocks + i,
                    index,
                    page_entries.translate(index, cached_entries),
                    KEY_TO_RELOAD,
                );
            }
        });
        if group.rank == 0 {
            for_each_winner::<THREADS>(splitter_items.get(), splitter.count, splitter.needed, |item| {
                output.write(
                    item.rank,
                    row.preference().index_of(item.preference),
                    translated_indices.get().load(item.slot),
                    item_value_to_key(item.value),
                );
            });
        }
    }
}
