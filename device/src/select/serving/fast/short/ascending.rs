//! The last step for a short row whose items are written in index order. Each block holds a contiguous part
//! of the row, so a prefix sum over the key masks gives each item its output slot, and no sort is needed.
//!
//! Some calls that accept any order use this step too, because for large `k` it is faster than
//! [`any_order`](super::any_order).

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
    /// Ranks the keys in the splitter, and writes this block's selected keys in index order.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and the splitter must have few enough keys to rank.
    #[inline(always)]
    pub(super) unsafe fn write_ascending(&self, memory: &mut ShortRowMemory) {
        let (winner_mask, earlier_winners) = self.find_splitter_winners(
            &mut memory.counts,
            &mut memory.splitter_items,
            &mut memory.winner_flags,
        );
        let first_output_slot = self.splitter.better_in_earlier_blocks + earlier_winners;
        self.write_selected(
            self.better_mask | winner_mask,
            first_output_slot,
            &mut memory.warp_selected_counts,
            &mut memory.list,
            &memory.page_entries,
        );
    }

    /// Ranks the keys in the splitter. Returns the [key mask](super::tile) of this thread's winners, and the
    /// number of winners in the blocks of lower rank.
    ///
    /// Every block receives all items in the splitter and does its own ranking, which saves a cluster
    /// barrier.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and the splitter must have few enough keys to rank.
    #[inline(always)]
    unsafe fn find_splitter_winners(
        &self,
        counts: &mut ShortRowCounts,
        splitter_items: &mut SharedRegion<u64>,
        winner_flags: &mut SharedRegion<u32>,
    ) -> (u32, u32) {
        begin_stage!("list");
        let Self { row, group, page_entries, splitter, splitter_mask, .. } = *self;
        let winner_flags = winner_flags.get_mut();
        let mut first_slot = 0;
        if splitter_mask != 0 {
            first_slot = splitter.count_in_earlier_blocks
                + reserve_slots(&mut counts.sent_count, splitter_mask.count_ones());
            let mut slot = first_slot;
            for_each_set_bit(splitter_mask, |bit| {
                // `page_entries` also records the index of the block's first key.
                let index = page_entries
                    .first_index
                    .wrapping_add(ShortRowTile::<K, THREADS>::position_in_block(thread::index(), bit));
                group.send_to_all(
                    splitter_items,
                    slot,
                    row.splitter_item(self.tile.item_value_at_bit(bit), index),
                );
                slot += 1;
            });
        }
        group.sync();

        // The splitter's items are stored in the order of the blocks. A block must know how many winners the
        // earlier blocks have. So besides its own items, it ranks those of the earlier blocks. If the earlier
        // blocks have the majority of the items, it ranks those of the later blocks instead, and finds the
        // number by subtraction.
        let ranks_later_blocks = IN_CLUSTER && 2 * splitter.count_in_earlier_blocks > splitter.count;
        let (start, end) = if ranks_later_blocks {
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
        for_each_ranked::<THREADS>(splitter_items.get().slice(0, splitter.count), start..end, |item| {
            let wins = item.rank < splitter.needed;
            winner_flags.store(item.slot, wins.into());
            if IN_CLUSTER && wins && (ranks_later_blocks || item.slot < splitter.count_in_earlier_blocks) {
                counts.peer_winner_count.get_mut().add(0, 1);
            }
        });
        block::sync();
        let mut winner_mask = 0;
        let mut slot = first_slot;
        for_each_set_bit(splitter_mask, |bit| {
            winner_mask |= winner_flags.load(slot) << bit;
            slot += 1;
        });
        let counted_winners = if IN_CLUSTER { counts.peer_winner_count.get().load(0) } else { 0 };
        (winner_mask, if ranks_later_blocks { splitter.needed - counted_winners } else { counted_winners })
    }

    /// Writes the block's selected keys in index order, starting at `first_output_slot`. `selected_mask` is
    /// this thread's [key mask](super::tile), with one of the two bits set for each selected key.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. The output row must have space for the block's items
    /// from `first_output_slot` on.
    #[inline(always)]
    unsafe fn write_selected(
        &self,
        selected_mask: u32,
        first_output_slot: u32,
        warp_counts: &mut SharedRegion<u32>,
        list: &mut SharedRegion<u32>,
        cached_entries: &SharedRegion<u32>,
    ) {
        begin_stage!("order");
        let VectorPrefixCounts { prefix, packed_counts, block_total } =
            VectorPrefixCounts::from_mask::<K, THREADS>(selected_mask, warp_counts);
        let list = list.get_mut();
        let bits = ShortRowListEntry::<K>::MASK_BITS;
        // Fill the list with one entry for each selected key. `field` extracts the bits that belong to
        // `vector`.
        self.tile.for_each_vector(|vector| {
            let field = |word: u32| word >> (vector as u32 * bits) & !(u32::MAX << bits);
            let vector_in_block = vector as u32 * THREADS + thread::index();
            let word =
                ShortRowListEntry::<K>::new(vector_in_block, prefix[vector], field(selected_mask)).word;
            let vector_slots = list.slice(prefix[vector], field(packed_counts));
            (0..K::PER_VEC16 as u32)
                .filter(|&i| i < vector_slots.len())
                .for_each(|i| vector_slots.store(i, word));
        });
        let output = self.row.output();
        block::sync();
        begin_stage!("write");
        for i in strided(thread::index(), block_total, THREADS) {
            let position =
                ShortRowListEntry::<K> { word: list.load(i), key_type: PhantomData }.position_in_block(i);
            let index = self.page_entries.first_index.wrapping_add(position);
            output.write(
                first_output_slot + i,
                index,
                self.page_entries.translate(index, cached_entries),
                KEY_TO_RELOAD,
            );
        }
    }
}

