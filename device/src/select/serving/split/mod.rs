//! A *split* row is shared by several blocks that are not a cluster. The blocks read interleaved ranges of
//! the row, its *pieces*, and put their candidates into the row's *slab*, a part of the workspace. The block
//! that finishes last selects from the slab, so no block waits for another.
//!
//! When the last block selects, the other blocks have already finished. If the bound turns out to be bad, the
//! last block would therefore have to reread the row alone. Two measures make that rare:
//!
//! * A bound that is too tight leaves too few items in the slab. The blocks therefore [check their
//!   sample](correlation) first, and take a sparser second sample if the first one fails the check.
//! * A block that gets too many candidates from a loose bound, or finds a NaN on the fast path, starts a
//!   [recovery](super::memory::RecoveryState). It selects from its own pieces, and contributes at most `k`
//!   items, for which the slab always has space. By our estimate, up to about 1 of 100 second samples give
//!   too loose a bound.
//!
//! A sample that the check accepts still gives too tight a bound in about 1 of 10,000 rows, and always does
//! for adversarial keys. The last block then reads the whole row alone.
//!
//! The blocks coordinate through the slab's *counter set*, two words that must start at zero. If the lengths
//! change during a launch, the blocks can disagree about which of them is last, so none of them can be
//! trusted to clear the counters. Each slab therefore has two counter sets. Launches alternate between them,
//! and each launch clears the sets that the next launch will use.

pub(super) mod correlation;

use super::memory::{RowReader, SplitRowState};
use super::sample_runs::hash_to_range;
use super::{lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, block, fence, warp};
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use cluster_topk_abi::params::{ServingParams, ServingPlan};

/// The word of a counter set that counts the slab entries that the blocks have reserved.
const RESERVED_SLOTS_WORD: u64 = 0;
/// The word of a counter set that holds `finished_blocks + candidates * CANDIDATE_INCREMENT`.
const FINISHED_BLOCKS_WORD: u64 = 1;
/// What one candidate adds to [`FINISHED_BLOCKS_WORD`]. It exceeds any number of blocks, so the two counts
/// stay separate.
const CANDIDATE_INCREMENT: u32 = ServingPlan::MAX_PARTS_PER_ROW + 1;
/// The length of the last block's search for ties, in keys per thread.
///
/// If many keys tie with the k-th key, the last block searches the row for the ties that it needs, starting
/// at the end that the tie-break prefers. The blocks first check with a sample that a search of this length
/// will find enough ties. A recovery never searches further.
pub(super) const TIE_SEARCH_KEYS_PER_THREAD: u32 = 48;

/// The candidate count that a block reports to [`publish_to_slab`] after it has had to select from its own
/// pieces. No block's shared memory holds that many, so the last block then recovers too. The count is still
/// small enough that [`FINISHED_BLOCKS_WORD`] does not overflow if all blocks report it.
pub(super) const TOO_MANY_CANDIDATES: u32 = u32::MAX / CANDIDATE_INCREMENT / CANDIDATE_INCREMENT;
/// What [`publish_to_slab`] returns in all blocks but the last.
pub(super) const NOT_LAST_BLOCK: u32 = u32::MAX;
/// The number of entries per thread for which a warp reserves slab space with one atomic addition.
const ENTRIES_PER_THREAD: u32 = 8;

/// Flags a slab entry that holds an ordered key in its lower half and a tie-break preference in its upper
/// half. An entry without the flag comes from the fast path, and holds the bits of an `f32` key (negated if
/// the call selects the smallest keys) and an index instead.
const ORDERED_ENTRY_FLAG: u64 = 1 << 63;

/// Packs an ordered key and its tie-break preference into a slab entry.
#[inline(always)]
pub(super) fn pack_ordered_entry(ordered: u32, preference: u32) -> u64 {
    ORDERED_ENTRY_FLAG | u64::from(preference) << 32 | u64::from(ordered)
}

/// Splits a slab entry into its key, its index or preference, and whether it has the [`ORDERED_ENTRY_FLAG`].
#[inline(always)]
pub(super) fn unpack_entry(entry: u64) -> (u32, u32, bool) {
    (entry as u32, ((entry & !ORDERED_ENTRY_FLAG) >> 32) as u32, entry & ORDERED_ENTRY_FLAG != 0)
}

