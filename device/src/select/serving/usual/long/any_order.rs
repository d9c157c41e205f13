//! The end of the path for long rows, if the items may come in any order.

use super::super::output::Item;
use super::LongRow;
use super::batch::{AT_ONCE, Judged, places, undecided};
use super::verdict::Splitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::select::serving::rank::{LANES_OF_ITEM, each_winner};
use crate::select::serving::thread_index;
use core::array::from_fn;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its keys that are better than the splitter, and the leader the splitter's winners,
    /// which come first.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    pub(super) unsafe fn write_in_any_order(&self, splitter: Splitter) {
        begin_stage!("list");
        let group = self.group();
        let map = self.row.map();
        let output = self.row.output();
        let send =
            |batch| self.each_within(splitter, batch, |place, item| group.send(undecided(), place, item));
        self.each_batch(splitter, send);
        // The stores follow the arrival, or a cluster's barrier would wait until they are in memory.
        group.sync_around(|| self.each_batch(splitter, |batch| self.write_better(splitter, batch)));
        if group.rank == 0 {
            // The entry of the first item that a thread ranks is on its way meanwhile.
            let index_of = |preference| self.row.preference().index_of(preference);
            let own = thread_index() / LANES_OF_ITEM;
            let own_index = index_of(undecided().load_below(own, own, splitter.count, 0) as u32);
            let own_entry = map.entry_if(map.page_of(own_index), own < splitter.count);
            each_winner::<THREADS>(undecided(), splitter.count, splitter.wanted, |item| {
                let index = index_of(item.preference);
                let entry = if item.place == own { own_entry } else { map.entry_of(index) };
                output.write(item.rank, index, map.translated(index, entry));
            });
        }
    }

    /// Writes the keys of a batch that are better than the splitter.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn write_better(&self, splitter: Splitter, batch: [Judged; AT_ONCE]) {
        let map = self.row.map();
        let entries = batch.map(|one| map.entry_if(map.page_of(one.index), one.is_better));
        let places = places(batch);
        self.row.output().write_each::<AT_ONCE>(from_fn(|nth| Item {
            nth: splitter.wanted + splitter.better_ahead + places[nth],
            index: batch[nth].index,
            translated: map.translated(batch[nth].index, entries[nth]),
            is_there: batch[nth].is_better,
        }));
    }
}
