//! The end of the path for a row in registers, if its items may come in any order.

use super::super::output::LOST_KEY;
use super::super::row::key_of;
use super::Decided;
use super::memory::Memory;
use super::tile::Tile;
use crate::arch::{begin_stage, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::select::serving::keys::each_bit;
use crate::select::serving::lanes::take_places;
use crate::select::serving::rank::each_winner;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Decided<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its keys that are better than the splitter, and the leader the splitter's winners.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_in_any_order(
        &self,
        Memory { counts, undecided, translated, list, entries: kept, .. }: &mut Memory,
    ) {
        begin_stage!("list");
        let Self { row, group, entries, splitter, .. } = *self;
        let thread_index = thread::index();
        let index_of = |thread_index, bit| {
            entries.first_index.wrapping_add(Tile::<K, THREADS>::place(thread_index, bit))
        };
        let list = list.get_mut();
        let mut next =
            if self.better == 0 { 0 } else { counts.listed.get_mut().fetch_add(0, self.better.count_ones()) };
        each_bit(self.better, |bit| {
            list.store(next, thread_index << 5 | bit);
            next += 1;
        });
        each_bit(self.within, |bit| {
            let index = index_of(thread_index, bit);
            let place = splitter.ahead + take_places(&mut counts.sent, 1);
            group.send(undecided, place, row.item(self.tile.ordered(bit), index));
            group.send(translated, place, entries.translated(index, kept));
        });
        let output = row.output();
        group.sync_around(|| {
            begin_stage!("write");
            // The splitter's items come first. The last threads begin, since the first ones rank.
            for nth in strided(THREADS - 1 - thread_index, counts.listed.get().load(0), THREADS) {
                let mark = list.load(nth);
                let index = index_of(mark >> 5, mark & 31);
                output.write(
                    splitter.rank + splitter.better_ahead + nth,
                    index,
                    entries.translated(index, kept),
                    LOST_KEY,
                );
            }
        });
        if group.rank == 0 {
            each_winner::<THREADS>(undecided.get(), splitter.count, splitter.rank, |item| {
                output.write(
                    item.rank,
                    row.preference().index_of(item.preference),
                    translated.get().load(item.place),
                    key_of(item.value),
                );
            });
        }
    }
}
