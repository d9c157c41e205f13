//! The 32-bit *words* that the network sorts. The high bits of a word determine the order of its key, and the
//! low bits hold the key's position in its row.

use super::sort::sort;
use super::tile::{NetworkTile, SLOTS_PER_LANE};
use crate::arch::{Vec16, thread, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::warp_exclusive_sum;
use cluster_topk_abi::policy::NetworkPolicy;

/// The words in one lane's adjacent slots. After a sort, slot `r` of a row holds the row's word of rank `r`.
/// The position inside a word still says from which slot its key came.
pub(super) struct LaneWords {
    words: [u32; SLOTS_PER_LANE],
    /// The mask of the low bits of a word, which hold the position of its key.
    position_mask: u32,
}

/// Returns this lane's `i`-th slot in the *blocked* arrangement, in which each lane's slots are adjacent.
#[inline(always)]
fn blocked_slot(i: usize) -> u32 {
    thread::lane() * SLOTS_PER_LANE as u32 + i as u32
}

/// Returns a bitmask of a lane's first `count` slots, or of all of its slots if `count` is larger.
#[inline(always)]
fn first_slots_mask(count: u32) -> u32 {
    1u32.wrapping_shl(count.min(SLOTS_PER_LANE as u32)) - 1
}

impl LaneWords {
    /// Builds this lane's words from the ordered keys in `tile`. A warp barrier must have followed
    /// [`NetworkTile::load`].
    #[inline(always)]
    pub(super) fn from_tile<K: Key<Ordered = u32>>(tile: &NetworkTile<'_, K>) -> Self {
        let position_mask = tile.position_mask();
        let lane_slots =
            tile.words.slice(NetworkPolicy::word_of_slot(blocked_slot(0)), SLOTS_PER_LANE as u32);
        let vectors: [Vec16; SLOTS_PER_LANE / 4] = core::array::from_fn(|i| lane_slots.load16(4 * i as u32));
        let words = core::array::from_fn(|i| {
            // Move a narrow key to the highest bits, where the position does not overwrite it.
            let ordered = vectors[i / 4].0[i % 4] << (32 - 8 * K::BYTES);
            (ordered & !position_mask) | (blocked_slot(i) & position_mask)
        });
        Self { words, position_mask }
    }

    /// Stores this lane's words in the tile's shared memory, where they overwrite the ordered keys.
    #[inline(always)]
    pub(super) fn store<K: Key>(&self, tile: &NetworkTile<'_, K>) {
        let lane_slots =
            tile.words.slice(NetworkPolicy::word_of_slot(blocked_slot(0)), SLOTS_PER_LANE as u32);
        for (i, &vector) in self.words.as_chunks::<4>().0.iter().enumerate() {
            lane_slots.store16(4 * i as u32, Vec16(vector));
        }
    }

    /// Sorts the words of each row.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this together.
    #[inline(always)]
    pub(super) unsafe fn sort(&mut self) {
        sort(&mut self.words, self.position_mask + 1);
    }

    /// Checks whether the key bits that the positions have overwritten, the *lost bits*, could change which
    /// keys are selected, or their order. If so, replaces the words with words that order the keys exactly,
    /// and returns `true`. The keys must have 32 bits. The words must be sorted before this call, and must be
    /// sorted again if it returns `true`.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this together.
    #[inline(always)]
    pub(super) unsafe fn refine_if_ambiguous<K: Key<Ordered = u32>>(
        &mut self,
        tile: &NetworkTile<'_, K>,
    ) -> bool {
        // Lane 31 has no next lane and gets a meaningless word. That is harmless, because no key follows its
        // last slot.
        let next_lane_first_word = warp::shuffle(warp::FULL_MASK, self.words[0], thread::lane() + 1);
        // A *run* is a sequence of words that differ only in their positions. Flag the last slot of each run.
        let mut run_ends = 0u32;
        for i in 0..SLOTS_PER_LANE {
            let next = if i + 1 < SLOTS_PER_LANE { self.words[i + 1] } else { next_lane_first_word };
            // The XOR exceeds the mask exactly if the two words differ above the position bits.
            if self.words[i] ^ next > self.position_mask {
                run_ends |= 1 << i;
            }
        }
        // The order is certain if each selected key ends a run, because no later key can then appear equal to
        // it. The key that is sorted last in its row has no later key, so the `min` leaves it out of the
        // check.
        let selected_slots =
            self.mask_positions_below(tile.selected_per_row.min(tile.row_len.saturating_sub(1)));
        let slots_to_check =
            selected_slots & first_slots_mask(tile.used_slots().saturating_sub(blocked_slot(0)));
        if warp::all(warp::FULL_MASK, slots_to_check & !run_ends == 0) {
            return false;
        }
        // A new word consists of the run's number (9 bits), the lost key bits (up to 8) and the position (up
        // to 8).
        let mut run_number = warp_exclusive_sum(run_ends.count_ones());
        for (i, word) in self.words.iter_mut().enumerate() {
            let position = *word & self.position_mask;
            let source_slot = (blocked_slot(i) & !self.position_mask) | position;
            let lost_bits = tile.words.load(NetworkPolicy::word_of_slot(source_slot)) & self.position_mask;
            *word = run_number << 16 | lost_bits << 8 | position;
            run_number += run_ends >> i & 1;
        }
        true
    }

    /// Returns a bitmask of this lane's slots that are among the first `end` slots of their row. `end` must
    /// be less than the number of slots per row.
    #[inline(always)]
    fn mask_positions_below(&self, end: u32) -> u32 {
        let mut bits = first_slots_mask(end.saturating_sub(blocked_slot(0) & self.position_mask));
        // If the lane holds several short rows, repeat the first row's bits for the other rows.
        for &slots in &[2, 4, 8] {
            if self.position_mask < slots {
                bits |= bits << slots;
            }
        }
        bits
    }

    /// Replaces the words with words whose sorted order is the output order. On entry, the words must be
    /// sorted, with any ambiguity [resolved](Self::refine_if_ambiguous). The selected keys stay at the front
    /// of their row. They are ordered by index if `by_index` is true, and otherwise by key and then by index.
    ///
    /// If the rows were loaded in reverse, the positions are inverted, so that they ascend with the index.
    /// Returns the mask with which the positions have been XORed: `position_mask` for reversed rows, and 0
    /// for others.
    #[inline(always)]
    pub(super) fn rekey_for_output_order<K: Key<Ordered = u32>>(
        &mut self,
        tile: &NetworkTile<'_, K>,
        by_index: bool,
    ) -> u32 {
        let kept_bits = if by_index { self.position_mask } else { u32::MAX };
        let position_flip = if tile.is_reversed { self.position_mask } else { 0 };
        for (i, word) in self.words.iter_mut().enumerate() {
            // A selected word can also equal `u32::MAX`. That is harmless, because equal words decode to the
            // same item.
            *word = if blocked_slot(i) & self.position_mask < tile.selected_per_row {
                (*word ^ position_flip) & kept_bits
            } else {
                u32::MAX
            };
        }
        position_flip
    }
}
