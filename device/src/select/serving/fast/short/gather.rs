//! The end of the path for a row in registers, if its items are [sorted](super::super::sorted).

use super::super::Outcome;
use super::Decided;
use super::memory::Counts;
use super::tile::Tile;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::select::serving::keys::each_bit;
use crate::select::serving::lanes::take_places;
use crate::select::serving::memory::{Gathering, SortNotes};
use crate::select::serving::rank::item_of;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Decided<'_, K, THREADS, IN_CLUSTER> {
    /// Sends the leader the keys that are better than the splitter, and those in it.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn gather(
        &self,
        counts: &mut Counts,
        list: &mut Region<u64>,
        notes: &mut SortNotes,
    ) -> Outcome {
        begin_stage!("gather");
        let Self { row, group, entries, splitter, better, within, .. } = *self;
        let gathering = Gathering {
            better: row.rows.k - splitter.missing - splitter.rank,
            count: splitter.count,
            wanted: splitter.rank,
        };
        let index_of =
            |bit| entries.first_index.wrapping_add(Tile::<K, THREADS>::place(thread::index(), bit));
        if better != 0 {
            let in_block = counts.listed.get_mut().fetch_add(0, better.count_ones());
            let mut next = splitter.count + splitter.better_ahead + in_block;
            each_bit(better, |bit| {
                group.send(list, next, item_of(self.tile.ordered(bit), index_of(bit)));
                next += 1;
            });
        }
        each_bit(within, |bit| {
            let place = splitter.ahead + take_places(&mut counts.sent, 1);
            group.send(list, place, row.item(self.tile.ordered(bit), index_of(bit)));
        });
        if thread::index() == THREADS - 1 {
            row.note(&mut notes.row);
        }
        gathering.end(group, list, &mut notes.gathering)
    }
}
