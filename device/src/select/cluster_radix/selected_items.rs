//! The selected items of a block: the loops that find them among its candidates, or among all of its keys,
//! and write each at its offset.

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

/// Which of a block's candidates are selected, and where they go.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectedItems<'c, 's, 'p, K: Key, T> {
    pub(super) candidates: &'c RadixCandidates<'s, 'p, K, T>,
    pub(super) group: &'c RadixGroup<K, T>,
    pub(super) destination: &'c Destination<K, T>,
    pub(super) segment: Segment<'p, K>,
    /// Keys better than this interval are selected.
    pub(super) interval: KeyInterval<K::Ordered>,
    /// Which of the keys within it are selected.
    pub(super) cutoff: TieCutoff,
}

/// Which of the selected items are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScatterRound {
    /// All, in a single round.
    AllItems,
    /// Those better than the interval, before the k-th key is known. Keys within the interval go to the
    /// candidate buffer.
    EarlyBetterKeys,
    /// The rest, after a round of [`ScatterRound::EarlyBetterKeys`].
    RemainingItems,
}

/// How the selected ties among the candidates get their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TieOrder {
    /// In the order in which they are found.
    FirstFound,
    /// By comparing them with each other, which also decides which of them are selected: there are few, and
    /// the cutoff selects all.
    ByPreference,
}