/// An entry in the list of a block's selected keys, which has one slot for each of these keys.
///
/// All selected keys of a vector get the same entry. The thread that reads a slot works out which key it
/// stands for: the vector's n-th slot stands for its n-th selected key. Because the entries are equal, the
/// stores for one vector can share their address and value registers. Otherwise each store would have to wait
/// until the previous store had read its registers.
struct ShortRowListEntry<K> {
    /// Three bit fields, from the highest to the lowest:
    ///
    /// 1. The vector's number in the block.
    /// 2. The list slot of the vector's first selected key, modulo the number of keys per vector.
    /// 3. The vector's part of the key mask.
    word: u32,
    key_type: PhantomData<K>,
}

impl<K: Key> ShortRowListEntry<K> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The number of bits that one vector takes in a key mask.
    const MASK_BITS: u32 = 2 * Self::KEYS_PER_VECTOR;

    /// Returns the entry for the block's vector `vector_in_block`, whose keys in `mask` are listed from
    /// `first_slot` on.
    #[inline(always)]
    fn new(vector_in_block: u32, first_slot: u32, mask: u32) -> Self {
        Self {
            word: (vector_in_block * Self::KEYS_PER_VECTOR + first_slot % Self::KEYS_PER_VECTOR)
                << Self::MASK_BITS
                | mask,
            key_type: PhantomData,
        }
    }

    /// Returns the position, relative to the block's first key, of the key that this entry stands for in
    /// `slot` of the list.
    #[inline(always)]
    fn position_in_block(self, slot: u32) -> u32 {
        let upper_bits = self.word >> Self::MASK_BITS;
        // Modulo the number of keys per vector, `upper_bits` is the slot of the vector's first selected key.
        let rank_in_vector = slot.wrapping_sub(upper_bits) % Self::KEYS_PER_VECTOR;
        // Clear the lowest `rank_in_vector` set bits, one with each `mask & (mask - 1)`. The lowest remaining
        // bit then belongs to the key.
        let mask = (1..Self::KEYS_PER_VECTOR)
            .fold(self.word, |mask, i| mask & mask.wrapping_sub((rank_in_vector >= i).into()));
        // `mask & -mask` isolates the lowest set bit, and each key has two bits.
        upper_bits / Self::KEYS_PER_VECTOR * Self::KEYS_PER_VECTOR
            + highest_bit(mask & mask.wrapping_neg()) / 2
    }
}
