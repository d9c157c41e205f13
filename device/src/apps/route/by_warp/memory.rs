//! The shared memory in which a warp lists and ranks its candidates.

use crate::arch::Vec16;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::item_set::ItemSet;
use cluster_topk_abi::params::RouteParams;
use core::array::from_fn;

/// The index of the word in [`RouterWarpMemory::ranked_slots`] that holds the number of candidates.
const CANDIDATE_COUNT_INDEX: u32 = WARP_SIZE;

/// The shared memory of a warp that routes one token, with `ITEMS` experts per lane. Item `i` of lane `l` has
/// the *slot* `l × ITEMS + i`.
#[derive(Clone, Copy)]
pub(super) struct RouterWarpMemory<const ITEMS: usize> {
    /// The keys of all slots, followed by the scores of all slots.
    keys_and_scores: Shared<u32>,
    /// Up to 32 candidates, each with its key in the high half and its slot in the low half. Unused entries
    /// are `u64::MAX`.
    candidates: Shared<u64>,
    /// The slots of the candidates in sorted order. A 33rd word holds the number of candidates.
    ranked_slots: Shared<u32>,
}

impl<const ITEMS: usize> RouterWarpMemory<ITEMS> {
    const SLOTS: u32 = WARP_SIZE * ITEMS as u32;

    /// Returns this warp's shared memory, with an empty list of candidates.
    ///
    /// # Safety
    ///
    /// The launch must provide [`RouteParams::warp_bytes`] of dynamic shared memory per warp. All 32 lanes
    /// must call this function, and only once.
    #[inline(always)]
    pub(super) unsafe fn new() -> Self {
        // The three arrays follow each other. A slot takes 8 bytes for its key and score, and so does an
        // entry of `candidates`.
        let base_offset = thread::warp_index() * RouteParams::warp_bytes(ITEMS as u32);
        let keys_and_scores = Shared::<u32>::carve(base_offset, 2 * Self::SLOTS);
        let candidates = Shared::<u64>::carve(base_offset + 8 * Self::SLOTS, WARP_SIZE);
        let ranked_slots = Shared::<u32>::carve(base_offset + 8 * (Self::SLOTS + WARP_SIZE), WARP_SIZE + 1);
        candidates.store(thread::lane(), u64::MAX);
        if thread::lane() == 0 {
            ranked_slots.store(CANDIDATE_COUNT_INDEX, 0);
        }
        Self { keys_and_scores, candidates, ranked_slots }
    }

    /// Returns the region of the keys and scores, for use as scratch memory. All of it is free before
    /// [`store_keys_and_scores`](Self::store_keys_and_scores), and its first half is free again after
    /// [`rank_candidates`](Self::rank_candidates).
    #[inline(always)]
    pub(super) const fn scratch(self) -> Shared<u32> {
        self.keys_and_scores
    }

    /// Stores this lane's keys and scores in their slots.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    #[inline(always)]
    pub(super) unsafe fn store_keys_and_scores(self, keys: &[u32; ITEMS], scores: &[f32; ITEMS]) {
        for item in (0..ITEMS).step_by(4) {
            let slot = thread::lane() * ITEMS as u32 + item as u32;
            self.keys_and_scores.store16(slot, Vec16(from_fn(|i| keys[item + i])));
            self.keys_and_scores.store16(Self::SLOTS + slot, Vec16(from_fn(|i| scores[item + i].to_bits())));
        }
        warp::sync(FULL_MASK);
    }

    /// Appends this lane's candidates, which are its items in `lane_items`, to the warp's list.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, after
    /// [`store_keys_and_scores`](Self::store_keys_and_scores). They may pass at most 32 items in total.
    #[inline(always)]
    pub(super) unsafe fn append_candidates(self, lane_items: ItemSet) {
        let mut position = self.ranked_slots.fetch_add(CANDIDATE_COUNT_INDEX, lane_items.count());
        lane_items.for_each(|item| {
            let slot = thread::lane() * ITEMS as u32 + item;
            let halves = self.candidates.cast::<u32>();
            halves.store(2 * position, slot);
            halves.store(2 * position + 1, self.keys_and_scores.load(slot));
            position += 1;
        });
        warp::sync(FULL_MASK);
    }

    /// Sorts the candidates. Each lane takes one candidate, and finds its rank by counting the better ones.
    /// Equal keys are ordered by their slots, so the lower expert wins a tie.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together, after [`append_candidates`](Self::append_candidates).
    #[inline(always)]
    pub(super) unsafe fn rank_candidates(self) {
        let candidate_count = self.ranked_slots.load(CANDIDATE_COUNT_INDEX);
        let (candidate, mut compared, mut rank) = (self.candidates.load(thread::lane()), 0, 0);
        // Compare with four candidates per iteration. Unused entries are `u64::MAX`, so they never count.
        loop {
            for i in 0..4 {
                rank += u32::from(self.candidates.load(compared + i) < candidate);
            }
            compared += 4;
            if compared >= candidate_count {
                break;
            }
        }
        if thread::lane() < candidate_count {
            // The low half of a candidate is its slot.
            self.ranked_slots.store(rank, candidate as u32);
        }
        warp::sync(FULL_MASK);
    }

    /// Returns the slot of the candidate with rank `rank`. [`rank_candidates`](Self::rank_candidates) must
    /// have run.
    #[inline(always)]
    pub(super) fn slot_at_rank(self, rank: u32) -> u32 {
        self.ranked_slots.load(rank)
    }

    /// Returns the score, without the bias, of the expert in `slot`.
    #[inline(always)]
    pub(super) fn score(self, slot: u32) -> f32 {
        f32::from_bits(self.keys_and_scores.load(Self::SLOTS + slot))
    }
}
