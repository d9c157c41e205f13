//! The scatter step, which gives each selected item an offset and stores it there. The item goes to the
//! output row, or to the sort buffer if the output is sorted.
//!
//! The row has two parts. The *better* keys, which are better than the interval of the last radix pass, come
//! first. They are followed by the selected keys inside that interval. The code calls the keys inside the
//! interval *ties*, although they need not be equal.
//!
//! In each part, the items are grouped by block in *scan order*, which is the ascending or the descending
//! order of the blocks' ranks. Each block adds its numbers of better keys and of ties to the counters of all
//! later blocks. After one group barrier, a block's counters therefore hold the offsets of its first items,
//! and it can write its items without waiting for any other block.
//!
//! If the last pass left only a few ties, they are compared with each other instead, and their offsets come
//! from their sorted order. See [`ranking`].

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

/// The boundary between the selected keys and the others, as found by the latest radix pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct SelectionBoundary<W> {
    /// The interval that contains the k-th key. All keys that are better than this interval are selected.
    pub(super) interval: KeyInterval<W>,
    /// The outcome of the pass, which determines how the selected keys inside the interval are chosen.
    pub(super) outcome: RadixPassOutcome,
}

/// Stores this block's selected items that belong to `round` in `destination`. In
/// [`ScatterRound::EarlyBetterKeys`], it also copies the keys inside the interval to the candidate buffer.
///
/// # Safety
///
/// All threads of the group must call this together, after the radix pass that found `boundary`.
/// [`ScatterRound::EarlyBetterKeys`] may be used only by the search for large k, only once, and only after a
/// pass over all keys.
#[inline(always)]
pub(super) unsafe fn scatter<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    boundary: SelectionBoundary<K::Ordered>,
    round: ScatterRound,
) where
    T: RadixTuning,
{
    let SelectionBoundary { interval, outcome } = boundary;
    let range = candidates.range;
    let segment = range.segment();
    let better_total = segment.selected_count() - interval.k;
    // By default every tie claims an offset, and the ties whose offset is below k are the selected ones.
    let mut cutoff = TieCutoff::ALL;
    let mut tie_order = TieOrder::FirstFound;
    if round == ScatterRound::EarlyBetterKeys {
        exchange_better_counts(group, range.memory);
    } else {
        let exchange = if outcome == RadixPassOutcome::Rankable {
            ScatterExchange::CountsAndKeys {
                // SAFETY: the outcome is the same in the whole group, so all of its threads are here.
                has_sent: unsafe { ranking::send_keys_in_interval(candidates, group, interval) },
            }
        } else {
            ScatterExchange::CountsOnly
        };
        exchange_counts(group, range.memory, better_total, round, exchange);
        if outcome == RadixPassOutcome::Rankable {
            // `rank_sent_keys` writes the selected ties, so the loops below must skip them.
            cutoff = TieCutoff::NONE;
            let store = |tie_rank, index, key| {
                destination.store(&segment, range.key_order, group, better_total + tie_rank, index, key);
            };
            // SAFETY: `exchange_counts` has sent the counts and ended with a barrier.
            unsafe { ranking::rank_sent_keys(candidates, group, interval.k, store) };
        } else if range.flags().contains(Flags::DETERMINISTIC)
            && outcome != RadixPassOutcome::WholeBucketSelected
        {
            // The ties must be chosen by index. Earlier blocks in scan order take theirs first, so this block
            // selects at most `ties_still_needed` of its `block_ties`.
            let ties_before = range.memory.state.load(state_word::NEXT_TIE_OFFSET).wrapping_sub(better_total);
            let block_ties = group.block_tie_count(ties_before);
            let ties_still_needed = interval.k.saturating_sub(ties_before);
            if 0 < ties_still_needed
                && ties_still_needed < block_ties
                && block_ties <= const { max_compared_ties::<K, T>() }
                && candidates.buffered_count().is_some()
            {
                // The block selects only some of its ties, and has few enough to compare them with each
                // other.
                tie_order = TieOrder::ByPreference;
            } else {
                // No thread may advance the offset counters until all threads have read them above.
                // SAFETY: the branch is block-uniform.
                unsafe { block::sync() };
                if ties_still_needed == 0 {
                    cutoff = TieCutoff::NONE;
                } else if ties_still_needed < block_ties {
                    // SAFETY: the branch is block-uniform, and the passes left the histogram empty. The
                    // interval is a single value, because otherwise the passes would have continued.
                    cutoff = unsafe { TieCutoff::find(candidates, group, interval.max, ties_still_needed) };
                }
            }
        }
    }

    let selected = SelectedItems { candidates, group, destination, segment, interval, cutoff };
    match candidates.buffered_count() {
        // SAFETY: a block barrier has followed the exchange of the counts and any search for the cutoff.
        Some(count) => unsafe { selected.scatter_candidates(count, tie_order) },
        None if const { T::USES_LARGE_K_SEARCH } => scatter_by_warps::scatter_all(selected, round),
        None => selected.scatter_all(),
    }
    if round == ScatterRound::EarlyBetterKeys {
        block::sync();
        if thread::index() == 0 {
            let memory = range.memory;
            // All keys that were counted as better have been written, so later passes count from zero.
            memory.state.store(state_word::BLOCK_BETTER_COUNT, 0);
            memory.early_write_count().store(0, better_total);
            memory.early_write_limit().store(0, interval.min);
        }
    }
}

