//! The scatter: writes every selected item at its offset in the output row, or in the sort buffer if the
//! output is sorted.
//!
//! Keys better than the interval of the last pass fill the front of the row, and the selected keys of that
//! interval the rest. The code calls the keys of the interval *ties*, although they need not be equal. In
//! both parts a block's items follow those of the blocks before it in *scan order*, which is by ascending or
//! by descending rank. For this each block adds its two counts to the counters of all blocks after it, which
//! then hold the offsets of their first items. After one barrier of the group, each block writes its items
//! without waiting for another.
//!
//! If the last pass has left few keys, those keys are written by their rank instead: see [`ranking`].

use super::candidates::RadixCandidates;
use super::destination::Destination;
use super::group::RadixGroup;
use super::memory::{RadixSharedMemory, state_word};
use super::pass_result::RadixPassOutcome;
use super::ranking;
use super::scatter_by_warps;
use super::selected_items::{ScatterRound, SelectedItems, TieOrder};
use super::tie_cutoff::{TieCutoff, max_compared_ties};
use super::tuning::RadixTuning;
use crate::arch::{block, thread};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::Flags;

/// What the last pass says about which keys are selected.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectionBoundary<W> {
    /// The interval that holds the k-th key. What is better is selected.
    pub(super) interval: KeyInterval<W>,
    /// Which keys of the interval are selected.
    pub(super) outcome: RadixPassOutcome,
}

/// Writes the selected items of a round.
///
/// # Safety
///
/// All threads of the group call it together, after the passes that found `selection`. [`ScatterRound::EarlyBetterKeys`]
/// comes once, after a pass over all keys.
#[inline(always)]
pub(super) unsafe fn scatter<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    selection: SelectionBoundary<K::Ordered>,
    round: ScatterRound,
) where
    T: RadixTuning,
{
    let SelectionBoundary { interval, outcome } = selection;
    let range = candidates.range;
    let segment = range.segment();
    let better_total = segment.selected_count() - interval.k;
    let mut cutoff = TieCutoff::ALL;
    let mut tie_offsets = TieOrder::FirstFound;
    if round == ScatterRound::EarlyBetterKeys {
        exchange_better_counts(group, range.memory);
    } else {
        let exchange = if outcome == RadixPassOutcome::Rankable {
            // SAFETY: the outcome is the same in the whole group.
            ScatterExchange::CountsAndKeys {
                has_sent: unsafe { ranking::send_keys_in_interval(candidates, group, interval) },
            }
        } else {
            ScatterExchange::CountsOnly
        };
        exchange_counts(group, range.memory, better_total, round, exchange);
        if outcome == RadixPassOutcome::Rankable {
            cutoff = TieCutoff::NONE;
            let store = |rank, index, key| {
                destination.store(&segment, range.key_order, group, better_total + rank, index, key);
            };
            // SAFETY: the counts have been sent.
            unsafe { ranking::rank_sent_keys(candidates, group, interval.k, store) };
        } else if range.flags().contains(Flags::DETERMINISTIC)
            && outcome != RadixPassOutcome::WholeBucketSelected
        {
            let before = range.memory.state.load(state_word::NEXT_TIE_OFFSET).wrapping_sub(better_total);
            let own = group.block_tie_count(before);
            let selected = interval.k.saturating_sub(before);
            if 0 < selected
                && selected < own
                && own <= const { max_compared_ties::<K, T>() }
                && candidates.buffered_count().is_some()
            {
                tie_offsets = TieOrder::ByPreference;
            } else {
                // SAFETY: the branch is the same in the whole block. The counters move after it only.
                unsafe { block::sync() };
                if selected == 0 {
                    cutoff = TieCutoff::NONE;
                } else if selected < own {
                    // SAFETY: the interval is a single value if not all of it is selected, and the passes
                    // left the histogram empty.
                    cutoff = unsafe { TieCutoff::find(candidates, group, interval.max, selected) };
                }
            }
        }
    }

    let selected = SelectedItems { candidates, group, destination, segment, interval, cutoff };
    match candidates.buffered_count() {
        // SAFETY: the counts and the cutoff are behind a barrier of the block.
        Some(count) => unsafe { selected.scatter_candidates(count, tie_offsets) },
        None if const { T::USES_LARGE_K_SEARCH } => scatter_by_warps::scatter_all(selected, round),
        None => selected.scatter_all(),
    }
    if round == ScatterRound::EarlyBetterKeys {
        block::sync();
        if thread::index() == 0 {
            let memory = range.memory;
            // All that were counted as better have been written.
            memory.state.store(state_word::BLOCK_BETTER_COUNT, 0);
            memory.early_write_count().store(0, better_total);
            memory.early_write_limit().store(0, interval.min);
        }
    }
}

