//! The end of a split row. Its blocks put their candidates into the row's *slab* of the workspace, and the
//! block that finishes last selects. So no block waits for another.
//!
//! The blocks count in the slab's *tally*, which must be zero at first. If lengths change during a launch,
//! its blocks disagree about who is last, so none of them can be trusted to clear the tally. Each slab
//! therefore has two. Launches use them in turn, and each clears those of the next.

use super::memory::SplitNotes;
use super::{lane, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, fence, warp};
use crate::primitives::region::Region;
use crate::primitives::strided;
use cluster_topk_abi::params::{ServingParams, ServingPlan};

/// The word of a tally that counts the places that blocks have taken.
const TAKEN: u64 = 0;
/// That of the blocks that have finished, plus their candidates times [`CANDIDATE`].
const FINISHED: u64 = 1;
const CANDIDATE: u32 = ServingPlan::MAX_PARTS + 1;
/// What a block reports whose slots have overflowed: more than a slab holds.
const TOO_MANY: u32 = u32::MAX / CANDIDATE / CANDIDATE;
/// What [`hand_over`] returns in all blocks but the last.
pub(super) const NOT_LAST: u32 = u32::MAX;
/// The candidates that a thread hands over at a time.
const AT_ONCE: u32 = 8;

/// Notes which tallies this launch uses. The last block clears the others.
///
/// Each block takes a ticket. The tickets of a launch add up to `MAX_BLOCKS`, so their quotient by that
/// counts launches.
///
/// # Safety
///
/// One warp of each block of a divided launch calls it, once. A barrier follows.
#[inline(always)]
pub(super) unsafe fn choose_tallies(params: &ServingParams, notes: &mut SplitNotes) {
    let amount = if thread::block_index() == 0 { ServingPlan::MAX_BLOCKS + 1 - thread::blocks() } else { 1 };
    let tickets = Global::<u32>::new(params.handover.counters, 1);
    let ticket = if lane() == 0 { tickets.fetch_add_in_grid(0, amount) } else { 0 };
    let used = warp::shuffle(warp::ALL, ticket, 0) / ServingPlan::MAX_BLOCKS % 2;
    if lane() == 0 {
        notes.tally.get_mut().store(0, used);
    }
    if thread::block_index() + 1 == thread::blocks() {
        for slab in strided(lane(), params.handover.lasting_slabs as u32, WARP) {
            let next = tally(params, slab, 1 - used);
            next.store(TAKEN, 0);
            next.store(FINISHED, 0);
        }
    }
}

/// # Safety
///
/// The counters cover that slab, and `nth` is 0 or 1.
#[inline(always)]
unsafe fn tally(params: &ServingParams, slab: u32, nth: u32) -> Global<u32> {
    Global::new(params.handover.counters + ServingPlan::counter_bytes(slab.into()) + 8 * u64::from(nth), 2)
}

/// The slab of this block's split row. It has two words for each candidate, which each path lays out as in
/// its slots.
///
/// # Safety
///
/// The row is split.
#[inline(always)]
pub(super) unsafe fn slab(params: &ServingParams, notes: &SplitNotes) -> Global<u32> {
    let words = 2 * u64::from(params.plan.slab);
    let number = notes.slab.get().load(0);
    Global::<u32>::new(params.handover.slabs, u64::MAX).slice(u64::from(number) * words, words)
}

/// The counts of a path, as far as a hand-over needs them.
pub(super) trait CandidateCounts {
    /// The block's candidates, or more than any slots hold if it has met an obstacle.
    fn own_candidates(&self) -> u32;

    /// Clears all counts: the counters by the first warp.
    fn clear<const THREADS: u32>(&mut self);

    /// The counter of the candidates.
    fn kept(&mut self) -> &mut Region<u32>;
}

/// Hands over this block's candidates, and clears its `counts`. In the last of the row's `parts` blocks it
/// returns the candidates of all, which it has then [kept](CandidateCounts::kept). They are more than the
/// slab holds if any are missing.
///
/// `put` copies one from its slot to a place in the slab.
///
/// # Safety
///
/// All threads of the block call it together, after the filter of a split row.
#[inline(always)]
pub(super) unsafe fn hand_over<const THREADS: u32>(
    params: &ServingParams,
    parts: u32,
    notes: &SplitNotes,
    counts: &mut impl CandidateCounts,
    put: impl Fn(u32, u32),
) -> u32 {
    begin_stage!("hand_over");
    let plan = &params.plan;
    let tally = tally(params, notes.slab.get().load(0), notes.tally.get().load(0));
    block::sync();
    let kept = counts.own_candidates();
    let (end, reported) = if kept <= plan.candidates() { (kept, kept) } else { (0, TOO_MANY) };
    for first in strided(thread_index() / WARP * WARP * AT_ONCE, end, THREADS * AT_ONCE) {
        let count = (end - first).min(WARP * AT_ONCE);
        let place = if lane() == 0 { tally.fetch_add_in_grid(TAKEN, count) } else { 0 };
        let place = warp::shuffle(warp::ALL, place, 0);
        strided(lane(), count.min(plan.slab.saturating_sub(place)), WARP)
            .for_each(|nth| put(first + nth, place + nth));
    }
    block::sync();
    counts.clear::<THREADS>();
    warp::sync(warp::ALL);
    if thread_index() == 0 {
        let report = reported * CANDIDATE + 1;
        fence::device();
        let all = tally.fetch_add_in_grid(FINISHED, report).wrapping_add(report);
        let is_last = all % CANDIDATE == parts;
        if is_last {
            fence::device();
        }
        counts.kept().get_mut().store(0, if is_last { all / CANDIDATE } else { NOT_LAST });
    }
    block::sync();
    counts.kept().get().load(0)
}
