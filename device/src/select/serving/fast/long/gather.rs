//! The end of the path for long rows, if the items are [sorted](super::super::sorted).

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
    /// Sends the leader the keys that are better than the splitter, and those in it.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    pub(super) unsafe fn gather_in_leader(
        &self,
        splitter: LongRowSplitter,
        LongRowMemory { bound, counts, gathered_items: list, slots, .. }: &mut LongRowMemory,
        note: &mut SharedCell<GatheredCounts>,
    ) -> JobOutcome {
        begin_stage!("gather");
        let (row, group) = (&self.row, self.group());
        let LongRowSplitter { count: splitter_count, needed, .. } = splitter;
        let gathering = GatheredCounts {
            better_count: row.fast_params.k - splitter.missing_items() - needed,
            splitter_count,
            needed,
        };
        let first_better = splitter_count + splitter.better_in_earlier_blocks;
        let decided = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        let has_lost_keys = bound.filter.load().keys_were_replaced;
        self.for_each_batch::<BATCH_SIZE_WITH_KEYS>(decided, |batch| {
            let keys = if has_lost_keys {
                row.load_normalized_keys(batch.map(|one| one.index))
            } else {
                batch.map(|one| one.key)
            };
            let places = reserve_better_slots(batch, &mut counts.listed_count);
            for nth in 0..BATCH_SIZE_WITH_KEYS {
                let (value, index) = (key_to_item_value(keys[nth]), batch[nth].index);
                if batch[nth].is_better {
                    group.send_to_leader(list, first_better + places[nth], pack_item(value, index));
                }
                if batch[nth].is_in_splitter {
                    let place = splitter.count_in_earlier_blocks + reserve_slots(&mut counts.sent_count, 1);
                    group.send_to_leader(list, place, row.splitter_item(value, index));
                }
            }
        });
        gathering.finish_gather(group, list, note)
    }
}