/// Returns which piece of a round this block reads. A *round* is `block_count` consecutive pieces of the row,
/// one for each block.
///
/// The assignment is rotated by a hash of `seed`. All blocks must pass the same seed for a round. Callers
/// vary it between rounds, so that periodic keys cannot put all the best keys into one block.
#[inline(always)]
pub(super) fn piece_in_round(RowReader { rank, block_count }: RowReader, seed: u32) -> u32 {
    // The multiplier is a prime near 2^32 divided by the golden ratio, as in Fibonacci hashing.
    let piece = rank + hash_to_range(seed.wrapping_mul(0x9E37_79B1), block_count);
    // This is `piece % block_count` without a division, because `piece` is below `2 * block_count`.
    piece.min(piece.wrapping_sub(block_count))
}

/// Determines which of the two counter sets this launch uses, and stores the answer in `state`. The block
/// with the highest index also clears the other set of each slab.
///
/// Each block takes a ticket by adding to a global counter. The additions of one launch always total
/// `MAX_DIVIDED_BLOCKS`, so any ticket divided by that constant is the number of earlier launches.
///
/// # Safety
///
/// In a divided launch, exactly one warp of each block must call this, once. A barrier must follow.
#[inline(always)]
pub(super) unsafe fn choose_counter_set(params: &ServingParams, state: &mut SplitRowState) {
    // Every other block adds 1, and block 0 adds the rest of `MAX_DIVIDED_BLOCKS`.
    let amount = if thread::block_index() == 0 {
        ServingPlan::MAX_DIVIDED_BLOCKS + 1 - thread::block_count()
    } else {
        1
    };
    let tickets = Global::<u32>::new(params.exchange.counters, 1);
    let ticket = if lane() == 0 { tickets.fetch_add_in_grid(0, amount) } else { 0 };
    let counter_set = warp::shuffle(warp::FULL_MASK, ticket, 0) / ServingPlan::MAX_DIVIDED_BLOCKS % 2;
    if lane() == 0 {
        state.counter_set.get_mut().store(0, counter_set);
    }
    if thread::block_index() + 1 == thread::block_count() {
        for slab in strided(lane(), params.exchange.persistent_slabs as u32, WARP_SIZE) {
            let next_counters = slab_counters(params, slab, 1 - counter_set);
            next_counters.store(RESERVED_SLOTS_WORD, 0);
            next_counters.store(FINISHED_BLOCKS_WORD, 0);
        }
    }
}

/// Returns one of the two counter sets of `slab`.
///
/// # Safety
///
/// The launch must have counters for `slab`, and `counter_set` must be 0 or 1.
#[inline(always)]
unsafe fn slab_counters(params: &ServingParams, slab: u32, counter_set: u32) -> Global<u32> {
    // The counters of the earlier slabs take `counter_bytes(slab)`, and a counter set takes 8 bytes.
    Global::new(
        params.exchange.counters + ServingPlan::counter_bytes(slab.into()) + 8 * u64::from(counter_set),
        2,
    )
}

/// Returns the slab of this block's row, which is split among `block_count` blocks.
///
/// # Safety
///
/// The block's current row must be split.
#[inline(always)]
pub(super) unsafe fn row_slab(
    params: &ServingParams,
    block_count: u32,
    state: &SplitRowState,
) -> Global<u64> {
    let len = params.plan.slab_capacity + block_count * params.plan.slab_capacity_per_part;
    Global::<u64>::new(params.exchange.slabs, u64::MAX)
        .slice(state.slab_offset.get().load(0).into(), len.into())
}

/// Returns the number of entries that the row's blocks have written to the slab.
///
/// # Safety
///
/// One thread of the row's last block must call this, after [`publish_to_slab`].
#[inline(always)]
pub(super) unsafe fn slab_entry_count(
    params: &ServingParams,
    block_count: u32,
    state: &SplitRowState,
) -> u32 {
    let counters = slab_counters(params, state.slab_index.get().load(0), state.counter_set.get().load(0));
    // Adding 0 reads the counter atomically. The counter also includes any entries that did not fit in the
    // slab, so it is clamped.
    counters.fetch_add_in_grid(RESERVED_SLOTS_WORD, 0).min(row_slab(params, block_count, state).len() as u32)
}

