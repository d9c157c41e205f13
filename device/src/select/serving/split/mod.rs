//! A *split* row is shared by several blocks that are not a cluster. The blocks read interleaved *pieces* of
//! the row, and put their candidates into the row's *slab*, a part of the workspace. The block that finishes
//! last selects from the slab, so no block waits for another.
//!
//! By then the other blocks have moved on, so the last block would have to reread the row alone if the bound
//! turned out to be bad. Two measures make that rare:
//!
//! * A bound that is too tight leaves too few items in the slab. The blocks therefore [check their
//!   sample](trust) first.
//! * If the bound is too loose, or a block finds a NaN on the fast path, that block is in
//!   [trouble](super::memory::Trouble). It then selects from its own pieces, and contributes at most `k`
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

pub(super) mod trust;

use super::memory::{Reader, SplitNotes};
use super::runs::drawn;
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
/// How far from the preferred end of a row its ties are looked for, for each thread of a block.
pub(super) const NEAR_KEYS_OF_THREAD: u32 = 48;

/// What a block in trouble reports: more than any slots hold.
pub(super) const TOO_MANY: u32 = u32::MAX / CANDIDATE / CANDIDATE;
/// What [`hand_over`] returns in all blocks but the last.
pub(super) const NOT_LAST: u32 = u32::MAX;
/// The candidates that a thread hands over at a time.
const AT_ONCE: u32 = 8;

/// An entry of a slab has a key in its lower half, and an index in the upper. The fast path has its signed
/// `f32` there. With this bit the entry has an ordered key and a preference instead.
const IS_ORDERED: u64 = 1 << 63;

/// The entry of an ordered key and its preference.
#[inline(always)]
pub(super) fn ordered_entry(ordered: u32, preference: u32) -> u64 {
    IS_ORDERED | u64::from(preference) << 32 | u64::from(ordered)
}

/// The key of an entry, its index or preference, and whether it is an [ordered](ordered_entry) one.
#[inline(always)]
pub(super) fn halves_of(entry: u64) -> (u32, u32, bool) {
    (entry as u32, ((entry & !IS_ORDERED) >> 32) as u32, entry & IS_ORDERED != 0)
}

/// Which piece of a round, which has one for each block, falls to a `reader`. Each `order` is another, so
/// that no period of the keys puts the best ones into one block.
#[inline(always)]
pub(super) fn place_in_round(Reader { rank, size }: Reader, order: u32) -> u32 {
    let place = rank + drawn(order.wrapping_mul(0x9E37_79B1), size);
    place.min(place.wrapping_sub(size))
}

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

/// The slab of this block's split row, which has so many `parts`.
///
/// # Safety
///
/// The row is split.
#[inline(always)]
pub(super) unsafe fn slab(params: &ServingParams, parts: u32, notes: &SplitNotes) -> Global<u64> {
    let len = params.plan.slab + parts * params.plan.slab_of_part;
    Global::<u64>::new(params.handover.slabs, u64::MAX)
        .slice(notes.first_entry.get().load(0).into(), len.into())
}

/// The entries of that slab.
///
/// # Safety
///
/// One thread of the row's last block calls it, after the hand-over.
#[inline(always)]
pub(super) unsafe fn entries(params: &ServingParams, parts: u32, notes: &SplitNotes) -> u32 {
    let tally = tally(params, notes.slab.get().load(0), notes.tally.get().load(0));
    tally.fetch_add_in_grid(TAKEN, 0).min(slab(params, parts, notes).len() as u32)
}

/// Whether a block has had slots for so many candidates, and has room for them in the slab.
#[inline(always)]
pub(super) fn has_room(plan: &ServingPlan, parts: u32, kept: u32) -> bool {
    (kept <= plan.candidates()) & (kept.saturating_sub(plan.slab_of_part).wrapping_mul(parts) <= plan.slab)
}

/// The counts of a path, as far as a hand-over needs them.
pub(super) trait CandidateCounts {
    /// Clears all counts: the counters by the first warp.
    fn clear<const THREADS: u32>(&mut self);

    /// The counter of the candidates.
    fn kept(&mut self) -> &mut Region<u32>;
}

/// Hands over so many `entries`, which `entry` gives, and clears the block's `counts`. In the last of the
/// row's `parts` blocks it returns the sum of what all have `reported`, which it has then
/// [kept](CandidateCounts::kept). A block reports its entries, or else [`TOO_MANY`].
///
/// # Safety
///
/// All threads of a block of a split row call it together, once, behind a barrier that has followed the
/// last write to the entries.
#[inline(always)]
pub(super) unsafe fn hand_over<const THREADS: u32>(
    params: &ServingParams,
    parts: u32,
    notes: &SplitNotes,
    counts: &mut impl CandidateCounts,
    [entries, reported]: [u32; 2],
    entry: impl Fn(u32) -> u64,
) -> u32 {
    begin_stage!("hand_over");
    let tally = tally(params, notes.slab.get().load(0), notes.tally.get().load(0));
    for first in strided(thread_index() / WARP * WARP * AT_ONCE, entries, THREADS * AT_ONCE) {
        let count = (entries - first).min(WARP * AT_ONCE);
        let place = if lane() == 0 { tally.fetch_add_in_grid(TAKEN, count) } else { 0 };
        let slab = slab(params, parts, notes);
        let place = warp::shuffle(warp::ALL, place, 0);
        // Only if lengths have changed is there no room.
        strided(lane(), count.min((slab.len() as u32).saturating_sub(place)), WARP)
            .for_each(|nth| slab.store((place + nth).into(), entry(first + nth)));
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
