//! The shared memory in which a warp lists and ranks its candidates.

use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::item_set::ItemSet;
use cluster_topk_abi::params::RouteParams;
use core::array::from_fn;

/// That of a warp whose lanes hold `ITEMS` experts each. Item `i` of lane `l` has *slot* `l × ITEMS + i`.
#[derive(Clone, Copy)]
pub(super) struct RouterWarpMemory<const ITEMS: usize> {
    /// The keys of all slots, then their scores.
    keys_and_scores: Shared<u32>,
    /// The key of each above its slot.
    candidates: Shared<u64>,
    /// The slot of each rank, then the number of candidates.
    ranked_slots: Shared<u32>,
}

impl<const ITEMS: usize> RouterWarpMemory<ITEMS> {
    const SLOTS: u32 = WARP_SIZE * ITEMS as u32;

    /// That of this warp, without candidates.
    ///
    /// # Safety
    ///
    /// The launch provides [`RouteParams::warp_bytes`] for each warp. All 32 lanes call it, once.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        let front = thread::warp_index() * RouteParams::warp_bytes(ITEMS as u32);
        let keys_and_scores = Shared::<u32>::carve(front, 2 * Self::SLOTS);
        let candidates = Shared::<u64>::carve(front + 8 * Self::SLOTS, WARP_SIZE);
        let ranked_slots = Shared::<u32>::carve(front + 8 * (Self::SLOTS + WARP_SIZE), WARP_SIZE + 1);
        candidates.store(thread::lane(), u64::MAX);
        if thread::lane() == 0 {
            ranked_slots.store(WARP_SIZE, 0);
        }
        Self { keys_and_scores, candidates, ranked_slots }
    }

    /// The words that are free before [`store_keys_and_scores`](Self::store_keys_and_scores). After [`rank`](Self::rank) the first half is.
    #[inline(always)]
    pub(super) const fn scratch(self) -> Shared<u32> {
        self.keys_and_scores
    }

    /// Fills the slots.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together.
    #[inline(always)]
    pub(super) unsafe fn store_keys_and_scores(self, keys: &[u32; ITEMS], scores: &[f32; ITEMS]) {
        for item in (0..ITEMS).step_by(4) {
            let slot = thread::lane() * ITEMS as u32 + item as u32;
            self.keys_and_scores.store16(slot, Vec16(from_fn(|nth| keys[item + nth])));
            self.keys_and_scores
                .store16(Self::SLOTS + slot, Vec16(from_fn(|nth| scores[item + nth].to_bits())));
        }
        warp::sync(FULL_MASK);
    }

    /// Lists the candidates: of each lane, its `own`.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, with at most 32 candidates, once the slots are filled.
    #[inline(always)]
    pub(super) unsafe fn append_candidates(self, own: ItemSet) {
        let mut at = self.ranked_slots.fetch_add(WARP_SIZE, own.count());
        own.for_each(|item| {
            let slot = thread::lane() * ITEMS as u32 + item;
            let halves = self.candidates.cast::<u32>();
            halves.store(2 * at, slot);
            halves.store(2 * at + 1, self.keys_and_scores.load(slot));
            at += 1;
        });
        warp::sync(FULL_MASK);
    }

    /// Puts the candidates in order: each lane takes one, and counts the better ones.
    ///
    /// # Safety
    ///
    /// All 32 lanes call it together, once the candidates are listed.
    #[inline(always)]
    pub(super) unsafe fn rank_candidates(self) {
        let listed = self.ranked_slots.load(WARP_SIZE);
        let (own, mut others, mut rank) = (self.candidates.load(thread::lane()), 0, 0);
        loop {
            for nth in 0..4 {
                rank += u32::from(self.candidates.load(others + nth) < own);
            }
            others += 4;
            if others >= listed {
                break;
            }
        }
        if thread::lane() < listed {
            self.ranked_slots.store(rank, own as u32);
        }
        warp::sync(FULL_MASK);
    }

    /// The slot of the candidate that has this rank.
    #[inline(always)]
    pub(super) fn slot_at_rank(self, rank: u32) -> u32 {
        self.ranked_slots.load(rank)
    }

    /// The score in a slot.
    #[inline(always)]
    pub(super) fn score(self, slot: u32) -> f32 {
        f32::from_bits(self.keys_and_scores.load(Self::SLOTS + slot))
    }
}