impl<K: Key, T: RadixTuning> SelectedItems<'_, '_, '_, K, T> {
    #[inline(always)]
    fn contains(&self, ordered: K::Ordered, index: u32) -> bool {
        ordered < self.interval.min || (ordered <= self.interval.max && self.cutoff.selects(index))
    }

    /// Writes an item at its offset.
    #[inline(always)]
    pub(super) fn store(&self, offset: u32, index: u32, key: K) {
        let key_order = self.candidates.range.key_order;
        self.destination.store(&self.segment, key_order, self.group, offset, index, key);
    }

    /// Writes the selected items among the `count` candidates of the buffer.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier that has followed the last access to its
    /// histogram and its counters. Only with [`TieOrder::ByPreference`] may [`state_word::NEXT_TIE_OFFSET`] have been
    /// read since: it does not change then.
    #[inline(always)]
    pub(super) unsafe fn scatter_candidates(&self, count: u32, tie_offsets: TieOrder) {
        let (range, k) = (self.candidates.range, self.segment.selected_count());
        let state = range.memory.state;
        let compares = tie_offsets == TieOrder::ByPreference;
        let mut from = 0;
        while from < count {
            let at = from + thread::index();
            let (mut key, mut index, mut is_better, mut is_tied) = (K::ZERO, 0, false, false);
            if at < count {
                (key, index) = self.candidates.item(at);
                let ordered = range.key_order.ordered(key);
                is_better = ordered < self.interval.min;
                is_tied = !is_better && self.contains(ordered, index);
            }
            // SAFETY: the whole warp is here: the bounds of the loop are the same for the whole block.
            let better = unsafe { warp::ballot(warp::FULL_MASK, is_better) };
            let tied = warp::ballot(warp::FULL_MASK, is_tied);
            let lane = thread::lane();
            let tie_counter = if compares { state_word::SENT_COUNT } else { state_word::NEXT_TIE_OFFSET };
            let (counter, lanes) =
                if lane == 0 { (state_word::NEXT_BETTER_OFFSET, better) } else { (tie_counter, tied) };
            let (first_better, first_tie) = claim_warp_offsets(state, counter, lanes.count_ones());
            if is_better || is_tied {
                let (first, lanes) = if is_better { (first_better, better) } else { (first_tie, tied) };
                let offset = first + (lanes & warp::lanes_below()).count_ones();
                if is_tied && compares {
                    if offset < const { max_compared_ties::<K, T>() } {
                        range.memory.histogram.store(offset, index ^ self.group.preference_mask());
                    }
                } else if offset < k {
                    self.store(offset, index, key);
                }
            }
            from += const { RadixSharedMemory::<K, T>::THREADS };
        }
        if compares {
            // SAFETY: the whole block is here: whether it compares ties is the same for all of it.
            unsafe { block::sync() };
            let first_tie = state.load(state_word::NEXT_TIE_OFFSET);
            // No more than the block has counted, unless its keys have changed since.
            let own = state.load(state_word::SENT_COUNT).min(const { max_compared_ties::<K, T>() });
            if thread::index() < own {
                let (preference, before) = lane_tie_rank(range.memory, own);
                // The ties of all blocks take the last offsets.
                if first_tie + before < k {
                    let index = preference ^ self.group.preference_mask();
                    self.store(first_tie + before, index, range.load_key(index));
                }
            }
        }
    }

    /// Writes the selected items among all keys.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after a barrier that has followed the last access to its
    /// counters, but for reads.
    #[inline(always)]
    pub(super) unsafe fn scatter_all(&self) {
        let (range, k) = (self.candidates.range, self.segment.selected_count());
        let (state, better_total) = (range.memory.state, k - self.interval.k);
        let before = state.load(state_word::NEXT_TIE_OFFSET).wrapping_sub(better_total);
        let own_better = if self.group.is_leader() {
            better_total.wrapping_sub(state.load(state_word::NEXT_BETTER_OFFSET))
        } else {
            state.load(state_word::BLOCK_BETTER_COUNT)
        };
        let own_ties = self.group.block_tie_count(before);
        // SAFETY: the counters move after it only.
        unsafe { block::sync() };
        let ties =
            if self.cutoff.selects_none() { 0 } else { own_ties.min(self.interval.k.saturating_sub(before)) };
        if own_better.wrapping_add(ties) == 0 {
            return;
        }
        // Whether this thread may stop: the block selects ties only, and their offsets are taken.
        let is_done = Cell::new(false);
        let mut scatter_tile = |tile: ThreadTile| {
            let (mut better, mut tied) = (0u32, 0u32);
            tile.for_each_key(|key, number| {
                // Without branches, with which the compiler would keep both masks in memory.
                let (ordered, bit) = (range.key_order.ordered(key), 1 << number);
                let is_better = ordered < self.interval.min;
                let is_tied = !is_better & self.contains(ordered, tile.key_index::<K>(number));
                better |= if is_better { bit } else { 0 };
                tied |= if is_tied { bit } else { 0 };
            });
            // One atomic operation for all better keys of the tile, and one for all ties.
            let claim = |counter: u32, keys: u32| {
                if keys == 0 { 0 } else { state.fetch_add(counter, keys.count_ones()) }
            };
            let (mut next_better, mut next_tie) =
                (claim(state_word::NEXT_BETTER_OFFSET, better), claim(state_word::NEXT_TIE_OFFSET, tied));
            is_done.set(is_done.get() | (own_better == 0 && next_tie >= k));
            let mut rest = better | tied;
            while rest != 0 {
                let lowest = rest.isolate_lowest_one();
                rest ^= lowest;
                let is_better = better & lowest != 0;
                let offset = if is_better { next_better } else { next_tie };
                next_better += u32::from(is_better);
                next_tie += u32::from(!is_better);
                if offset < k {
                    let number = lowest.trailing_zeros();
                    let (index, key) = (tile.key_index::<K>(number), range.load_tile_key(&tile, number));
                    self.store(offset, index, key);
                }
            }
        };
        // SAFETY: the counts and the cutoff are behind a barrier of the block.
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

/// Claims offsets for a whole warp from two counters of the block, with one atomic operation each: lane 0
/// adds its `count` to its `counter`, and so does lane 1. Returns the first offset of each in every lane.
///
/// # Safety
///
/// All lanes of the warp call it together.
#[inline(always)]
pub(super) unsafe fn claim_warp_offsets(state: Shared<u32>, counter: u32, count: u32) -> (u32, u32) {
    let mut claimed = 0;
    if thread::lane() < 2 && count != 0 {
        claimed = state.fetch_add(counter, count);
    }
    let first = warp::shuffle(warp::FULL_MASK, claimed, 0);
    (first, warp::shuffle(warp::FULL_MASK, claimed, 1))
}
