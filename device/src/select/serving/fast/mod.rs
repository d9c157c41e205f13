//! The fast path, for the rows of floats that are typical of inference servers ([`FastRows`]). A [`short`]
//! row fits in the registers of its group, and a [`long`] row is streamed.
//!
//! Both versions count the keys in [`buckets`] of equal width. The bucket that contains the k-th key is the
//! *splitter*, and only its keys need to be ranked. If the fast path cannot handle a row, such as one with a
//! NaN, it writes nothing and leaves the row to the general path.
//!
//! If the k-th key has too many ties to rank, the ties are taken in tie-break order instead; see [`plateau`].
//! For sorted output, the leader finally gathers all items and [sorts](sorted) them.

mod buckets;
mod long;
mod memory;
mod output;
mod plateau;
mod row;
mod sample_sort;
mod short;
mod sorted;

use super::Outcome;
use super::extent::Extent;
use super::group::Group;
use super::lanes::in_each_lane;
use super::memory::{BlockMemory, Job};
use crate::arch::begin_stage;
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::{FastFlags, FastRows, ServingParams};
pub(super) use long::note_trouble;
use row::Row;
pub(super) use row::ordered_of_signed;
pub(super) use sorted::write_sorted;

/// The call with the fewest instructions: a short row of a [direct](FastFlags::DIRECT) launch. A kernel has
/// the path for short rows twice more for it, without what starts and jobs add: for rows with a head, and
/// for those without. Also returns the row's extent if that has been loaded.
///
/// # Safety
///
/// All threads of the cluster call it together, before anything else. The parameter describes live device
/// memory.
#[inline(always)]
pub(super) unsafe fn select_direct<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    memory: &mut BlockMemory,
) -> (Outcome, Extent) {
    begin_stage!("load");
    let rows = parameter.get().fast;
    if !rows.has.contains(FastFlags::DIRECT) {
        return (Outcome::OPEN, Extent::UNKNOWN);
    }
    // The compiler then knows that they are clear.
    let rows = &FastRows { has: rows.has.difference(FastFlags::ROW_MAP), ..rows }.without_starts();
    let number = Group::<THREADS, IN_CLUSTER>::number();
    let mut row = Row::<K, THREADS, IN_CLUSTER>::up_to_early_len(rows, parameter, number);
    // A branch, so that early loads do not wait for the length.
    if rows.early_len == 0 {
        let extent = Extent::of_fast_row(rows, number);
        row.len = extent.len;
        if !short::holds(&row) {
            return (Outcome::OPEN, extent);
        }
    }
    if rows.has.contains(FastFlags::UNALIGNED) {
        row.align();
        if !short::holds(&row) {
            // The registers have no room for the head, so all keys are loaded one by one.
            row.head = 0;
        }
        // Such a launch has no table, which leaves registers for the head.
        let has = rows.has.difference(FastFlags::PAGES | FastFlags::SMALL_PAGES | FastFlags::WIDE_ENTRIES);
        let unmapped = &FastRows { has, table: 0, page_shift: 31, ..*rows };
        return (short::select(row.with(unmapped), 2, memory), Extent::UNKNOWN);
    }
    let aligned =
        &FastRows { has: rows.has.difference(FastFlags::UNALIGNED | FastFlags::CUT_VECTORS), ..*rows };
    // With more spare vectors, ptxas 12.9 spills on sm_90.
    let spare_vectors = if IN_CLUSTER { 2 * K::BYTES } else { 4 };
    (short::select(row.with(aligned), spare_vectors, memory), Extent::UNKNOWN)
}

/// Selects from the row of a job.
///
/// # Safety
///
/// All threads of the job's cluster call it together, and nobody still uses the shared memory of an earlier
/// job. The parameter describes live device memory.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    parameter: Parameter<ServingParams>,
    job: Job,
    memory: &mut BlockMemory,
) -> Outcome {
    let rows = parameter.get().fast;
    let rows = &FastRows { early_len: 0, has: rows.has.difference(FastFlags::DIRECT), ..rows };
    if rows.k == 0 {
        return Outcome::LEFT;
    }
    let number = in_each_lane(job.row);
    let mut row = Row::<K, THREADS, IN_CLUSTER>::up_to_early_len(rows, parameter, number);
    row.load_mapped();
    let extent = if job.extent.is_known() { job.extent } else { Extent::of_fast_row(rows, number) };
    if !row.set_extent(extent) {
        Outcome::LEFT
    } else if !short::holds(&row) {
        long::select::<K, THREADS, IN_CLUSTER, IS_DIVIDED>(row, job.reader, memory)
    } else if IS_DIVIDED && job.reader.rank > 0 {
        // Of the blocks of a split row, the first takes one that it can hold.
        Outcome::DONE
    } else {
        let outcome = short::select(row, 4, memory);
        if IS_DIVIDED && outcome == Outcome::LEFT { Outcome::LEFT_TO_THIS_BLOCK } else { outcome }
    }
}
