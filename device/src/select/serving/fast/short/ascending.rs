//! The end of the path for a row in registers that writes the items by index. Each block holds adjacent keys,
//! so sums over the marks give each item its place, and nothing is sorted.

use super::super::output::LOST_KEY;
use super::Decided;
use super::memory::{Counts, Memory};
use super::places::Places;
use super::tile::Tile;
use crate::arch::compare::highest_bit;
use crate::arch::{begin_stage, block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;
use crate::select::serving::keys::each_bit;
use crate::select::serving::lanes::take_places;
use crate::select::serving::rank::each_rank;
use core::marker::PhantomData;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Decided<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its selected keys.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(&self, memory: &mut Memory) {
        let (winners, won_ahead) =
            self.winners(&mut memory.counts, &mut memory.undecided, &mut memory.has_won);
        let ahead = self.splitter.better_ahead + won_ahead;
        self.write_marked(
            self.better | winners,
            ahead,
            &mut memory.of_warps,
            &mut memory.list,
            &memory.entries,
        );
    }

    /// Which of this thread's keys within the splitter are selected, and how many the blocks of a lower rank
    /// select of theirs.
    ///
    /// Every block gets all items of the splitter and ranks them itself, which spares a barrier of the
    /// cluster.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn winners(
        &self,
        counts: &mut Counts,
        undecided: &mut Region<u64>,
        has_won: &mut Region<u32>,
    ) -> (u32, u32) {
        begin_stage!("list");
        let Self { row, group, entries, splitter, within, .. } = *self;
        let has_won = has_won.get_mut();
        let mut first_place = 0;
        if within != 0 {
            first_place = splitter.ahead + take_places(&mut counts.sent, within.count_ones());
            let mut place = first_place;
            each_bit(within, |bit| {
                let index = entries.first_index.wrapping_add(Tile::<K, THREADS>::place(thread::index(), bit));
                group.send_to_all(undecided, place, row.item(self.tile.ordered(bit), index));
                place += 1;
            });
        }
        group.sync();

        // The splitter's items lie in the order of the blocks. Besides its own, a block ranks only those on
        // the shorter side: if that is behind it, the other winners are ahead.
        let looks_behind = IN_CLUSTER && 2 * splitter.ahead > splitter.count;
        let (from, to) = if looks_behind {
            (splitter.ahead, splitter.count)
        } else {
            (0, if IN_CLUSTER { splitter.ahead + counts.sent.get().load(0) } else { splitter.count })
        };
        each_rank::<THREADS>(undecided.get().slice(0, splitter.count), from..to, |item| {
            let wins = item.rank < splitter.rank;
            has_won.store(item.place, wins.into());
            if IN_CLUSTER && wins && (looks_behind || item.place < splitter.ahead) {
                counts.won_by_peers.get_mut().add(0, 1);
            }
        });
        block::sync();
        let mut winners = 0;
        let mut place = first_place;
        each_bit(within, |bit| {
            winners |= has_won.load(place) << bit;
            place += 1;
        });
        let counted = if IN_CLUSTER { counts.won_by_peers.get().load(0) } else { 0 };
        (winners, if looks_behind { splitter.rank - counted } else { counted })
    }

    /// Writes the block's `selected` keys behind the items `ahead`. A selected key has one of its two bits of
    /// the marks.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. The output row has room for the block's items and those
    /// ahead.
    #[inline(always)]
    unsafe fn write_marked(
        &self,
        selected: u32,
        ahead: u32,
        of_warps: &mut Region<u32>,
        list: &mut Region<u32>,
        entries: &Region<u32>,
    ) {
        begin_stage!("order");
        let Places { before, counts, all } = Places::of::<K, THREADS>(selected, of_warps);
        let list = list.get_mut();
        let bits = Listed::<K>::BITS;
        self.tile.each_vector(|vector| {
            let field = |word: u32| word >> (vector as u32 * bits) & !(u32::MAX << bits);
            let number = vector as u32 * THREADS + thread::index();
            let word = Listed::<K>::new(number, before[vector], field(selected)).word;
            let own = list.slice(before[vector], field(counts));
            (0..K::PER_VEC16 as u32).filter(|&nth| nth < own.len()).for_each(|nth| own.store(nth, word));
        });
        let output = self.row.output();
        block::sync();
        begin_stage!("write");
        for nth in strided(thread::index(), all, THREADS) {
            let place = Listed::<K> { word: list.load(nth), of: PhantomData }.place(nth);
            let index = self.entries.first_index.wrapping_add(place);
            output.write(ahead + nth, index, self.entries.translated(index, entries), LOST_KEY);
        }
    }
}

/// What the list has for each selected key of a vector. All get the same word, since a store with an address
/// or a value of its own would wait until the last one has read its registers.
struct Listed<K> {
    word: u32,
    of: PhantomData<K>,
}

impl<K: Key> Listed<K> {
    const KEYS: u32 = K::PER_VEC16 as u32;
    /// The marks of a vector.
    const BITS: u32 = 2 * Self::KEYS;

    /// That of vector `number` of the block, whose keys with these `marks` are listed from `first` on.
    #[inline(always)]
    fn new(number: u32, first: u32, marks: u32) -> Self {
        Self { word: (number * Self::KEYS + first % Self::KEYS) << Self::BITS | marks, of: PhantomData }
    }

    /// The place in the block of the key that is listed `at` that place.
    #[inline(always)]
    fn place(self, at: u32) -> u32 {
        let above_marks = self.word >> Self::BITS;
        let nth = at.wrapping_sub(above_marks) % Self::KEYS;
        let marks =
            (1..Self::KEYS).fold(self.word, |marks, more| marks & marks.wrapping_sub((nth >= more).into()));
        above_marks / Self::KEYS * Self::KEYS + highest_bit(marks & marks.wrapping_neg()) / 2
    }
}
