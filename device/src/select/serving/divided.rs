//! The kernel for a [divided](super::assign) launch. A row that is not split is handled as in
//! [`run`](super::run). A [split](super::split) row has three more possible [outcomes](Outcome). Each of them
//! either ends the block's job, or leads to the next one:
//!
//! 1. [`PART_IN_TROUBLE`](Outcome::PART_IN_TROUBLE): a block selects from its own part of the row.
//! 2. [`SLAB_IN_TROUBLE`](Outcome::SLAB_IN_TROUBLE): the last block selects from the items that all blocks
//!    have contributed.
//! 3. [`LEFT_TO_THIS_BLOCK`](Outcome::LEFT_TO_THIS_BLOCK): if there are fewer than `k` such items, the last
//!    block reads the whole row alone.
//!
//! These steps need registers that the other launches cannot spare, which is why this is a separate kernel.

use super::assign;
use super::memory::{BlockMemory, Reader};
use super::{IS_ASCENDING, Outcome, fast, general, thread_index};
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::ServingParams;

impl Outcome {
    /// The other blocks of the row are done, so this one takes all of it through the general path.
    pub(super) const LEFT_TO_THIS_BLOCK: Self = Self(4);
    /// The block cannot hand over its candidates: see [`Trouble`](super::memory::Trouble).
    pub(super) const PART_IN_TROUBLE: Self = Self(5);
    /// It is the last block, and cannot select from the candidates of all in the usual way.
    pub(super) const SLAB_IN_TROUBLE: Self = Self(6);

    #[inline(always)]
    pub(super) fn is_trouble(self) -> bool {
        self.0 >= Self::PART_IN_TROUBLE.0
    }
}

/// Selects from the rows, or the part of a row, that fall to this block.
///
/// # Safety
///
/// As for [`run`](super::run), but the launch is divided, and has no clusters.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(parameter: Parameter<ServingParams>) {
    let memory = &mut BlockMemory::new();
    if !assign::list_jobs::<THREADS, true>(&parameter.get(), &mut memory.jobs, &mut memory.split) {
        return;
    }
    loop {
        let mut outcome =
            fast::select::<K, THREADS, false, true>(parameter, memory.jobs.present.load(), memory);
        if !IS_ASCENDING && outcome == Outcome::GATHERED {
            fast::write_sorted::<K, THREADS, false>(parameter, &memory.for_sort, &mut memory.exchange);
        } else if outcome != Outcome::DONE {
            if outcome.is_trouble() && thread_index() == 0 {
                fast::note_trouble::<K, THREADS>(parameter, memory);
            }
            while outcome != Outcome::DONE {
                let mut job = memory.jobs.present.load();
                if outcome == Outcome::LEFT_TO_THIS_BLOCK {
                    job.reader = Reader::ALONE;
                }
                outcome = general::select::<K, THREADS, false, true>(parameter, job, outcome, memory);
            }
        }
        if !assign::next_job(&parameter.get(), &mut memory.jobs) {
            return;
        }
    }
}
