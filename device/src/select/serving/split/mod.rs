//! A *split* row is shared by several blocks that are not a cluster. The blocks read interleaved *pieces* of
//! the row, and put their candidates into the row's *slab*, a part of the workspace. The block that finishes
//! last selects from the slab, so no block waits for another.
//!
//! By then the other blocks have moved on, so the last block would have to reread the row alone if the bound
//! turned out to be bad. Two measures make that rare:
//!
//! * A bound that is too tight leaves too few items in the slab. The blocks therefore [check their
//!   sample](correlation) first.
//! * If the bound is too loose, or a block finds a NaN on the fast path, that block is in
//!   [trouble](super::memory::RecoveryState). It then selects from its own pieces, and contributes at most `k`
//!   items, for which the slab always has room. If a row's first sample is doubtful, the row gets a sparser
//!   second sample. By our estimate, that one is too loose in up to about 1 of 100 such rows.
//!
//! A sample that passes the check still gives too tight a bound in about 1 of 10,000 rows, and always does
//! for adversarial keys. Only then does the last block read the whole row alone.
//!
//! The blocks count in the slab's *tally*, which must start at zero. If the lengths change during a launch,
//! the blocks can disagree about which of them is last, so none of them can be trusted to clear the tally.
//! Each slab therefore has two tallies. Launches alternate between them, and each launch clears the tallies
//! of the next.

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

/// The word of a tally that counts the places that blocks have taken.
const RESERVED_SLOTS_WORD: u64 = 0;
/// That of the blocks that have finished, plus their candidates times [`CANDIDATE_INCREMENT`].
const FINISHED_BLOCKS_WORD: u64 = 1;
const CANDIDATE_INCREMENT: u32 = ServingPlan::MAX_PARTS_PER_ROW + 1;
/// How far from the preferred end of a row its ties are looked for, for each thread of a block.
pub(super) const TIE_SEARCH_KEYS_PER_THREAD: u32 = 48;

/// What a block in trouble reports: more than any slots hold.
pub(super) const TOO_MANY_CANDIDATES: u32 = u32::MAX / CANDIDATE_INCREMENT / CANDIDATE_INCREMENT;
/// What [`publish_to_slab`] returns in all blocks but the last.
pub(super) const NOT_LAST_BLOCK: u32 = u32::MAX;
/// The candidates that a thread hands over at a time.
const ENTRIES_PER_THREAD: u32 = 8;

/// An entry of a slab has a key in its lower half, and an index in the upper. The fast path has its signed
/// `f32` there. With this bit the entry has an ordered key and a preference instead.
const ORDERED_ENTRY_FLAG: u64 = 1 << 63;

/// The entry of an ordered key and its preference.
#[inline(always)]
pub(super) fn pack_ordered_entry(ordered: u32, preference: u32) -> u64 {
    ORDERED_ENTRY_FLAG | u64::from(preference) << 32 | u64::from(ordered)
}

/// The key of an entry, its index or preference, and whether it is an [ordered](pack_ordered_entry) one.
#[inline(always)]
pub(super) fn unpack_entry(entry: u64) -> (u32, u32, bool) {
    (entry as u32, ((entry & !ORDERED_ENTRY_FLAG) >> 32) as u32, entry & ORDERED_ENTRY_FLAG != 0)
}

/// Which piece of a round, which has one for each block, falls to a `reader`. Each `order` is another, so
/// that no period of the keys puts the best ones into one block.
#[inline(always)]
pub(super) fn piece_in_round(RowReader { rank, size }: RowReader, order: u32) -> u32 {
    let place = rank + hash_to_range(order.wrapping_mul(0x9E37_79B1), size);
    place.min(place.wrapping_sub(size))
}

/// Notes which tallies this launch uses. The last block clears the others.
///
/// Each block takes a ticket. The tickets of a launch add up to `MAX_DIVIDED_BLOCKS`, so their quotient by that
/// counts launches.
///
/// # Safety
///
/// One warp of each block of a divided launch calls it, once. A barrier follows.
#[inline(always)]
pub(super) unsafe fn choose_counter_set(params: &ServingParams, notes: &mut SplitRowState) {
    let amount = if thread::block_index() == 0 {
        ServingPlan::MAX_DIVIDED_BLOCKS + 1 - thread::block_count()
    } else {
        1
    };
    let tickets = Global::<u32>::new(params.exchange.counters, 1);
    let ticket = if lane() == 0 { tickets.fetch_add_in_grid(0, amount) } else { 0 };
    let used = warp::shuffle(warp::FULL_MASK, ticket, 0) / ServingPlan::MAX_DIVIDED_BLOCKS % 2;
    if lane() == 0 {
        notes.counter_set.get_mut().store(0, used);
    }
    if thread::block_index() + 1 == thread::block_count() {
        for slab in strided(lane(), params.exchange.persistent_slabs as u32, WARP_SIZE) {
            let next = slab_counters(params, slab, 1 - used);
            next.store(RESERVED_SLOTS_WORD, 0);
            next.store(FINISHED_BLOCKS_WORD, 0);
        }
    }
}

