//! The last step for a long row with [sorted](super::super::sorted) output: gathering the items in the
//! leader.

use super::super::JobOutcome;
use super::super::row::key_to_item_value;
use super::LongRow;
use super::batch::{BATCH_SIZE_WITH_KEYS, LongRowSelection, reserve_better_slots};
use super::memory::LongRowMemory;
use super::pass_outcome::LongRowSplitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::select::serving::memory::{GatheredCounts, SharedCell};
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::rank::pack_item;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Sends the candidates in the splitter and all better candidates to the leader. Returns
    /// [`JobOutcome::SORT_GATHERED_ITEMS`] in the leader, and [`JobOutcome::DONE`] in other blocks.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the splitter of [`READY_TO_RANK`].
    ///
    /// [`READY_TO_RANK`]: super::pass_outcome::PassOutcome::READY_TO_RANK
    #[inline(always)]
    pub(super) unsafe fn gather_in_leader(
        &self,
        splitter: LongRowSplitter,
        LongRowMemory { bound, counts, gathered_items: list, slots, .. }: &mut LongRowMemory,
        stored_counts: &mut SharedCell<GatheredCounts>,
    ) -> JobOutcome {
        begin_stage!("gather");
        let (row, group) = (&self.row, self.group());
        let LongRowSplitter { count: splitter_count, needed, .. } = splitter;
        let gathered_counts = GatheredCounts {
            better_count: row.fast_params.k - splitter.missing_items() - needed,
            splitter_count,
            needed,
        };
        // In the leader's list, the items in the splitter come first, and the better items follow.
        let first_better_slot = splitter_count + splitter.better_in_earlier_blocks;
        let selection = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        // Narrowing the splitter overwrites the stored keys, which must then be reloaded from the row.
        let keys_were_replaced = bound.filter.load().keys_were_replaced;
        self.for_each_batch::<BATCH_SIZE_WITH_KEYS>(selection, |batch| {
            let keys = if keys_were_replaced {
                row.load_normalized_keys(batch.map(|candidate| candidate.index))
            } else {
                batch.map(|candidate| candidate.key)
            };
            let better_slots = reserve_better_slots(batch, &mut counts.listed_count);
            for i in 0..BATCH_SIZE_WITH_KEYS {
                // The lower half of a packed item is the index for a better candidate. For a candidate in the
                // splitter it is the tie-break preference, because the sort must still decide among ties.
                let (value, index) = (key_to_item_value(keys[i]), batch[i].index);
                if batch[i].is_better {
                    group.send_to_leader(list, first_better_slot + better_slots[i], pack_item(value, index));
                }
                if batch[i].is_in_splitter {
                    let slot = splitter.count_in_earlier_blocks + reserve_slots(&mut counts.sent_count, 1);
                    group.send_to_leader(list, slot, row.splitter_item(value, index));
                }
            }
        });
        gathered_counts.finish_gather(group, list, stored_counts)
    }
}
