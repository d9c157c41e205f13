//! The candidates of a [split row](super::super::split). Its slab has their ordered keys and preferences.

use super::super::JobOutcome;
use super::super::memory::{SharedCell, SplitRowState};
use super::super::split::{
    NOT_LAST_BLOCK, candidates_fit, pack_ordered_entry, publish_to_slab, row_slab, unpack_entry,
};
use super::buckets::GeneralBuckets;
use super::candidates::CandidateHistogram;
use super::memory::{GeneralBoundMemory, GeneralCounts};
use super::{GeneralRow, thread_index};
use crate::arch::block;
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use core::array::from_fn;
use core::ops::ControlFlow;

/// The entries that a thread loads at a time.
const ENTRIES_PER_THREAD: usize = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Hands over this block's candidates. Only the last block continues, and only if it has then kept and
    /// counted those of all, as if it had filtered alone.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after the filter of a split row.
    #[inline(always)]
    pub(super) unsafe fn publish_candidates(
        &self,
        notes: &mut SplitRowState,
        bound: &GeneralBoundMemory,
        region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) -> ControlFlow<JobOutcome> {
        let (plan, parts) = (&self.params.plan, self.split_reader.size);
        block::sync();
        let kept = counts.candidate_count.get().load(0);
        let mut trouble = JobOutcome::RECOVER_PART;
        if candidates_fit(plan, parts, kept) {
            let slots = region.get();
            let entry = |at| pack_ordered_entry(slots.load(at), slots.load(plan.slot_capacity + at));
            let all = publish_to_slab::<THREADS>(&self.params, parts, notes, counts, [kept; 2], entry);
            if all == NOT_LAST_BLOCK {
                return ControlFlow::Break(JobOutcome::DONE);
            }
            if all <= plan.slab_capacity {
                self.rematerialize().load_slab_candidates(
                    all,
                    notes,
                    &bound.candidate_buckets,
                    region,
                    &mut counts.histogram,
                );
                return ControlFlow::Continue(());
            }
            trouble = JobOutcome::RECOVER_SLAB;
        }
        if thread_index() == 0 {
            notes.recovery.store(self.rematerialize().recovery_state(bound));
        }
        ControlFlow::Break(trouble)
    }

    /// Copies the `all` candidates of the slab to the slots, and counts them.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row call it.
    #[inline(always)]
    unsafe fn load_slab_candidates(
        &self,
        all: u32,
        notes: &SplitRowState,
        buckets: &SharedCell<GeneralBuckets>,
        slots: &mut SharedRegion<u32>,
        histogram: &mut SharedRegion<u32>,
    ) {
        let slots = slots.get_mut();
        let slab = row_slab(&self.params, self.split_reader.size, notes);
        let counter = CandidateHistogram::new(buckets, histogram);
        for first in strided(thread_index(), all, ENTRIES_PER_THREAD as u32 * THREADS) {
            let places: [u32; ENTRIES_PER_THREAD] = from_fn(|nth| first + nth as u32 * THREADS);
            let entries = places.map(|at| slab.load_once_if_below(at.into(), at, all, 0));
            for nth in 0..ENTRIES_PER_THREAD {
                if places[nth] < all {
                    let (ordered, preference, _) = unpack_entry(entries[nth]);
                    slots.store(places[nth], ordered);
                    slots.store(self.params.plan.slot_capacity + places[nth], preference);
                    counter.add(ordered);
                }
            }
        }
    }
}
