//! Maps the results of a selection back to the segment, when the selection ran on the segment's interior or
//! on a [copy](super::copy) of it.

use super::allowed::AllowedKeys;
use super::{KEYS_PER_WORD, SegmentRegions};
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::hint::select_unpredictable;

/// One word of a mask, together with its location in the segment.
#[derive(Clone, Copy)]
pub(crate) struct IndexedMaskWord {
    /// The index of the key that bit 0 belongs to.
    pub(super) first_index: u32,
    /// A set bit marks an allowed key. The bits of keys outside the interior are cleared.
    pub(super) bits: u32,
}

/// The keys that a selection ran on: a segment's interior, or a copy of it. A *position* is an index into
/// these keys, as opposed to an index into the segment.
pub(crate) struct SearchedKeys<'s, K: Key> {
    pub(crate) ranks: SegmentRanks<'s, K>,
    /// For a copy, the mask word of each run of [`KEYS_PER_WORD`] positions. It is empty if the keys were not
    /// copied.
    pub(crate) words: &'s [IndexedMaskWord],
}

/// The location of a segment's k-th key.
pub(crate) struct KthPosition {
    /// The smallest position among the selected keys that have the k-th key's rank.
    pub(crate) position: u32,
    /// The number of keys with a higher rank.
    pub(crate) better_count: u32,
}

impl KthPosition {
    /// Finds the k-th key as the worst of the selected `positions`. Returns `None` if there are none.
    pub(crate) fn from_selected<K: Key>(keys: AllowedKeys<'_, K>, positions: &[u32]) -> Option<Self> {
        let ranks = positions.iter().map(|&position| keys.rank(position as usize));
        let worst = ranks.clone().reduce(|worst, rank| select_unpredictable(rank < worst, rank, worst))?;
        let ties = ranks.zip(positions).filter(|&(rank, _)| rank == worst);
        let (position, tie_count) =
            ties.fold((u32::MAX, 0), |(min, count), (_, &position)| (min.min(position), count + 1));
        Some(Self { position, better_count: positions.len() as u32 - tie_count })
    }
}

impl<K: Key<Ordered: RankWithScratch>> SearchedKeys<'_, K> {
    /// Converts positions to indices in the segment, in place.
    #[inline(always)]
    pub(crate) fn positions_to_indices(&self, regions: &SegmentRegions, positions: &mut [u32]) {
        if self.words.is_empty() {
            positions.iter_mut().for_each(|position| *position += regions.interior.start as u32);
        } else {
            let index = |position: usize| {
                self.words[position / KEYS_PER_WORD].first_index + (position % KEYS_PER_WORD) as u32
            };
            positions.iter_mut().for_each(|position| *position = index(*position as usize));
        }
    }

    /// Replaces any selected positions of excluded keys by positions of allowed keys.
    ///
    /// In a copy, excluded keys have rank zero, so the selection cannot tell them from allowed keys of rank
    /// zero. This function therefore drops all selected positions of rank zero, and refills their slots with
    /// the preferred allowed keys of that rank.
    #[inline(always)]
    pub(crate) fn replace_excluded(&self, positions: &mut [u32], ties: PreferredTies) {
        let has_rank_zero = |position: &u32| self.ranks.rank(*position as usize) == K::Ordered::ZERO;
        if self.words.is_empty() || !positions.iter().any(has_rank_zero) {
            return;
        }
        // Move the positions with a nonzero rank to the front, keeping their order.
        let mut kept_count = 0;
        for i in 0..positions.len() {
            positions[kept_count] = positions[i];
            kept_count += usize::from(!has_rank_zero(&positions[i]));
        }
        let mut free_slots = kept_count..positions.len();
        for step in 0..self.words.len() {
            let word = ties.position_at_step(step, self.words.len());
            let mut bits = u64::from(self.words[word].bits);
            while bits != 0 {
                let position = (word * KEYS_PER_WORD + ties.pop_preferred_bit(&mut bits)) as u32;
                if has_rank_zero(&position) {
                    let slot =
                        if ties == PreferredTies::First { free_slots.next() } else { free_slots.next_back() };
                    let Some(slot) = slot else { return };
                    positions[slot] = position;
                }
            }
        }
    }

    /// Returns the number of allowed keys that have the k-th key's rank, including the k-th key itself.
    pub(crate) fn count_ties(&self, kth: &KthPosition) -> u32 {
        let rank = self.ranks.rank(kth.position as usize);
        // Excluded keys also have rank zero, so comparing ranks would count them too. Instead, subtract the
        // better keys from all allowed keys.
        if rank == K::Ordered::ZERO && !self.words.is_empty() {
            return self.words.iter().map(|word| word.bits.count_ones()).sum::<u32>() - kth.better_count;
        }
        AllowedKeys::all(self.ranks).count_equal(rank)
    }
}
