//! The keys that a selection ran on, and the way back from their positions to indices.

use super::allowed::AllowedKeys;
use super::{KEYS_PER_WORD, SegmentRegions};
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::hint::select_unpredictable;

/// A word of the mask that has a set bit.
#[derive(Clone, Copy)]
pub(crate) struct IndexedMaskWord {
    /// The index of the key of bit 0.
    pub(super) first_index: u32,
    /// The bits of keys that are always selected are cleared.
    pub(super) bits: u32,
}

/// The keys that a selection ran on, for one segment. A *position* is an index into them.
pub(crate) struct SearchedKeys<'s, K: Key> {
    pub(crate) ranks: SegmentRanks<'s, K>,
    /// If keys may be absent, a word for every [`KEYS_PER_WORD`] positions. Otherwise none.
    pub(crate) words: &'s [IndexedMaskWord],
}

/// The k-th key of a segment, and how it stands among the others.
pub(crate) struct KthPosition {
    /// The least position of the selected keys that tie with it.
    pub(crate) position: u32,
    /// The number of better keys.
    pub(crate) better_count: u32,
}

impl KthPosition {
    /// The worst of the selected `positions`, if there are any.
    pub(crate) fn from_selected<K: Key>(keys: AllowedKeys<'_, K>, positions: &[u32]) -> Option<Self> {
        let ranks = positions.iter().map(|&position| keys.rank(position as usize));
        let worst = ranks.clone().reduce(|one, other| select_unpredictable(other < one, other, one))?;
        let ties = ranks.zip(positions).filter(|&(rank, _)| rank == worst);
        let (position, ties) =
            ties.fold((u32::MAX, 0), |(least, count), (_, &own)| (least.min(own), count + 1));
        Some(Self { position, better_count: positions.len() as u32 - ties })
    }
}

impl<K: Key<Ordered: RankWithScratch>> SearchedKeys<'_, K> {
    /// Replaces positions by their indices in the segment.
    #[inline(always)]
    pub(crate) fn positions_to_indices(&self, division: &SegmentRegions, positions: &mut [u32]) {
        if self.words.is_empty() {
            positions.iter_mut().for_each(|position| *position += division.interior.start as u32);
        } else {
            let index = |position: usize| {
                self.words[position / KEYS_PER_WORD].first_index + (position % KEYS_PER_WORD) as u32
            };
            positions.iter_mut().for_each(|position| *position = index(*position as usize));
        }
    }

    /// Replaces selected positions that the mask excludes. They have rank zero, so they tie with the worst
    /// keys that it allows.
    #[inline(always)]
    pub(crate) fn replace_excluded(&self, positions: &mut [u32], ties: PreferredTies) {
        let is_zero = |position: &u32| self.ranks.rank(*position as usize) == K::Ordered::ZERO;
        if self.words.is_empty() || !positions.iter().any(is_zero) {
            return;
        }
        // The other positions move to the front, and keep their order.
        let mut nonzero = 0;
        for from in 0..positions.len() {
            positions[nonzero] = positions[from];
            nonzero += usize::from(!is_zero(&positions[from]));
        }
        let mut missing = nonzero..positions.len();
        for step in 0..self.words.len() {
            let word = ties.position_at_step(step, self.words.len());
            let mut bits = u64::from(self.words[word].bits);
            while bits != 0 {
                let position = (word * KEYS_PER_WORD + ties.pop_preferred_bit(&mut bits)) as u32;
                if is_zero(&position) {
                    let offset =
                        if ties == PreferredTies::First { missing.next() } else { missing.next_back() };
                    let Some(offset) = offset else { return };
                    positions[offset] = position;
                }
            }
        }
    }

    /// The number of eligible keys that tie with the k-th, itself among them.
    pub(crate) fn count_ties(&self, kth: &KthPosition) -> u32 {
        let rank = self.ranks.rank(kth.position as usize);
        // Keys that the mask excludes have rank zero, too.
        if rank == K::Ordered::ZERO && !self.words.is_empty() {
            return self.words.iter().map(|word| word.bits.count_ones()).sum::<u32>() - kth.better_count;
        }
        AllowedKeys::all(self.ranks).count_equal(rank)
    }
}