/// # Safety
///
/// The counters cover that slab, and `nth` is 0 or 1.
#[inline(always)]
unsafe fn slab_counters(params: &ServingParams, slab: u32, nth: u32) -> Global<u32> {
    Global::new(params.exchange.counters + ServingPlan::counter_bytes(slab.into()) + 8 * u64::from(nth), 2)
}

/// The slab of this block's split row, which has so many `parts`.
///
/// # Safety
///
/// The row is split.
#[inline(always)]
pub(super) unsafe fn row_slab(params: &ServingParams, parts: u32, notes: &SplitRowState) -> Global<u64> {
    let len = params.plan.slab_capacity + parts * params.plan.slab_capacity_per_part;
    Global::<u64>::new(params.exchange.slabs, u64::MAX)
        .slice(notes.slab_offset.get().load(0).into(), len.into())
}

/// The entries of that slab.
///
/// # Safety
///
/// One thread of the row's last block calls it, after the hand-over.
#[inline(always)]
pub(super) unsafe fn slab_entry_count(params: &ServingParams, parts: u32, notes: &SplitRowState) -> u32 {
    let tally = slab_counters(params, notes.slab_index.get().load(0), notes.counter_set.get().load(0));
    tally.fetch_add_in_grid(RESERVED_SLOTS_WORD, 0).min(row_slab(params, parts, notes).len() as u32)
}

/// Whether a block has had slots for so many candidates, and has room for them in the slab.
#[inline(always)]
pub(super) fn candidates_fit(plan: &ServingPlan, parts: u32, kept: u32) -> bool {
    (kept <= plan.candidate_capacity())
        & (kept.saturating_sub(plan.slab_capacity_per_part).wrapping_mul(parts) <= plan.slab_capacity)
}

/// The counts of a path, as far as a hand-over needs them.
pub(super) trait CandidateCounts {
    /// Clears all counts: the counters by the first warp.
    fn clear<const THREADS: u32>(&mut self);

    /// The counter of the candidates.
    fn candidate_count(&mut self) -> &mut SharedRegion<u32>;
}

/// Hands over so many `entries`, which `entry` gives, and clears the block's `counts`. In the last of the
/// row's `parts` blocks it returns the sum of what all have `reported`, which it has then
/// [kept](CandidateCounts::kept). A block reports its entries, or else [`TOO_MANY_CANDIDATES`].
///
/// # Safety
///
/// All threads of a block of a split row call it together, once, behind a barrier that has followed the
/// last write to the entries.
#[inline(always)]
pub(super) unsafe fn publish_to_slab<const THREADS: u32>(
    params: &ServingParams,
    parts: u32,
    notes: &SplitRowState,
    counts: &mut impl CandidateCounts,
    [entries, reported]: [u32; 2],
    entry: impl Fn(u32) -> u64,
) -> u32 {
    begin_stage!("hand_over");
    let tally = slab_counters(params, notes.slab_index.get().load(0), notes.counter_set.get().load(0));
    for first in strided(
        thread_index() / WARP_SIZE * WARP_SIZE * ENTRIES_PER_THREAD,
        entries,
        THREADS * ENTRIES_PER_THREAD,
    ) {
        let count = (entries - first).min(WARP_SIZE * ENTRIES_PER_THREAD);
        let place = if lane() == 0 { tally.fetch_add_in_grid(RESERVED_SLOTS_WORD, count) } else { 0 };
        let slab = row_slab(params, parts, notes);
        let place = warp::shuffle(warp::FULL_MASK, place, 0);
        // Only if lengths have changed is there no room.
        strided(lane(), count.min((slab.len() as u32).saturating_sub(place)), WARP_SIZE)
            .for_each(|nth| slab.store((place + nth).into(), entry(first + nth)));
    }
    block::sync();
    counts.clear::<THREADS>();
    warp::sync(warp::FULL_MASK);
    if thread_index() == 0 {
        let report = reported * CANDIDATE_INCREMENT + 1;
        fence::device();
        let all = tally.fetch_add_in_grid(FINISHED_BLOCKS_WORD, report).wrapping_add(report);
        let is_last = all % CANDIDATE_INCREMENT == parts;
        if is_last {
            fence::device();
        }
        counts
            .candidate_count()
            .get_mut()
            .store(0, if is_last { all / CANDIDATE_INCREMENT } else { NOT_LAST_BLOCK });
    }
    block::sync();
    counts.candidate_count().get().load(0)
}
