//! The loops that find a block's selected items, either in its candidate buffer or among all of its keys, and
//! write each item at its offset.
//!
//! As in [`scatter`](super::scatter), the *better* keys are better than the interval of the last radix pass,
//! and the *ties* are the keys inside that interval, even if they are not equal. The block's two *offset
//! counters* hold the next output offset for each of these two kinds.

use super::candidates::RadixCandidates;
use super::destination::Destination;
use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::tie_cutoff::{TieCutoff, lane_tie_rank, max_compared_ties};
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{block, thread, warp};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use core::cell::Cell;

/// Describes which of a block's candidates are selected, and where they are written.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedItems<'c, 's, 'p, K: Key, T> {
    pub(super) candidates: &'c RadixCandidates<'s, 'p, K, T>,
    pub(super) group: &'c RadixGroup<K, T>,
    pub(super) destination: &'c Destination<K, T>,
    pub(super) segment: Segment<'p, K>,
    /// Keys better than this interval are selected.
    pub(super) interval: KeyInterval<K::Ordered>,
    /// Decides which keys inside `interval` may be selected. If more of them pass it than are needed, only
    /// those that get an offset below k are written.
    pub(super) cutoff: TieCutoff,
}

/// Which of the selected items one call of the scatter writes. Only the [search for large k](super::large_k)
/// writes them in two *rounds*, which are two calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScatterRound {
    /// All selected items, in a single round.
    AllItems,
    /// The first of two rounds, before the k-th key is known. It writes the keys that are better than the
    /// current interval, and copies the keys inside the interval to the candidate buffer.
    EarlyBetterKeys,
    /// The second of two rounds. It writes the items that [`Self::EarlyBetterKeys`] did not write.
    RemainingItems,
}

/// How the selected ties in the candidate buffer get their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TieOrder {
    /// Each tie takes the next free offset when a thread finds it.
    FirstFound,
    /// The ties are ranked by their [tie-break preference](crate::primitives::ties), which also decides which
    /// of them are selected. This requires at most [`max_compared_ties`] ties, and a cutoff of
    /// [`TieCutoff::ALL`].
    ByPreference,
}

