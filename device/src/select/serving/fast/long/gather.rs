//! The end of the path for long rows, if the items are [sorted](super::super::sorted).

use super::super::Outcome;
use super::super::row::value_of;
use super::LongRow;
use super::batch::{Decided, WITH_KEYS, places};
use super::memory::Memory;
use super::verdict::Splitter;
use crate::arch::begin_stage;
use crate::primitives::ordered_key::Key;
use crate::select::serving::lanes::take_places;
use crate::select::serving::memory::{Gathering, Note};
use crate::select::serving::rank::item_of;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    /// Sends the leader the keys that are better than the splitter, and those in it.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, with the splitter that has decided.
    #[inline(always)]
    pub(super) unsafe fn gather(
        &self,
        splitter: Splitter,
        Memory { bound, counts, gathered: list, slots, .. }: &mut Memory,
        note: &mut Note<Gathering>,
    ) -> Outcome {
        begin_stage!("gather");
        let (row, group) = (&self.row, self.group());
        let Splitter { count, wanted, .. } = splitter;
        let gathering = Gathering { better: row.rows.k - splitter.missing() - wanted, count, wanted };
        let first_better = count + splitter.better_ahead;
        let decided = Decided { splitter, filter: &bound.filter, candidates: &slots.candidates };
        let has_lost_keys = bound.filter.load().has_lost_keys;
        self.each_batch::<WITH_KEYS>(decided, |batch| {
            let keys = if has_lost_keys {
                row.load_signed(batch.map(|one| one.index))
            } else {
                batch.map(|one| one.key)
            };
            let places = places(batch, &mut counts.listed);
            for nth in 0..WITH_KEYS {
                let (value, index) = (value_of(keys[nth]), batch[nth].index);
                if batch[nth].is_better {
                    group.send(list, first_better + places[nth], item_of(value, index));
                }
                if batch[nth].is_within {
                    let place = splitter.ahead + take_places(&mut counts.sent, 1);
                    group.send(list, place, row.item(value, index));
                }
            }
        });
        gathering.end(group, list, note)
    }
}
