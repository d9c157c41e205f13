//! From the splitter to the lists. Each block lists its own items that are better than the splitter, and only
//! the keys of the splitter travel to the leader, which ranks them.
//!
//! Sorted output and the k-th key need all items in one place. The blocks then send their lists to the
//! leader, too.

use super::super::Outcome;
use super::super::keys::each_bit;
use super::super::rank::item_of;
use super::fill::Slots;
use super::memory::{Counts, Memory};
use super::search::Splitter;
use super::{Row, thread_index};
use crate::arch::{begin_stage, block, opaque};
use crate::output::row::Part;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::set::Set;
use crate::primitives::strided;
use cluster_topk_abi::policy::ServingMemory;

/// What a block has to write.
#[derive(Clone, Copy)]
pub(super) struct Listed {
    /// The items in its list.
    pub(super) part: Part,
    /// The items of the splitter that it has got, and how many of these are selected. They follow its own.
    pub(super) undecided: u32,
    pub(super) wanted: u32,
}

impl Listed {
    /// That of a block that writes nothing now. It has the job's next outcome in place of a count, since an
    /// optional part would take registers.
    #[inline(always)]
    pub(super) const fn nothing(next: Outcome) -> Self {
        Self { wanted: next.0, ..Self::decided(Part { first: 1, len: 0, all: 0 }) }
    }

    /// How the job goes on, if the block [has no work](Self::has_work).
    #[inline(always)]
    pub(super) const fn outcome(&self) -> Outcome {
        Outcome(self.wanted)
    }

    #[inline(always)]
    pub(super) const fn decided(part: Part) -> Self {
        Self { part, undecided: 0, wanted: 0 }
    }

    /// The block with the first item also finishes the row, even an empty one.
    #[inline(always)]
    pub(super) fn has_work(&self) -> bool {
        self.part.len > 0 || self.part.first == 0
    }
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Lists the first keys, if all keys are selected, or none.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and the block has the row to itself.
    #[inline(always)]
    pub(super) unsafe fn list_first(&self, list: &mut Region<u32>) -> Listed {
        let count = self.window().selected();
        let preference = self.preference();
        let list = list.get_mut();
        strided(thread_index(), count, THREADS).for_each(|at| list.store(at, preference.of_index(at)));
        block::sync();
        Listed::decided(Part::whole(count))
    }

    /// Lists the `all` best items of the group, the last of which lies in the splitter.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has been found in these slots.
    #[inline(always)]
    pub(super) unsafe fn list(
        &self,
        slots: Slots,
        splitter: Splitter,
        all: u32,
        Memory { counts, undecided, list, slots: values, .. }: &mut Memory,
    ) -> Listed {
        begin_stage!("list");
        if slots.are_adjacent {
            self.list_held(slots, &splitter, values, counts, list, undecided);
        } else {
            let values = values.get();
            let mut place = self.placer(&splitter, all, counts, list, undecided);
            let preferences = values.slice(self.params.plan.capacity, slots.count);
            strided(thread_index(), slots.count, THREADS)
                .for_each(|at| place(values.load(at), preferences.load(at)));
            self.each_unread(slots, &splitter, place);
        }
        let group = self.group;
        // The leader's items come first, with those of the splitter.
        let first = (splitter.rank + splitter.better_ahead).min(all);
        let own_items = || counts.listed.get().load(0).min(all - first);
        let sends = group.rank > 0 && self.is_gathered();
        if sends {
            block::sync();
            strided(thread_index(), own_items(), THREADS).for_each(|at| {
                let preference = list.get().load(at);
                group.send(list, first + at, preference);
            });
        }
        group.sync();
        if group.rank > 0 {
            return Listed::decided(Part {
                first: first.max(1),
                len: if sends { 0 } else { own_items() },
                all,
            });
        }
        let undecided = splitter.count.min(ServingMemory::ranked(THREADS));
        Listed { part: Part { first: 0, len: own_items(), all }, undecided, wanted: splitter.rank }
    }

    /// What lists an item, sends it to the leader or drops it, by its value and its preference.
    ///
    /// # Safety
    ///
    /// As for [`list`](Self::list).
    #[inline(always)]
    unsafe fn placer(
        &self,
        splitter: &Splitter,
        all: u32,
        counts: &mut Counts,
        list: &mut Region<u32>,
        undecided: &mut Region<u64>,
    ) -> impl FnMut(u32, u32) {
        let (list, listed, sent) = (list.get_mut(), counts.listed.get_mut(), counts.sent.get_mut());
        // Keys that are read again may have changed, so no count of the search can be trusted here.
        move |value, preference| {
            if value < splitter.least {
                let at = listed.fetch_add(0, 1);
                if at < all {
                    list.store(at, preference);
                }
            } else if value <= splitter.greatest {
                let at = splitter.ahead + sent.fetch_add(0, 1);
                if at < ServingMemory::ranked(THREADS) {
                    self.group.send(undecided, at, item_of(value, preference));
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
    unsafe fn list_held(
        &self,
        slots: Slots,
        splitter: &Splitter,
        values: &Region<u32>,
        counts: &mut Counts,
        list: &mut Region<u32>,
        undecided: &mut Region<u64>,
    ) {
        let (values, list) = (values.get(), list.get_mut());
        let preference = self.preference();
        let preference_of = |at| preference.of_index(slots.first.wrapping_add(at));
        for first in strided(4 * thread_index(), slots.count, 32 * THREADS) {
            // A bit for each of up to 32 slots. Those of the last four are the lowest.
            let mut better = 0u32;
            let mut within = 0u32;
            let mut last = first;
            for at in strided(first, slots.count.min(first + 32 * THREADS), 4 * THREADS) {
                let four = values.load16(at).0;
                better = better << 4 | Set::matching(&four, |value| value < splitter.least).low_word();
                within = within << 4 | Set::matching(&four, |value| value <= splitter.greatest).low_word();
                last = at;
            }
            let slot_of = |bit: u32| last + bit - opaque(bit / 4) * (4 * THREADS + 4);
            let mut next = counts.listed.get_mut().fetch_add(0, better.count_ones());
            each_bit(better, |bit| {
                list.store(next, preference_of(slot_of(bit)));
                next += 1;
            });
            each_bit(within & !better, |bit| {
                let item = item_of(values.load(slot_of(bit)), preference_of(slot_of(bit)));
                let at = splitter.ahead + counts.sent.get_mut().fetch_add(0, 1);
                self.group.send(undecided, at, item);
            });
        }
    }
}
