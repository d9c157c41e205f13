//! The last step for a long row whose items may be written in any order.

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
    /// Writes the selected keys. Each block writes its candidates that are better than the splitter. The
    /// leader ranks the candidates in the splitter, and writes the winners to the first slots of the output
    /// row.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, with the splitter of [`READY_TO_RANK`].
    ///
    /// [`READY_TO_RANK`]: super::pass_outcome::PassOutcome::READY_TO_RANK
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
        let selection = LongRowSelection { splitter, filter: &bound.filter, candidates: &slots.candidates };
        self.for_each_batch(selection, |batch| {
            self.for_each_in_splitter(selection, batch, &mut counts.sent_count, |slot, item| {
                group.send_to_leader(splitter_items, slot, item)
            });
        });
        // Write the better keys between arriving at the cluster barrier and waiting at it. If they were
        // written before the arrival, the barrier would wait for the stores to complete.
        group.sync_overlapping(|| self.write_better_keys(selection, &mut counts.listed_count));
        if group.rank == 0 {
            // Start loading the page entry of the first item that this thread ranks, to overlap it with the
            // ranking. Each entry of `splitter_items` is a packed `u64` whose lower half is the tie-break
            // preference, which gives the index.
            let index_of = |preference| self.row.preference().index_of(preference);
            let first_slot = thread_index() / LANES_PER_ITEM;
            // This loads entry `first_slot` if `first_slot < splitter.count`, and gives 0 otherwise.
            let first_index = index_of(splitter_items.get().load_if_below(
                first_slot,
                first_slot,
                splitter.count,
                0,
            ) as u32);
            let first_entry = map.load_entry_if(map.page_of(first_index), first_slot < splitter.count);
            for_each_winner::<THREADS>(splitter_items.get(), splitter.count, splitter.needed, |item| {
                let index = index_of(item.preference);
                let entry =
                    if item.slot == first_slot { first_entry } else { map.load_entry_for_index(index) };
                // Narrowing the splitter overwrites the stored keys, which must then be reloaded from the
                // row.
                let key = if bound.filter.load().keys_were_replaced {
                    KEY_TO_RELOAD
                } else {
                    item_value_to_key(item.value)
                };
                output.write(item.rank, index, map.translate(index, entry), key);
            });
        }
    }

    /// Writes this block's candidates that are better than the splitter.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and `selection` must hold the final splitter.
    #[inline(always)]
    unsafe fn write_better_keys(
        &self,
        selection: LongRowSelection<'_>,
        slot_counter: &mut SharedRegion<u32>,
    ) {
        // `EXTRA_OUTPUTS` means that the call writes anything other than one array of 32-bit indices. Each of
        // the two cases has its own loop, because a combined loop would need more registers than are
        // available.
        if self.row.has_flag(FastPathFlags::EXTRA_OUTPUTS) {
            return self.for_each_batch::<BATCH_SIZE_WITH_KEYS>(selection, |batch| {
                let items = better_output_items(selection.splitter, batch, slot_counter);
                // Reload the parameters here, so that those of the extra outputs occupy no registers outside
                // this branch.
                self.row.with_fast_params(&self.row.parameter.get().fast_path).write_generic(items);
            });
        }
        self.for_each_batch::<BATCH_SIZE>(selection, |batch| {
            let map = self.row.index_map();
            let entries =
                batch.map(|candidate| map.load_entry_if(map.page_of(candidate.index), candidate.is_better));
            let items = better_output_items(selection.splitter, batch, slot_counter);
            self.row
                .output()
                .write_32_bit_indices(items, from_fn(|i| map.translate(items[i].index, entries[i])));
        });
    }
}

/// Reserves output slots for the candidates in `batch` that are better than the splitter, and returns the
/// batch as output items. The items of the other candidates are marked invalid.
///
/// # Safety
///
/// All lanes of the warp must call this together.
#[inline(always)]
unsafe fn better_output_items<const N: usize>(
    splitter: LongRowSplitter,
    batch: [ClassifiedCandidate; N],
    slot_counter: &mut SharedRegion<u32>,
) -> [FastOutputItem; N] {
    // The output row starts with the `needed` winners. The better candidates follow, block by block.
    let better_slots = reserve_better_slots(batch, slot_counter);
    from_fn(|i| FastOutputItem {
        slot: splitter.needed + splitter.better_in_earlier_blocks + better_slots[i],
        index: batch[i].index,
        key: batch[i].key,
        is_valid: batch[i].is_better,
    })
}