/// Returns whether a block's `count` candidates fit both in its shared memory and in its portion of a slab
/// that `block_count` blocks share.
#[inline(always)]
pub(super) fn candidates_fit(plan: &ServingPlan, block_count: u32, count: u32) -> bool {
    // A block's portion is `slab_capacity_per_part` entries, plus an equal share of `slab_capacity`.
    // Multiplying the excess by `block_count` avoids a division, and `&` instead of `&&` avoids a branch.
    (count <= plan.candidate_capacity())
        & (count.saturating_sub(plan.slab_capacity_per_part).wrapping_mul(block_count) <= plan.slab_capacity)
}

/// The operations that [`publish_to_slab`] needs on the counts of the fast path or the general path.
pub(super) trait CandidateCounts {
    /// Clears the histogram and the counters. All threads of the block call this, but the first warp must be
    /// the one that clears the counters, so that a warp barrier is enough before thread 0 writes to them.
    fn clear<const THREADS: u32>(&mut self);

    /// Returns the counter of the block's candidates.
    fn candidate_count(&mut self) -> &mut SharedRegion<u32>;
}

/// Appends `entry(0)` to `entry(entry_count - 1)` to the row's slab, clears the block's `counts`, and reports
/// that this block has finished.
///
/// `reported_count` is `entry_count`, or [`TOO_MANY_CANDIDATES`] if the block is recovering. In the last of
/// the row's blocks to finish, the function returns the sum of all reported counts. In the other blocks it
/// returns [`NOT_LAST_BLOCK`]. The result is also left in [`CandidateCounts::candidate_count`].
///
/// # Safety
///
/// All threads of a block of a split row must call this together, once. A barrier must have followed the last
/// write to the memory that `entry` reads.
#[inline(always)]
pub(super) unsafe fn publish_to_slab<const THREADS: u32>(
    params: &ServingParams,
    block_count: u32,
    state: &SplitRowState,
    counts: &mut impl CandidateCounts,
    [entry_count, reported_count]: [u32; 2],
    entry: impl Fn(u32) -> u64,
) -> u32 {
    begin_stage!("hand_over");
    let counters = slab_counters(params, state.slab_index.get().load(0), state.counter_set.get().load(0));
    for first in strided(
        thread_index() / WARP_SIZE * WARP_SIZE * ENTRIES_PER_THREAD,
        entry_count,
        THREADS * ENTRIES_PER_THREAD,
    ) {
        let count = (entry_count - first).min(WARP_SIZE * ENTRIES_PER_THREAD);
        let offset = if lane() == 0 { counters.fetch_add_in_grid(RESERVED_SLOTS_WORD, count) } else { 0 };
        let slab = row_slab(params, block_count, state);
        let offset = warp::shuffle(warp::FULL_MASK, offset, 0);
        // The slab can overflow only if the lengths have changed during the launch.
        strided(lane(), count.min((slab.len() as u32).saturating_sub(offset)), WARP_SIZE)
            .for_each(|i| slab.store((offset + i).into(), entry(first + i)));
    }
    block::sync();
    counts.clear::<THREADS>();
    warp::sync(warp::FULL_MASK);
    if thread_index() == 0 {
        // The 1 counts this block as finished.
        let report = reported_count * CANDIDATE_INCREMENT + 1;
        // The two fences make every block's entries visible to the last block.
        fence::device();
        let totals = counters.fetch_add_in_grid(FINISHED_BLOCKS_WORD, report).wrapping_add(report);
        let is_last = totals % CANDIDATE_INCREMENT == block_count;
        if is_last {
            fence::device();
        }
        counts
            .candidate_count()
            .get_mut()
            .store(0, if is_last { totals / CANDIDATE_INCREMENT } else { NOT_LAST_BLOCK });
    }
    block::sync();
    counts.candidate_count().get().load(0)
}
