//! The words that the network sorts: what orders a key, and in the lowest bits its position.

use super::sort::sort;
use super::tile::{NetworkTile, SLOTS_PER_LANE};
use crate::arch::{Vec16, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::warp_exclusive_sum;
use cluster_topk_abi::policy::NetworkPolicy;

/// The words in a lane's adjacent slots. After a sort, the position of a slot is the rank of its word.
pub(super) struct LaneWords {
    words: [u32; SLOTS_PER_LANE],
    /// The bits of a word that are the position of its key.
    position_mask: u32,
}

/// The number of this lane's slot `nth` in the tile.
#[inline(always)]
fn blocked_slot(nth: usize) -> u32 {
    thread::lane() * SLOTS_PER_LANE as u32 + nth as u32
}

/// A bit for each of the first `count` slots of a lane.
#[inline(always)]
fn first_slots_mask(count: u32) -> u32 {
    1u32.wrapping_shl(count.min(SLOTS_PER_LANE as u32)) - 1
}

impl LaneWords {
    /// Those of the ordered keys that the tile has loaded. Any lane, after a barrier.
    #[inline(always)]
    pub(super) fn from_tile<K: Key<Ordered = u32>>(tile: &NetworkTile<'_, K>) -> Self {
        let position_mask = tile.position_mask();
        let own = tile.words.slice(NetworkPolicy::word_of_slot(blocked_slot(0)), SLOTS_PER_LANE as u32);
        let vectors: [Vec16; SLOTS_PER_LANE / 4] = core::array::from_fn(|nth| own.load16(4 * nth as u32));
        let words = core::array::from_fn(|nth| {
            let ordered = vectors[nth / 4].0[nth % 4] << (32 - 8 * K::BYTES);
            (ordered & !position_mask) | (blocked_slot(nth) & position_mask)
        });
        Self { words, position_mask }
    }

    /// Stores them in place of the ordered keys. Any lane.
    #[inline(always)]
    pub(super) fn store<K: Key>(&self, tile: &NetworkTile<'_, K>) {
        let own = tile.words.slice(NetworkPolicy::word_of_slot(blocked_slot(0)), SLOTS_PER_LANE as u32);
        for (nth, &four) in self.words.as_chunks::<4>().0.iter().enumerate() {
            own.store16(4 * nth as u32, Vec16(four));
        }
    }

    /// Sorts the words of each row.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    pub(super) unsafe fn sort(&mut self) {
        sort(&mut self.words, self.position_mask + 1);
    }

    /// If the bits that sorted words have lost could change the first items of a row, makes words that order
    /// the keys exactly, and returns `true`.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    pub(super) unsafe fn refine_if_ambiguous<K: Key<Ordered = u32>>(
        &mut self,
        tile: &NetworkTile<'_, K>,
    ) -> bool {
        let of_next_lane = warp::shuffle(warp::FULL_MASK, self.words[0], thread::lane() + 1);
        // The slots whose word differs from the next in more than the position. Each ends a run.
        let mut ends = 0u32;
        for nth in 0..SLOTS_PER_LANE {
            let next = if nth + 1 < SLOTS_PER_LANE { self.words[nth + 1] } else { of_next_lane };
            if self.words[nth] ^ next > self.position_mask {
                ends |= 1 << nth;
            }
        }
        // No key follows the last one.
        let deciding_ranks =
            self.mask_positions_below(tile.selected_per_row.min(tile.row_len.saturating_sub(1)));
        let decisive = deciding_ranks & first_slots_mask(tile.used_slots().saturating_sub(blocked_slot(0)));
        if warp::all(warp::FULL_MASK, decisive & !ends == 0) {
            return false;
        }
        // A run's number has 9 bits, and the lost bits and the position have up to 8 each.
        let mut run = warp_exclusive_sum(ends.count_ones());
        for (nth, word) in self.words.iter_mut().enumerate() {
            let position = *word & self.position_mask;
            let source = (blocked_slot(nth) & !self.position_mask) | position;
            let lost = tile.words.load(NetworkPolicy::word_of_slot(source)) & self.position_mask;
            *word = run << 16 | lost << 8 | position;
            run += ends >> nth & 1;
        }
        true
    }

    /// Bit `nth` says whether the position of this lane's slot `nth` is below `end`, which is below the
    /// number of a row's slots.
    #[inline(always)]
    fn mask_positions_below(&self, end: u32) -> u32 {
        let mut bits = first_slots_mask(end.saturating_sub(blocked_slot(0) & self.position_mask));
        // A lane that has several rows repeats the bits of its first.
        for &slots in &[2, 4, 8] {
            if self.position_mask < slots {
                bits |= bits << slots;
            }
        }
        bits
    }

    /// Makes words that keep the selected keys in front, but order them by index, or else by key and then by
    /// index. The present words are sorted exactly. Returns the bits that it has flipped in the positions.
    #[inline(always)]
    pub(super) fn rekey_for_output_order<K: Key<Ordered = u32>>(
        &mut self,
        tile: &NetworkTile<'_, K>,
        by_index: bool,
    ) -> u32 {
        let kept = if by_index { self.position_mask } else { u32::MAX };
        let flip = if tile.is_reversed { self.position_mask } else { 0 };
        for (nth, word) in self.words.iter_mut().enumerate() {
            // A selected word may have all bits set, too. Then either gives the same item.
            *word = if blocked_slot(nth) & self.position_mask < tile.selected_per_row {
                (*word ^ flip) & kept
            } else {
                u32::MAX
            };
        }
        flip
    }
}
