//! The end of the path for long rows, if the items may come in any order.

use super::super::output::{FastOutputItem, KEY_TO_RELOAD};
use super::super::row::item_value_to_key;
use super::LongRow;
use super::batch::{
    BATCH_SIZE, BATCH_SIZE_WITH_KEYS, ClassifiedCandidate, LongRowSelection, reserve_better_slots,
};
use super::memory::LongRowMemory;
use super::pass_outcome::LongRowSplitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::select::serving::rank::{LANES_PER_ITEM, for_each_winner};
use crate::select::serving::thread_index;
use cluster_topk_abi::params::FastPathFlags;
use core::array::from_fn;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its keys that are better than the splitter, and the leader the splitter's winners,
    /// which come first.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    pub(super) unsafe fn write_in_any_order(
        &self,
        splitter: LongRowSplitter,
        LongRowMemory { bound, counts, splitter_items, slots, .. }: &mut LongRowMemory,
    ) {
        begin_stage!("list");
        let group = self.group();
        let map = self.row.index_map();
        let output = self.row.output();
        let decided = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        self.for_each_batch(decided, |batch| {
            self.for_each_in_splitter(decided, batch, &mut counts.sent_count, |place, item| {
                group.send_to_leader(splitter_items, place, item)
            });
        });
        // The stores follow the arrival, or a cluster's barrier would wait until they are in memory.
        group.sync_overlapping(|| self.write_better_keys(decided, &mut counts.listed_count));
        if group.rank == 0 {
            // The entry of the first item that a thread ranks is on its way meanwhile.
            let index_of = |preference| self.row.preference().index_of(preference);
            let own = thread_index() / LANES_PER_ITEM;
            let own_index = index_of(splitter_items.get().load_if_below(own, own, splitter.count, 0) as u32);
            let own_entry = map.load_entry_if(map.page_of(own_index), own < splitter.count);
            for_each_winner::<THREADS>(splitter_items.get(), splitter.count, splitter.needed, |item| {
                let index = index_of(item.preference);
                let entry = if item.slot == own { own_entry } else { map.load_entry_for_index(index) };
                let key = if bound.filter.load().keys_were_replaced {
                    KEY_TO_RELOAD
                } else {
                    item_value_to_key(item.value)
                };
                output.write(item.rank, index, map.translate(index, entry), key);
            });
        }
    }

    /// Writes this block's keys that are better than the splitter.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the splitter that has decided.
    #[inline(always)]
    unsafe fn write_better_keys(&self, decided: LongRowSelection<'_>, listed: &mut SharedRegion<u32>) {
        // A loop for each case: together they would take more registers than there are.
        if self.row.has_flag(FastPathFlags::EXTRA_OUTPUTS) {
            return self.for_each_batch::<BATCH_SIZE_WITH_KEYS>(decided, |batch| {
                let items = better_output_items(decided.splitter, batch, listed);
                self.row.with_fast_params(&self.row.parameter.get().fast_path).write_generic(items);
            });
        }
        self.for_each_batch::<BATCH_SIZE>(decided, |batch| {
            let map = self.row.index_map();
            let entries = batch.map(|one| map.load_entry_if(map.page_of(one.index), one.is_better));
            let items = better_output_items(decided.splitter, batch, listed);
            self.row
                .output()
                .write_32_bit_indices(items, from_fn(|nth| map.translate(items[nth].index, entries[nth])));
        });
    }
}

/// The keys of a batch that are better than the splitter, with their places in the output row.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
unsafe fn better_output_items<const N: usize>(
    splitter: LongRowSplitter,
    batch: [ClassifiedCandidate; N],
    listed: &mut SharedRegion<u32>,
) -> [FastOutputItem; N] {
    let places = reserve_better_slots(batch, listed);
    from_fn(|nth| FastOutputItem {
        slot: splitter.needed + splitter.better_in_earlier_blocks + places[nth],
        index: batch[nth].index,
        key: batch[nth].key,
        is_valid: batch[nth].is_better,
    })
}
