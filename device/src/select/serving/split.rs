//! The end of a split row. Its blocks put their candidates into the row's *slab* of the workspace, and the
//! block that finishes last selects. So no block waits for another.
//!
//! The blocks count in the slab's *tally*, which must be zero at first. If lengths change during a launch,
//! its blocks disagree about who is last, so none of them can be trusted to clear the tally. Each slab
//! therefore has two. Launches use them in turn, and each clears those of the next.

use super::{Memory, Row, lane, shared, thread_index};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, block, copy, fence, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::{ServingParams, ServingPlan};

/// The word of a tally that counts the places that blocks have taken.
const TAKEN: u64 = 0;
/// That of the blocks that have finished, plus their candidates times [`CANDIDATE`].
const FINISHED: u64 = 1;
const CANDIDATE: u32 = ServingPlan::MAX_PARTS + 1;
/// What a block reports whose slots have overflowed: more than a slab holds.
const TOO_MANY: u32 = u32::MAX / CANDIDATE / CANDIDATE;
/// The candidates that a thread hands over at a time.
const AT_ONCE: u32 = 8;

/// The words of [`Memory::SPLIT`]: the number of the block's slab, and which of its tallies this launch uses.
const SLAB: u32 = 0;
const TALLY: u32 = 1;

/// Returns the block's ticket in the first lane. The tickets of a launch add up to `MAX_BLOCKS`, so their
/// quotient by that counts launches.
///
/// # Safety
///
/// One warp of each block of a divided launch calls it, once.
#[inline(always)]
pub(super) unsafe fn take_ticket(params: &ServingParams) -> u32 {
    let amount = if thread::block_index() == 0 { ServingPlan::MAX_BLOCKS + 1 - thread::blocks() } else { 1 };
    if lane() == 0 { Global::<u32>::new(params.handover.counters, 1).fetch_add_in_grid(0, amount) } else { 0 }
}

/// Notes which tallies this launch uses. The last block clears the others.
///
/// # Safety
///
/// The warp that has taken the ticket calls it. A barrier follows.
#[inline(always)]
pub(super) unsafe fn choose_tallies(params: &ServingParams, ticket: u32) {
    let used = warp::shuffle(warp::ALL, ticket, 0) / ServingPlan::MAX_BLOCKS % 2;
    if lane() == 0 {
        shared::<u32>(Memory::SPLIT, 2).store(TALLY, used);
    }
    if thread::block_index() + 1 == thread::blocks() {
        for slab in strided(lane(), params.handover.lasting_slabs as u32, WARP) {
            let next = tally(params, slab, 1 - used);
            next.store(TAKEN, 0);
            next.store(FINISHED, 0);
        }
    }
}

/// Notes the slab of this block's split row.
///
/// # Safety
///
/// One thread calls it, and a barrier follows.
#[inline(always)]
pub(super) unsafe fn set_slab(slab: u32) {
    shared::<u32>(Memory::SPLIT, 2).store(SLAB, slab);
}

/// # Safety
///
/// The counters cover that slab, and `nth` is 0 or 1.
#[inline(always)]
unsafe fn tally(params: &ServingParams, slab: u32, nth: u32) -> Global<u32> {
    Global::new(params.handover.counters + ServingPlan::counter_bytes(slab.into()) + 8 * u64::from(nth), 2)
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// The row's slab. Like the slots it has ordered keys in its first half, and their preferences in the
    /// second.
    ///
    /// # Safety
    ///
    /// The row is split.
    #[inline(always)]
    unsafe fn slab(&self) -> Global<u32> {
        let words = 2 * u64::from(self.params.plan.slab);
        let number = shared::<u32>(Memory::SPLIT, 2).load(SLAB);
        Global::<u32>::new(self.params.handover.slabs, u64::MAX).slice(u64::from(number) * words, words)
    }

    /// Hands over this block's candidates. Returns true in the last block, which has then kept and counted
    /// those of all, as if it had filtered alone.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the filter of a split row.
    #[inline(always)]
    pub(super) unsafe fn hand_over(&self) -> bool {
        const NOT_LAST: u32 = u32::MAX;
        begin_stage!("hand_over");
        let plan = &self.params.plan;
        let slots = self.slots();
        let slab = self.slab();
        let split = shared::<u32>(Memory::SPLIT, 2);
        let tally = tally(&self.params, split.load(SLAB), split.load(TALLY));
        block::sync();
        let kept = self.counter(Memory::KEPT).load(0);
        let (end, reported) = if kept <= plan.candidates() { (kept, kept) } else { (0, TOO_MANY) };
        for first in strided(thread_index() / WARP * WARP * AT_ONCE, end, THREADS * AT_ONCE) {
            let count = (end - first).min(WARP * AT_ONCE);
            let place = if lane() == 0 { tally.fetch_add_in_grid(TAKEN, count) } else { 0 };
            let place = warp::shuffle(warp::ALL, place, 0);
            for nth in strided(lane(), count.min(plan.slab.saturating_sub(place)), WARP) {
                slab.store((place + nth).into(), slots.load(first + nth));
                slab.store((plan.slab + place + nth).into(), slots.load(plan.capacity + first + nth));
            }
        }
        block::sync();
        self.clear_counts();
        if thread_index() == 0 {
            let report = reported * CANDIDATE + 1;
            fence::device();
            let all = tally.fetch_add_in_grid(FINISHED, report).wrapping_add(report);
            let is_last = all % CANDIDATE == self.split.size;
            if is_last {
                fence::device();
            }
            self.counter(Memory::KEPT).store(0, if is_last { all / CANDIDATE } else { NOT_LAST });
        }
        block::sync();
        let all = self.counter(Memory::KEPT).load(0);
        if all <= plan.slab {
            self.afresh().take_over(all);
        }
        all != NOT_LAST
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them. All loads are in flight
    /// together.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn take_over(&self, all: u32) {
        let plan = &self.params.plan;
        let slots = self.slots();
        let slab = self.slab();
        let in_vectors = all - all % 4;
        let fours = || strided(4 * thread_index(), in_vectors, 4 * THREADS);
        for at in fours() {
            copy::start(slots.slice(at, 4), slab.slice(at.into(), 4));
            copy::start(slots.slice(plan.capacity + at, 4), slab.slice((plan.slab + at).into(), 4));
        }
        copy::commit();
        let count = self.counting();
        let single = in_vectors + thread_index();
        if single < all {
            let ordered = slab.load_once(single.into());
            let preference = slab.load_once((plan.slab + single).into());
            slots.store(single, ordered);
            slots.store(plan.capacity + single, preference);
            count(ordered);
        }
        copy::wait::<0>();
        fours().for_each(|at| slots.load16(at).0.into_iter().for_each(&count));
    }
}
