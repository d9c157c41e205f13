//! The candidates of a [split row](super::super::split). Like the slots, its slab has ordered keys in its
//! first half, and their preferences in the second.

use super::super::memory::{Note, SplitNotes};
use super::super::split::{NOT_LAST, hand_over, slab};
use super::buckets::Buckets;
use super::candidates::Counter;
use super::memory::Counts;
use super::{Row, thread_index};
use crate::arch::copy;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use crate::primitives::strided;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> Row<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates. Returns true in the last block, which has then kept and counted
    /// those of all, as if it had filtered alone.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the filter of a split row.
    #[inline(always)]
    pub(super) unsafe fn hand_over(
        &self,
        notes: &SplitNotes,
        buckets: &Note<Buckets>,
        region: &mut Region<u32>,
        counts: &mut Counts,
    ) -> bool {
        let plan = &self.params.plan;
        let slots = region.get();
        let slab = slab(&self.params, notes);
        let put = |from: u32, to: u32| {
            slab.store(to.into(), slots.load(from));
            slab.store((plan.slab + to).into(), slots.load(plan.capacity + from));
        };
        let all = hand_over::<THREADS>(&self.params, self.split.size, notes, counts, put);
        if all <= plan.slab {
            self.afresh().take_over(all, notes, buckets, region, &mut counts.histogram);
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
    unsafe fn take_over(
        &self,
        all: u32,
        notes: &SplitNotes,
        buckets: &Note<Buckets>,
        slots: &mut Region<u32>,
        histogram: &mut Region<u32>,
    ) {
        let plan = &self.params.plan;
        let slots = slots.get_mut();
        let slab = slab(&self.params, notes);
        let in_vectors = all - all % 4;
        let fours = || strided(4 * thread_index(), in_vectors, 4 * THREADS);
        for at in fours() {
            copy::start(slots.slice(at, 4), slab.slice(at.into(), 4));
            copy::start(slots.slice(plan.capacity + at, 4), slab.slice((plan.slab + at).into(), 4));
        }
        copy::commit();
        let counter = Counter::new(buckets, histogram);
        let single = in_vectors + thread_index();
        if single < all {
            let ordered = slab.load_once(single.into());
            let preference = slab.load_once((plan.slab + single).into());
            slots.store(single, ordered);
            slots.store(plan.capacity + single, preference);
            counter.count(ordered);
        }
        copy::wait::<0>();
        fours().for_each(|at| slots.load16(at).0.into_iter().for_each(|ordered| counter.count(ordered)));
    }
}
