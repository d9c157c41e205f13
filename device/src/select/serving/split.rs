//! The end of a split row. Its blocks put their candidates into the row's *slab* of the workspace, and the block that finishes last selects. So no
//! block waits for another. Each slab has two counters, which that block leaves zero.

use super::{Memory, Row, assign, lane, own};
use crate::arch::global::Global;
use crate::arch::thread::WARP;
use crate::arch::{begin_stage, block, fence, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use cluster_topk_abi::params::ServingPlan;

/// The counter of the places that blocks have taken.
const TAKEN: u64 = 0;
/// That of the blocks that have finished, plus their candidates times [`CANDIDATE`].
const FINISHED: u64 = 1;
const CANDIDATE: u32 = ServingPlan::MAX_PARTS + 1;
/// What a block reports whose slots have overflowed: more than a slab holds.
const TOO_MANY: u32 = u32::MAX / CANDIDATE / CANDIDATE;
/// The candidates that a thread copies at a time.
const AT_ONCE: u32 = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates. Returns true in the last block, which has then kept and counted those of all, as if it had filtered alone.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the filter of a split row. The counters were zero at the launch.
    #[inline(always)]
    pub(super) unsafe fn hand_over(&self) -> bool {
        begin_stage!("hand_over");
        let (params, plan, slots) = (&self.params, &self.params.plan, self.slots());
        let number = u64::from(assign::slab());
        let counters = Global::<u32>::new(params.counters + number * ServingPlan::COUNTER_BYTES, 2);
        let slab =
            Global::<u64>::new(params.slabs, u64::MAX).slice(number * u64::from(plan.slab), plan.slab.into());
        block::sync();
        let kept = self.counter(Memory::KEPT).load(0);
        let (end, reported) = if kept <= plan.candidates() { (kept, kept) } else { (0, TOO_MANY) };
        for first in strided(own() / WARP * WARP * AT_ONCE, end, THREADS * AT_ONCE) {
            let count = (end - first).min(WARP * AT_ONCE);
            let place = warp::shuffle(
                warp::ALL,
                if lane() == 0 { counters.fetch_add_in_grid(TAKEN, count) } else { 0 },
                0,
            );
            for nth in strided(lane(), count.min(plan.slab.saturating_sub(place)), WARP) {
                let [ordered, preference] =
                    [0, plan.capacity].map(|half| u64::from(slots.load(half + first + nth)));
                slab.store((place + nth).into(), ordered << 32 | preference);
            }
        }
        block::sync();
        self.clear_counts();
        if own() == 0 {
            fence::device();
            let all =
                counters.fetch_add_in_grid(FINISHED, reported * CANDIDATE + 1) + reported * CANDIDATE + 1;
            let is_last = all % CANDIDATE == self.split.size;
            if is_last {
                fence::device();
                counters.store(TAKEN, 0);
                counters.add_in_grid(FINISHED, all.wrapping_neg());
            }
            self.counter(Memory::KEPT).store(0, if is_last { all / CANDIDATE } else { u32::MAX });
        }
        block::sync();
        let [least, greatest, ..] = self.group.recorded(0);
        let (all, keep) = (self.counter(Memory::KEPT).load(0), self.keeper([least, greatest], u32::MAX));
        for first in strided(own(), if all <= plan.slab { all } else { 0 }, THREADS * AT_ONCE) {
            let places: [u32; AT_ONCE as usize] = core::array::from_fn(|nth| first + nth as u32 * THREADS);
            let items = places.map(|at| slab.load_once_below(at.into(), at, all, 0));
            (0..AT_ONCE as usize)
                .filter(|&nth| places[nth] < all)
                .for_each(|nth| keep(places[nth], (items[nth] >> 32) as u32, items[nth] as u32));
        }
        all != u32::MAX
    }
}