/// Adds this block's number of better keys to [`state_word::NEXT_EARLY_OFFSET`] in all later blocks in scan
/// order. Takes one block barrier and, if the group has several blocks, one group barrier.
///
/// # Safety
///
/// All threads of the group must call this together, after a radix pass.
#[inline(always)]
unsafe fn exchange_better_counts<K: Key, T: RadixTuning>(
    group: &RadixGroup<K, T>,
    memory: RadixSharedMemory<K, T>,
) {
    // The barrier makes the block's count visible, whichever thread stored it.
    block::sync();
    if group.is_single_block() {
        return;
    }
    let block_better = memory.state.load(state_word::BLOCK_BETTER_COUNT);
    let (first_successor, successors_end) = group.successors();
    // Thread 0 fences for its whole block, to cover all threads' earlier reads from the leader's memory.
    let mut needs_fence = thread::index() == 0;
    for rank in strided(
        first_successor + thread::index(),
        successors_end,
        const { RadixSharedMemory::<K, T>::THREADS },
    ) {
        needs_fence = true;
        // SAFETY: block `rank` has started, as the barriers of the pass show, and waits at the barrier below.
        unsafe { memory.state.map_to_rank(rank) }.add(state_word::NEXT_EARLY_OFFSET, block_better);
    }
    group.sync(needs_fence);
}

/// What the blocks send to each other before they write their items.
#[derive(Clone, Copy)]
enum ScatterExchange {
    /// Only the counts that determine the offsets.
    CountsOnly,
    /// The counts that determine the offsets, the keys to be ranked, and the number of those keys.
    CountsAndKeys {
        /// Whether this thread has sent a key, in which case it must fence.
        has_sent: bool,
    },
}

/// Adds this block's numbers of better keys and of ties to the offset counters of all later blocks in scan
/// order. The offsets of the ties start at `better_total`, the number of better keys in all blocks. In
/// [`ScatterRound::RemainingItems`], the offsets of the better keys start after the keys that were written
/// early. Takes at most one block barrier and one group barrier.
///
/// # Safety
///
/// All threads of the group must call this together, after the last radix pass.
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
                // The only receiver is block 0, which is this block.
                ranking::send_count(memory, group, 0);
            }
            // SAFETY: the branch is block-uniform.
            unsafe { block::sync() };
        }
        return;
    }
    // The barrier makes the block's counts visible, whichever thread stored them.
    block::sync();
    let sends_count = sends_keys && thread::index() < group.width();
    // Thread `i` sends the number of keys to block `i`.
    if sends_count {
        ranking::send_count(memory, group, thread::index());
    }
    let (block_better, block_ties) =
        (state.load(state_word::BLOCK_BETTER_COUNT), state.load(state_word::BLOCK_TIE_COUNT));
    let (first_successor, successors_end) = group.successors();
    // Thread 0 fences for its whole block, to cover all threads' earlier reads from the leader's memory.
    let mut needs_fence = matches!(exchange, ScatterExchange::CountsAndKeys { has_sent: true })
        || thread::index() == 0
        || sends_count;
    for rank in strided(
        first_successor + thread::index(),
        successors_end,
        const { RadixSharedMemory::<K, T>::THREADS },
    ) {
        needs_fence = true;
        // SAFETY: block `rank` has started, as the barriers of the passes show, and waits at the barrier
        // below.
        let peer = unsafe { state.map_to_rank(rank) };
        peer.add(state_word::NEXT_BETTER_OFFSET, block_better);
        peer.add(state_word::NEXT_TIE_OFFSET, block_ties);
    }
    if thread::index() == 0 {
        state.add_in_cluster(state_word::NEXT_TIE_OFFSET, better_total);
        if round == ScatterRound::RemainingItems {
            state.add_in_cluster(state_word::NEXT_BETTER_OFFSET, memory.early_write_count().load(0));
        }
    }
    // After this barrier no block accesses another block's memory, so each block may exit when it has
    // finished. The only exception is the leader's sort buffer, which has a barrier of its own.
    group.sync(needs_fence);
}
