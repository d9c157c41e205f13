//! The general path's exchange of candidates between the blocks of a [split row](super::super::split). Each
//! entry of the row's slab holds a candidate's ordered key and its tie-break preference.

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

/// The number of slab entries that a thread loads at a time.
const ENTRIES_PER_THREAD: usize = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Copies this block's candidates to the row's slab, the part of the workspace that the row's blocks
    /// share. If the block has too many candidates, it copies none, and must [recover](super::recovery).
    ///
    /// Returns `Continue` only in the last of the row's blocks to finish, and only if all candidates of the
    /// row fit. That block's slots and histogram then hold all candidates, as if it had filtered the row
    /// alone. Otherwise the function returns `Break` with the job's next outcome.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after they have filtered their part of a split row.
    #[inline(always)]
    pub(super) unsafe fn publish_candidates(
        &self,
        state: &mut SplitRowState,
        bound: &GeneralBoundMemory,
        slot_region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) -> ControlFlow<JobOutcome> {
        let (plan, block_count) = (&self.params.plan, self.split_reader.block_count);
        block::sync();
        let count = counts.candidate_count.get().load(0);
        let mut recovery_outcome = JobOutcome::RECOVER_PART;
        if candidates_fit(plan, block_count, count) {
            let slots = slot_region.get();
            let entry = |slot| pack_ordered_entry(slots.load(slot), slots.load(plan.slot_capacity + slot));
            // The block writes `count` entries, and also reports that count to the last block.
            let total =
                publish_to_slab::<THREADS>(&self.params, block_count, state, counts, [count; 2], entry);
            if total == NOT_LAST_BLOCK {
                return ControlFlow::Break(JobOutcome::DONE);
            }
            if total <= plan.slab_capacity {
                // `rematerialize` makes this step reload the parameters, so that they occupy no registers
                // until here.
                self.rematerialize().load_slab_candidates(
                    total,
                    state,
                    &bound.candidate_buckets,
                    slot_region,
                    &mut counts.histogram,
                );
                return ControlFlow::Continue(());
            }
            recovery_outcome = JobOutcome::RECOVER_SLAB;
        }
        if thread_index() == 0 {
            state.recovery.store(self.rematerialize().recovery_state(bound));
        }
        ControlFlow::Break(recovery_outcome)
    }

    /// Copies the slab's `total` candidates to the slots, and adds them to the histogram.
    ///
    /// # Safety
    ///
    /// All threads of the last block of a split row must call this, after [`publish_to_slab`], which clears
    /// the histogram. `total` must not exceed the plan's `slab_capacity`.
    #[inline(always)]
    unsafe fn load_slab_candidates(
        &self,
        total: u32,
        state: &SplitRowState,
        buckets: &SharedCell<GeneralBuckets>,
        slot_region: &mut SharedRegion<u32>,
        histogram: &mut SharedRegion<u32>,
    ) {
        let slot_region = slot_region.get_mut();
        let slab = row_slab(&self.params, self.split_reader.block_count, state);
        let candidate_histogram = CandidateHistogram::new(buckets, histogram);
        for first in strided(thread_index(), total, ENTRIES_PER_THREAD as u32 * THREADS) {
            let positions: [u32; ENTRIES_PER_THREAD] = from_fn(|i| first + i as u32 * THREADS);
            // Entries from `total` on are not loaded. "Once" is a cache hint that the entries are not read
            // again.
            let entries =
                positions.map(|position| slab.load_once_if_below(position.into(), position, total, 0));
            for i in 0..ENTRIES_PER_THREAD {
                if positions[i] < total {
                    let (ordered, preference, _) = unpack_entry(entries[i]);
                    slot_region.store(positions[i], ordered);
                    slot_region.store(self.params.plan.slot_capacity + positions[i], preference);
                    candidate_histogram.add(ordered);
                }
            }
        }
    }
}