impl<K: Key, T: RadixTuning> SelectedItems<'_, '_, '_, K, T> {
    /// Returns whether a key is better than the interval, or is inside it and passes the cutoff.
    #[inline(always)]
    fn contains(&self, ordered: K::Ordered, index: u32) -> bool {
        ordered < self.interval.min || (ordered <= self.interval.max && self.cutoff.selects(index))
    }

    /// Stores an item at `offset` in the destination.
    #[inline(always)]
    pub(super) fn store(&self, offset: u32, index: u32, key: K) {
        let key_order = self.candidates.range.key_order;
        self.destination.store(&self.segment, key_order, self.group, offset, index, key);
    }

    /// Writes the selected items among the `count` candidates in the candidate buffer.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. A barrier must have followed the last access to the
    /// block's histogram and offset counters. There is one exception: [`TieOrder::ByPreference`] does not
    /// modify [`state_word::NEXT_TIE_OFFSET`], so with that order the word may have been read after the
    /// barrier.
    #[inline(always)]
    pub(super) unsafe fn scatter_candidates(&self, count: u32, tie_order: TieOrder) {
        let (range, k) = (self.candidates.range, self.segment.selected_count());
        let state = range.memory.state;
        let compares_ties = tie_order == TieOrder::ByPreference;
        let mut first_slot = 0;
        while first_slot < count {
            let slot = first_slot + thread::index();
            let (mut key, mut index, mut is_better, mut is_tied) = (K::ZERO, 0, false, false);
            if slot < count {
                (key, index) = self.candidates.item(slot);
                let ordered = range.key_order.ordered(key);
                is_better = ordered < self.interval.min;
                is_tied = !is_better && self.contains(ordered, index);
            }
            // SAFETY: the loop's bounds are block-uniform, so all lanes of the warp are here.
            let better_lanes = unsafe { warp::ballot(warp::FULL_MASK, is_better) };
            let tied_lanes = warp::ballot(warp::FULL_MASK, is_tied);
            let lane = thread::lane();
            // Ties that will be compared do not get an output offset yet. They get a slot in the histogram,
            // which serves as scratch memory, and `SENT_COUNT` counts them.
            let tie_counter =
                if compares_ties { state_word::SENT_COUNT } else { state_word::NEXT_TIE_OFFSET };
            // Lane 0 claims the offsets for the warp's better keys, and lane 1 those for its ties.
            let (counter, lanes) = if lane == 0 {
                (state_word::NEXT_BETTER_OFFSET, better_lanes)
            } else {
                (tie_counter, tied_lanes)
            };
            let (first_better, first_tie) = claim_warp_offsets(state, counter, lanes.count_ones());
            if is_better || is_tied {
                let (first_offset, lanes) =
                    if is_better { (first_better, better_lanes) } else { (first_tie, tied_lanes) };
                let offset = first_offset + (lanes & warp::lanes_below()).count_ones();
                if is_tied && compares_ties {
                    if offset < const { max_compared_ties::<K, T>() } {
                        range.memory.histogram.store(offset, index ^ self.group.preference_mask());
                    }
                } else if offset < k {
                    self.store(offset, index, key);
                }
            }
            first_slot += const { RadixSharedMemory::<K, T>::THREADS };
        }
        if compares_ties {
            // SAFETY: `compares_ties` is block-uniform.
            unsafe { block::sync() };
            let first_tie = state.load(state_word::NEXT_TIE_OFFSET);
            // The clamp has an effect only if the keys have changed since the block counted them.
            let tie_count = state.load(state_word::SENT_COUNT).min(const { max_compared_ties::<K, T>() });
            if thread::index() < tie_count {
                let (preference, tie_rank) = lane_tie_rank(range.memory, tie_count);
                // The ties come last in the row, so a tie is selected exactly if its offset is below k.
                if first_tie + tie_rank < k {
                    let index = preference ^ self.group.preference_mask();
                    self.store(first_tie + tie_rank, index, range.load_key(index));
                }
            }
        }
    }

    /// Sweeps over all keys of the block, and writes the selected items. The search for large k uses
    /// [`scatter_by_warps`](super::scatter_by_warps) instead.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together. A barrier must have followed the last write to the
    /// block's offset counters. The conditions of `ChunkRange::for_each_tile_until` apply too, so this must
    /// be the block's last sweep.
    #[inline(always)]
    pub(super) unsafe fn scatter_all(&self) {
        let (range, k) = (self.candidates.range, self.segment.selected_count());
        let (state, better_total) = (range.memory.state, k - self.interval.k);
        // The ties follow all `better_total` better keys in the row. This block's first offset for a tie
        // therefore tells how many ties belong to the blocks that get their offsets before it.
        let ties_before = state.load(state_word::NEXT_TIE_OFFSET).wrapping_sub(better_total);
        // The leader does not count its own better keys. It is the last block to get offsets, so it has all
        // better keys that the other blocks do not.
        let block_better = if self.group.is_leader() {
            better_total.wrapping_sub(state.load(state_word::NEXT_BETTER_OFFSET))
        } else {
            state.load(state_word::BLOCK_BETTER_COUNT)
        };
        let block_ties = self.group.block_tie_count(ties_before);
        // No thread may advance the offset counters until all threads have read them above.
        // SAFETY: all threads of the block are here.
        unsafe { block::sync() };
        let selected_ties = if self.cutoff.selects_none() {
            0
        } else {
            block_ties.min(self.interval.k.saturating_sub(ties_before))
        };
        if block_better.wrapping_add(selected_ties) == 0 {
            return;
        }
        // A thread can stop early if the block has no better keys, and the thread has been given an offset
        // for a tie that is past the end of the row.
        let is_done = Cell::new(false);
        let mut scatter_tile = |tile: ThreadTile| {
            let (mut better_mask, mut tie_mask) = (0u32, 0u32);
            tile.for_each_key(|key, slot| {
                // This code avoids branches, which would make the compiler keep both masks in memory.
                let (ordered, bit) = (range.key_order.ordered(key), 1 << slot);
                let is_better = ordered < self.interval.min;
                let is_tied = !is_better & self.contains(ordered, tile.key_index::<K>(slot));
                better_mask |= if is_better { bit } else { 0 };
                tie_mask |= if is_tied { bit } else { 0 };
            });
            // One atomic operation claims the offsets for all better keys of the tile, and another for all
            // ties.
            let claim = |counter: u32, mask: u32| {
                if mask == 0 { 0 } else { state.fetch_add(counter, mask.count_ones()) }
            };
            let (mut next_better, mut next_tie) = (
                claim(state_word::NEXT_BETTER_OFFSET, better_mask),
                claim(state_word::NEXT_TIE_OFFSET, tie_mask),
            );
            is_done.set(is_done.get() | (block_better == 0 && next_tie >= k));
            let mut remaining_mask = better_mask | tie_mask;
            while remaining_mask != 0 {
                let lowest_bit = remaining_mask.isolate_lowest_one();
                remaining_mask ^= lowest_bit;
                let is_better = better_mask & lowest_bit != 0;
                let offset = if is_better { next_better } else { next_tie };
                next_better += u32::from(is_better);
                next_tie += u32::from(!is_better);
                if offset < k {
                    let slot = lowest_bit.trailing_zeros();
                    let (index, key) = (tile.key_index::<K>(slot), range.load_tile_key(&tile, slot));
                    self.store(offset, index, key);
                }
            }
        };
        // SAFETY: all threads of the block are here, the barrier above has followed the previous sweep, and
        // this is the last sweep.
        unsafe { range.for_each_tile_until(|| is_done.get(), &mut scatter_tile) };
        if let Some((key, index)) = range.edge_item() {
            let ordered = range.key_order.ordered(key);
            if self.contains(ordered, index) {
                let counter = if ordered < self.interval.min {
                    state_word::NEXT_BETTER_OFFSET
                } else {
                    state_word::NEXT_TIE_OFFSET
                };
                let offset = state.fetch_add(counter, 1);
                if offset < k {
                    self.store(offset, index, key);
                }
            }
        }
    }
}

/// Claims two ranges of offsets for the whole warp, from two counters in `state`. Lanes 0 and 1 each
/// atomically add their `count` to their `counter`, and the arguments of the other lanes are ignored. Every
/// lane receives the first offset of both ranges.
///
/// # Safety
///
/// All lanes of the warp must call this together.
#[inline(always)]
pub(super) unsafe fn claim_warp_offsets(state: Shared<u32>, counter: u32, count: u32) -> (u32, u32) {
    let mut claimed = 0;
    if thread::lane() < 2 && count != 0 {
        claimed = state.fetch_add(counter, count);
    }
    let first = warp::shuffle(warp::FULL_MASK, claimed, 0);
    (first, warp::shuffle(warp::FULL_MASK, claimed, 1))
}
