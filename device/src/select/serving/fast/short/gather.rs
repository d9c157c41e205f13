//! The last step for a short row with [sorted](super::super::sorted) output: gathering the items in the
//! leader.

use super::super::JobOutcome;
use super::ShortRowSelection;
use super::memory::ShortRowCounts;
use super::tile::ShortRowTile;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::select::serving::keys::for_each_set_bit;
use crate::select::serving::memory::{FastSortArguments, GatheredCounts};
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::rank::pack_item;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> ShortRowSelection<'_, K, THREADS, IN_CLUSTER> {
    /// Sends the keys in the splitter and all better keys to the leader's `list`. Returns
    /// [`JobOutcome::SORT_GATHERED_ITEMS`] in the leader, and [`JobOutcome::DONE`] in other blocks.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and the splitter must have [few enough keys to
    /// rank](super::splitter::ShortRowSplitter::can_be_ranked).
    #[inline(always)]
    pub(super) unsafe fn gather_in_leader(
        &self,
        counts: &mut ShortRowCounts,
        list: &mut SharedRegion<u64>,
        sort_arguments: &mut FastSortArguments,
    ) -> JobOutcome {
        begin_stage!("gather");
        let Self { row, group, page_entries, splitter, better_mask, splitter_mask, .. } = *self;
        let gathered_counts = GatheredCounts {
            better_count: row.fast_params.k - splitter.missing_items - splitter.needed,
            splitter_count: splitter.count,
            needed: splitter.needed,
        };
        // Returns the index of the key for a bit of this thread's key mask. `page_entries` also records the
        // index of the block's first key.
        let index_of = |bit| {
            page_entries
                .first_index
                .wrapping_add(ShortRowTile::<K, THREADS>::position_in_block(thread::index(), bit))
        };
        // In the leader's list, the items in the splitter come first, and the better items follow.
        if better_mask != 0 {
            let slot_in_block = counts.listed_count.get_mut().fetch_add(0, better_mask.count_ones());
            let mut next_slot = splitter.count + splitter.better_in_earlier_blocks + slot_in_block;
            for_each_set_bit(better_mask, |bit| {
                group.send_to_leader(
                    list,
                    next_slot,
                    pack_item(self.tile.item_value_at_bit(bit), index_of(bit)),
                );
                next_slot += 1;
            });
        }
        for_each_set_bit(splitter_mask, |bit| {
            let slot = splitter.count_in_earlier_blocks + reserve_slots(&mut counts.sent_count, 1);
            group.send_to_leader(
                list,
                slot,
                row.splitter_item(self.tile.item_value_at_bit(bit), index_of(bit)),
            );
        });
        // Save the row for the sort, which runs after this function has returned.
        if thread::index() == THREADS - 1 {
            row.store_header(&mut sort_arguments.row_header);
        }
        gathered_counts.finish_gather(group, list, &mut sort_arguments.gathered_counts)
    }
}