/// Adds this block's count of better keys to the counters of all blocks after it, before the k-th key is
/// known. One barrier of the block, and one of the group.
///
/// # Safety
///
/// All threads of the group call it together, after a pass.
#[inline(always)]
unsafe fn exchange_better_counts<K: Key, T: RadixTuning>(
    group: &RadixGroup<K, T>,
    memory: RadixSharedMemory<K, T>,
) {
    // Any thread may have stored the block's count.
    block::sync();
    if group.is_single_block() {
        return;
    }
    let own = memory.state.load(state_word::BLOCK_BETTER_COUNT);
    let (from, to) = group.successors();
    // Thread 0 fences for its block, whose threads have all read other blocks' memory.
    let mut needs_fence = thread::index() == 0;
    for rank in strided(from + thread::index(), to, const { RadixSharedMemory::<K, T>::THREADS }) {
        needs_fence = true;
        // SAFETY: the barriers of a pass have gone before, and one that all wait for is below.
        unsafe { memory.state.map_to_rank(rank) }.add(state_word::NEXT_EARLY_OFFSET, own);
    }
    group.sync(needs_fence);
}

/// What blocks send each other before they write.
#[derive(Clone, Copy)]
enum ScatterExchange {
    /// The counts that the offsets follow from.
    CountsOnly,
    /// The counts, and the keys that are to be ranked, with their number.
    CountsAndKeys {
        /// Whether this thread has sent any.
        has_sent: bool,
    },
}

/// Adds this block's counts of better keys and of ties to the counters of all blocks after it. One barrier of
/// the group, and one of the block.
///
/// # Safety
///
/// All threads of the group call it together, after the passes.
#[inline(always)]
unsafe fn exchange_counts<K: Key, T: RadixTuning>(
    group: &RadixGroup<K, T>,
    memory: RadixSharedMemory<K, T>,
    better_total: u32,
    round: ScatterRound,
    exchange: ScatterExchange,
) {
    let state = memory.state;
    let sends_keys = matches!(exchange, ScatterExchange::CountsAndKeys { .. });
    if group.is_single_block() {
        if thread::index() == 0 {
            state.store(state_word::NEXT_TIE_OFFSET, better_total);
            if round == ScatterRound::RemainingItems {
                state.store(state_word::NEXT_BETTER_OFFSET, memory.early_write_count().load(0));
            }
        }
        block::sync();
        if sends_keys {
            if thread::index() == 0 {
                ranking::send_count(memory, group, 0);
            }
            // SAFETY: the branch is the same in the whole block.
            unsafe { block::sync() };
        }
        return;
    }
    // Any thread may have stored the block's counts.
    block::sync();
    let sends_count = sends_keys && thread::index() < group.width();
    if sends_count {
        ranking::send_count(memory, group, thread::index());
    }
    let (own_better, own_ties) =
        (state.load(state_word::BLOCK_BETTER_COUNT), state.load(state_word::BLOCK_TIE_COUNT));
    let (from, to) = group.successors();
    // Thread 0 fences for its block, whose threads have all read other blocks' memory.
    let mut needs_fence = matches!(exchange, ScatterExchange::CountsAndKeys { has_sent: true })
        || thread::index() == 0
        || sends_count;
    for rank in strided(from + thread::index(), to, const { RadixSharedMemory::<K, T>::THREADS }) {
        needs_fence = true;
        // SAFETY: the barriers of the passes have gone before, and one that all wait for is below.
        let peer = unsafe { state.map_to_rank(rank) };
        peer.add(state_word::NEXT_BETTER_OFFSET, own_better);
        peer.add(state_word::NEXT_TIE_OFFSET, own_ties);
    }
    if thread::index() == 0 {
        state.add_in_cluster(state_word::NEXT_TIE_OFFSET, better_total);
        if round == ScatterRound::RemainingItems {
            state.add_in_cluster(state_word::NEXT_BETTER_OFFSET, memory.early_write_count().load(0));
        }
    }
    // After this barrier no block uses another's memory, so each may exit when it is done. Only the sort
    // buffer is the leader's, and has a barrier of its own.
    group.sync(needs_fence);
}
