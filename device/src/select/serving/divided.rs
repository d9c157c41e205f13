//! The kernel for a [divided](super::assign) launch, in which several blocks may share a long row without
//! being a cluster. A row that is not split is handled as in [`run`](super::run).
//!
//! The blocks of a [split](super::split) row normally write their candidates to the row's *slab* in the
//! workspace, and the block that finishes last selects from them. If that fails, the job's
//! [outcome](JobOutcome) is one of three values that only this kernel uses. Each value names a step, which
//! either ends the block's job or leads to the next step:
//!
//! 1. [`RECOVER_PART`](JobOutcome::RECOVER_PART): a block selects from its own part of the row.
//! 2. [`RECOVER_SLAB`](JobOutcome::RECOVER_SLAB): the last block selects from the items that all blocks
//!    have contributed.
//! 3. [`READ_ROW_ALONE`](JobOutcome::READ_ROW_ALONE): if there are fewer than `k` such items, the last
//!    block reads the whole row alone.
//!
//! These steps need registers that the other launches cannot spare, which is why this is a separate kernel.

use super::assign;
use super::memory::{RowReader, ServingBlockMemory};
use super::{IS_ASCENDING, JobOutcome, fast, general, thread_index};
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::ServingParams;

impl JobOutcome {
    /// This block must run the general path on the whole row, without the help of other blocks. Either the
    /// row's slab has too few items, or the fast path has given up on a row that fits in this block's
    /// registers.
    pub(super) const READ_ROW_ALONE: Self = Self(4);
    /// The block cannot write its candidates to the slab, because it has too many or has found a NaN on the
    /// fast path. It must select from its own part of the row, using its
    /// [`RecoveryState`](super::memory::RecoveryState).
    pub(super) const RECOVER_PART: Self = Self(5);
    /// The block is the last of its row to finish, but cannot select from the slab in the normal way, for
    /// example because the slab's candidates do not fit in its shared memory.
    pub(super) const RECOVER_SLAB: Self = Self(6);

    /// Returns whether the outcome is `RECOVER_PART` or `RECOVER_SLAB`, which are the two largest values.
    #[inline(always)]
    pub(super) fn needs_recovery(self) -> bool {
        self.0 >= Self::RECOVER_PART.0
    }
}

/// Selects from the rows, or the part of a split row, that the launch assigns to this block.
///
/// # Safety
///
/// The conditions of [`run`](super::run) apply, except that the launch must be divided and have no clusters.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(parameter: Parameter<ServingParams>) {
    // In the generic arguments below, `false` is `IN_CLUSTER` and `true` is `IS_DIVIDED`.
    let memory = &mut ServingBlockMemory::new();
    if !assign::list_jobs::<THREADS, true>(&parameter.get(), &mut memory.jobs, &mut memory.split) {
        return;
    }
    loop {
        let mut outcome =
            fast::select::<K, THREADS, false, true>(parameter, memory.jobs.current.load(), memory);
        if !IS_ASCENDING && outcome == JobOutcome::SORT_GATHERED_ITEMS {
            fast::write_sorted::<K, THREADS, false>(parameter, &memory.sort_arguments, &mut memory.exchange);
        } else if outcome != JobOutcome::DONE {
            if outcome.needs_recovery() && thread_index() == 0 {
                fast::store_recovery_state::<K, THREADS>(parameter, memory);
            }
            while outcome != JobOutcome::DONE {
                let mut job = memory.jobs.current.load();
                if outcome == JobOutcome::READ_ROW_ALONE {
                    job.reader = RowReader::SINGLE_BLOCK;
                }
                outcome = general::select::<K, THREADS, false, true>(parameter, job, outcome, memory);
            }
        }
        if !assign::next_job(&parameter.get(), &mut memory.jobs) {
            return;
        }
    }
}
