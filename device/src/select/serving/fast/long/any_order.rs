//! The end of the path for long rows, if the items may come in any order.

use super::super::output::{Item, LOST_KEY};
use super::super::row::key_of;
use super::LongRow;
use super::batch::{AT_ONCE, Decided, Judged, WITH_KEYS, places};
use super::memory::Memory;
use super::verdict::Splitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::select::serving::rank::{LANES_OF_ITEM, each_winner};
use crate::select::serving::thread_index;
use cluster_topk_abi::params::FastFlags;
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
        splitter: Splitter,
        Memory { bound, counts, undecided, slots, .. }: &mut Memory,
    ) {
        begin_stage!("list");
        let group = self.group();
        let map = self.row.map();
        let output = self.row.output();
        let decided = Decided { splitter, filter: &bound.filter, candidates: &slots.candidates };
        self.each_batch(decided, |batch| {
            self.each_within(decided, batch, &mut counts.sent, |place, item| {
                group.send(undecided, place, item)
            });
        });
        // The stores follow the arrival, or a cluster's barrier would wait until they are in memory.
        group.sync_around(|| self.write_better(decided, &mut counts.listed));
        if group.rank == 0 {
            // The entry of the first item that a thread ranks is on its way meanwhile.
            let index_of = |preference| self.row.preference().index_of(preference);
            let own = thread_index() / LANES_OF_ITEM;
            let own_index = index_of(undecided.get().load_below(own, own, splitter.count, 0) as u32);
            let own_entry = map.entry_if(map.page_of(own_index), own < splitter.count);
            each_winner::<THREADS>(undecided.get(), splitter.count, splitter.wanted, |item| {
                let index = index_of(item.preference);
                let entry = if item.place == own { own_entry } else { map.entry_of(index) };
                let key = if bound.filter.load().has_lost_keys { LOST_KEY } else { key_of(item.value) };
                output.write(item.rank, index, map.translated(index, entry), key);
            });
        }
    }

    /// Writes this block's keys that are better than the splitter.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, with the splitter that has decided.
    #[inline(always)]
    unsafe fn write_better(&self, decided: Decided<'_>, listed: &mut Region<u32>) {
        // A loop for each case: together they would take more registers than there are.
        if self.row.has(FastFlags::MORE_OUTPUTS) {
            return self.each_batch::<WITH_KEYS>(decided, |batch| {
                let items = items_of(decided.splitter, batch, listed);
                self.row.with(&self.row.parameter.get().fast).write_any(items);
            });
        }
        self.each_batch::<AT_ONCE>(decided, |batch| {
            let map = self.row.map();
            let entries = batch.map(|one| map.entry_if(map.page_of(one.index), one.is_better));
            let items = items_of(decided.splitter, batch, listed);
            self.row
                .output()
                .write_narrow(items, from_fn(|nth| map.translated(items[nth].index, entries[nth])));
        });
    }
}

/// The keys of a batch that are better than the splitter, with their places in the output row.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
unsafe fn items_of<const N: usize>(
    splitter: Splitter,
    batch: [Judged; N],
    listed: &mut Region<u32>,
) -> [Item; N] {
    let places = places(batch, listed);
    from_fn(|nth| Item {
        nth: splitter.wanted + splitter.better_ahead + places[nth],
        index: batch[nth].index,
        key: batch[nth].key,
        is_there: batch[nth].is_better,
    })
}
