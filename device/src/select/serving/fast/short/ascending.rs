//! The end of the path for a row in registers that writes the items by index. Each block holds adjacent keys,
//! so sums over the marks give each item its place, and nothing is sorted.

use super::super::output::KEY_TO_RELOAD;
use super::ShortRowSelection;
use super::memory::{ShortRowCounts, ShortRowMemory};
use super::prefix_counts::VectorPrefixCounts;
use super::tile::ShortRowTile;
use crate::arch::compare::highest_bit;
use crate::arch::{begin_stage, block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::select::serving::keys::for_each_set_bit;
use crate::select::serving::non_uniform::reserve_slots;
use crate::select::serving::rank::for_each_ranked;
use core::marker::PhantomData;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> ShortRowSelection<'_, K, THREADS, IN_CLUSTER> {
    /// Each block writes its selected keys.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(&self, memory: &mut ShortRowMemory) {
        let (winners, won_ahead) = self.find_splitter_winners(
            &mut memory.counts,
            &mut memory.splitter_items,
            &mut memory.winner_flags,
        );
        let ahead = self.splitter.better_in_earlier_blocks + won_ahead;
        self.write_selected(
            self.better_mask | winners,
            ahead,
            &mut memory.warp_selected_counts,
            &mut memory.list,
            &memory.page_entries,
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
    unsafe fn find_splitter_winners(
        &self,
        counts: &mut ShortRowCounts,
        undecided: &mut SharedRegion<u64>,
        has_won: &mut SharedRegion<u32>,
    ) -> (u32, u32) {
        begin_stage!("list");
        let Self { row, group, page_entries, splitter, splitter_mask, .. } = *self;
        let has_won = has_won.get_mut();
        let mut first_place = 0;
        if splitter_mask != 0 {
            first_place = splitter.count_in_earlier_blocks
                + reserve_slots(&mut counts.sent_count, splitter_mask.count_ones());
            let mut place = first_place;
            for_each_set_bit(splitter_mask, |bit| {
                let index = page_entries
                    .first_index
                    .wrapping_add(ShortRowTile::<K, THREADS>::position_in_block(thread::index(), bit));
                group.send_to_all(
                    undecided,
                    place,
                    row.splitter_item(self.tile.ordered_key_at_bit(bit), index),
                );
                place += 1;
            });
        }
        group.sync();

        // The splitter's items lie in the order of the blocks. Besides its own, a block ranks only those on
        // the shorter side: if that is behind it, the other winners are ahead.
        let looks_behind = IN_CLUSTER && 2 * splitter.count_in_earlier_blocks > splitter.count;
        let (from, to) = if looks_behind {
            (splitter.count_in_earlier_blocks, splitter.count)
        } else {
            (
                0,
                if IN_CLUSTER {
                    splitter.count_in_earlier_blocks + counts.sent_count.get().load(0)
                } else {
                    splitter.count
                },
            )
        };
        for_each_ranked::<THREADS>(undecided.get().slice(0, splitter.count), from..to, |item| {
            let wins = item.rank < splitter.rank;
            has_won.store(item.slot, wins.into());
            if IN_CLUSTER && wins && (looks_behind || item.slot < splitter.count_in_earlier_blocks) {
                counts.peer_winner_count.get_mut().add(0, 1);
            }
        });
        block::sync();
        let mut winners = 0;
        let mut place = first_place;
        for_each_set_bit(splitter_mask, |bit| {
            winners |= has_won.load(place) << bit;
            place += 1;
        });
        let counted = if IN_CLUSTER { counts.peer_winner_count.get().load(0) } else { 0 };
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
    unsafe fn write_selected(
        &self,
        selected: u32,
        ahead: u32,
        of_warps: &mut SharedRegion<u32>,
        list: &mut SharedRegion<u32>,
        entries: &SharedRegion<u32>,
    ) {
        begin_stage!("order");
        let VectorPrefixCounts { prefix, packed_counts, block_total } =
            VectorPrefixCounts::from_mask::<K, THREADS>(selected, of_warps);
        let list = list.get_mut();
        let bits = ShortRowListEntry::<K>::MASK_BITS;
        self.tile.for_each_vector(|vector| {
            let field = |word: u32| word >> (vector as u32 * bits) & !(u32::MAX << bits);
            let number = vector as u32 * THREADS + thread::index();
            let word = ShortRowListEntry::<K>::new(number, prefix[vector], field(selected)).word;
            let own = list.slice(prefix[vector], field(packed_counts));
            (0..K::PER_VEC16 as u32).filter(|&nth| nth < own.len()).for_each(|nth| own.store(nth, word));
        });
        let output = self.row.output();
        block::sync();
        begin_stage!("write");
        for nth in strided(thread::index(), block_total, THREADS) {
            let place =
                ShortRowListEntry::<K> { word: list.load(nth), key_type: PhantomData }.position_in_block(nth);
            let index = self.page_entries.first_index.wrapping_add(place);
            output.write(ahead + nth, index, self.page_entries.translate(index, entries), KEY_TO_RELOAD);
        }
    }
}

/// What the list has for each selected key of a vector. All get the same word, since a store with an address
/// or a value of its own would wait until the last one has read its registers.
struct ShortRowListEntry<K> {
    word: u32,
    key_type: PhantomData<K>,
}

impl<K: Key> ShortRowListEntry<K> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The marks of a vector.
    const MASK_BITS: u32 = 2 * Self::KEYS_PER_VECTOR;

    /// That of vector `number` of the block, whose keys with these `marks` are listed from `first` on.
    #[inline(always)]
    fn new(number: u32, first: u32, marks: u32) -> Self {
        Self {
            word: (number * Self::KEYS_PER_VECTOR + first % Self::KEYS_PER_VECTOR) << Self::MASK_BITS | marks,
            key_type: PhantomData,
        }
    }

    /// The place in the block of the key that is listed `at` that place.
    #[inline(always)]
    fn position_in_block(self, at: u32) -> u32 {
        let above_marks = self.word >> Self::MASK_BITS;
        let nth = at.wrapping_sub(above_marks) % Self::KEYS_PER_VECTOR;
        let marks = (1..Self::KEYS_PER_VECTOR)
            .fold(self.word, |marks, more| marks & marks.wrapping_sub((nth >= more).into()));
        above_marks / Self::KEYS_PER_VECTOR * Self::KEYS_PER_VECTOR
            + highest_bit(marks & marks.wrapping_neg()) / 2
    }
}
