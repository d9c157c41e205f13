//! From the splitter to the lists. Each block lists its own items that are better than the splitter, and only
//! the keys of the splitter travel to the leader, which ranks them.
//!
//! Sorted output and the k-th key need all items in one place. The blocks then send their lists to the
//! leader, too.

use super::super::JobOutcome;
use super::super::keys::for_each_set_bit;
use super::super::rank::pack_item;
use super::fill::GeneralSlots;
use super::memory::{GeneralCounts, GeneralMemory};
use super::search::GeneralSplitter;
use super::{GeneralRow, thread_index};
use crate::arch::{begin_stage, block, opaque};
use crate::output::row::OutputPart;
use crate::primitives::item_set::ItemSet;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::policy::ServingMemory;

/// What a block has to write.
#[derive(Clone, Copy)]
pub(super) struct GeneralItemList {
    /// The items in its list.
    pub(super) part: OutputPart,
    /// The items of the splitter that it has got, and how many of these are selected. They follow its own.
    pub(super) splitter_count: u32,
    pub(super) needed: u32,
}

impl GeneralItemList {
    /// That of a block that writes nothing now. It has the job's next outcome in place of a count, since an
    /// optional part would take registers.
    #[inline(always)]
    pub(super) const fn without_work(next: JobOutcome) -> Self {
        Self { needed: next.0, ..Self::without_splitter(OutputPart { first: 1, len: 0, total: 0 }) }
    }

    /// How the job goes on, if the block [has no work](Self::has_work).
    #[inline(always)]
    pub(super) const fn outcome(&self) -> JobOutcome {
        JobOutcome(self.needed)
    }

    #[inline(always)]
    pub(super) const fn without_splitter(part: OutputPart) -> Self {
        Self { part, splitter_count: 0, needed: 0 }
    }

    /// The block with the first item also finishes the row, even an empty one.
    #[inline(always)]
    pub(super) fn has_work(&self) -> bool {
        self.part.len > 0 || self.part.first == 0
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Lists the first keys, if all keys are selected, or none.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and the block has the row to itself.
    #[inline(always)]
    pub(super) unsafe fn list_first_keys(&self, list: &mut SharedRegion<u32>) -> GeneralItemList {
        let count = self.window().selected_count();
        let preference = self.preference();
        let list = list.get_mut();
        strided(thread_index(), count, THREADS).for_each(|at| list.store(at, preference.for_index(at)));
        block::sync();
        GeneralItemList::without_splitter(OutputPart::whole(count))
    }

    /// Lists the `all` best items of the group, the last of which lies in the splitter.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has been found in these slots.
    #[inline(always)]
    pub(super) unsafe fn list_selected(
        &self,
        slots: GeneralSlots,
        splitter: GeneralSplitter,
        total: u32,
        GeneralMemory { counts, splitter_items, list, slots: values, .. }: &mut GeneralMemory,
    ) -> GeneralItemList {
        begin_stage!("list");
        if slots.are_contiguous {
            self.list_resident(slots, &splitter, values, counts, list, splitter_items);
        } else {
            let values = values.get();
            let mut place = self.item_dispatcher(&splitter, total, counts, list, splitter_items);
            let preferences = values.slice(self.params.plan.slot_capacity, slots.count);
            strided(thread_index(), slots.count, THREADS)
                .for_each(|at| place(values.load(at), preferences.load(at)));
            self.for_each_reread_key(slots, &splitter, place);
        }
        let group = self.group;
        // The leader's items come first, with those of the splitter.
        let first = (splitter.rank + splitter.better_in_earlier_blocks).min(total);
        let own_items = || counts.listed_count.get().load(0).min(total - first);
        let sends = group.rank > 0 && self.gathers_in_leader();
        if sends {
            block::sync();
            strided(thread_index(), own_items(), THREADS).for_each(|at| {
                let preference = list.get().load(at);
                group.send_to_leader(list, first + at, preference);
            });
        }
        group.sync();
        if group.rank > 0 {
            return GeneralItemList::without_splitter(OutputPart {
                first: first.max(1),
                len: if sends { 0 } else { own_items() },
                total,
            });
        }
        let splitter_count = splitter.count.min(ServingMemory::max_ranked_keys(THREADS));
        GeneralItemList {
            part: OutputPart { first: 0, len: own_items(), total },
            splitter_count,
            needed: splitter.rank,
        }
    }

    /// What lists an item, sends it to the leader or drops it, by its value and its preference.
    ///
    /// # Safety
    ///
    /// As for [`list`](Self::list).
    #[inline(always)]
    unsafe fn item_dispatcher(
        &self,
        splitter: &GeneralSplitter,
        all: u32,
        counts: &mut GeneralCounts,
        list: &mut SharedRegion<u32>,
        undecided: &mut SharedRegion<u64>,
    ) -> impl FnMut(u32, u32) {
        let (list, listed, sent) =
            (list.get_mut(), counts.listed_count.get_mut(), counts.sent_count.get_mut());
        // Keys that are read again may have changed, so no count of the search can be trusted here.
        move |value, preference| {
            if value < splitter.min {
                let at = listed.fetch_add(0, 1);
                if at < all {
                    list.store(at, preference);
                }
            } else if value <= splitter.max {
                let at = splitter.count_in_earlier_blocks + sent.fetch_add(0, 1);
                if at < ServingMemory::max_ranked_keys(THREADS) {
                    self.group.send_to_leader(undecided, at, pack_item(value, preference));
                }
            }
        }
    }

    /// Few of all keys are selected, so a thread marks many slots before it looks at single ones.
    ///
    /// # Safety
    ///
    /// As for [`list`](Self::list).
    #[inline(always)]
    unsafe fn list_resident(
        &self,
        slots: GeneralSlots,
        splitter: &GeneralSplitter,
        values: &SharedRegion<u32>,
        counts: &mut GeneralCounts,
        list: &mut SharedRegion<u32>,
        undecided: &mut SharedRegion<u64>,
    ) {
        let (values, list) = (values.get(), list.get_mut());
        let preference = self.preference();
        let preference_of = |at| preference.for_index(slots.first_index.wrapping_add(at));
        for first in strided(4 * thread_index(), slots.count, 32 * THREADS) {
            // A bit for each of up to 32 slots. Those of the last four are the lowest.
            let mut better = 0u32;
            let mut within = 0u32;
            let mut last = first;
            for at in strided(first, slots.count.min(first + 32 * THREADS), 4 * THREADS) {
                let four = values.load16(at).0;
                better = better << 4 | ItemSet::matching(&four, |value| value < splitter.min).low_word();
                within = within << 4 | ItemSet::matching(&four, |value| value <= splitter.max).low_word();
                last = at;
            }
            let slot_of = |bit: u32| last + bit - opaque(bit / 4) * (4 * THREADS + 4);
            let mut next = counts.listed_count.get_mut().fetch_add(0, better.count_ones());
            for_each_set_bit(better, |bit| {
                list.store(next, preference_of(slot_of(bit)));
                next += 1;
            });
            for_each_set_bit(within & !better, |bit| {
                let item = pack_item(values.load(slot_of(bit)), preference_of(slot_of(bit)));
                let at = splitter.count_in_earlier_blocks + counts.sent_count.get_mut().fetch_add(0, 1);
                self.group.send_to_leader(undecided, at, item);
            });
        }
    }
}
