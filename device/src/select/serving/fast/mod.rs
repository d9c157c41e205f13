//! The fast path, for the rows of floats that are typical of inference servers ([`FastPathParams`]). A [`short`]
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

use super::JobOutcome;
use super::extent::RowExtent;
use super::group::ServingGroup;
use super::memory::{RowJob, ServingBlockMemory};
use super::non_uniform::as_non_uniform;
use crate::arch::begin_stage;
use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::{FastPathFlags, FastPathParams, ServingParams};
pub(super) use long::store_recovery_state;
use row::FastRow;
pub(super) use row::normalized_to_ordered;
pub(super) use sorted::write_sorted;

/// The call with the fewest instructions: a short row of a [direct](FastPathFlags::DIRECT) launch. A kernel has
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
    memory: &mut ServingBlockMemory,
) -> (JobOutcome, RowExtent) {
    begin_stage!("load");
    let rows = parameter.get().fast_path;
    if !rows.flags.contains(FastPathFlags::DIRECT_ADDRESSING) {
        return (JobOutcome::TRY_FAST_PATH, RowExtent::UNKNOWN);
    }
    // The compiler then knows that they are clear.
    let rows =
        &FastPathParams { flags: rows.flags.difference(FastPathFlags::ROW_MAP), ..rows }.without_starts();
    let number = ServingGroup::<THREADS, IN_CLUSTER>::cluster_index();
    let mut row = FastRow::<K, THREADS, IN_CLUSTER>::with_early_len(rows, parameter, number);
    // A branch, so that early loads do not wait for the length.
    if rows.early_load_len == 0 {
        let extent = RowExtent::for_fast_row(rows, number);
        row.len = extent.len;
        if !short::fits_in_registers(&row) {
            return (JobOutcome::TRY_FAST_PATH, extent);
        }
    }
    if rows.flags.contains(FastPathFlags::UNALIGNED) {
        row.align();
        if !short::fits_in_registers(&row) {
            // The registers have no room for the head, so all keys are loaded one by one.
            row.head_len = 0;
        }
        // Such a launch has no table, which leaves registers for the head.
        let flags = rows
            .flags
            .difference(FastPathFlags::PAGE_TABLE | FastPathFlags::SMALL_PAGES | FastPathFlags::WIDE_ENTRIES);
        let unmapped = &FastPathParams { flags, table: 0, page_shift: 31, ..*rows };
        return (short::select(row.with_fast_params(unmapped), 2, memory), RowExtent::UNKNOWN);
    }
    let aligned = &FastPathParams {
        flags: rows.flags.difference(FastPathFlags::UNALIGNED | FastPathFlags::PARTIAL_VECTORS),
        ..*rows
    };
    // With more spare vectors, ptxas 12.9 spills on sm_90.
    let spare_vectors = if IN_CLUSTER { 2 * K::BYTES } else { 4 };
    (short::select(row.with_fast_params(aligned), spare_vectors, memory), RowExtent::UNKNOWN)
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
    job: RowJob,
    memory: &mut ServingBlockMemory,
) -> JobOutcome {
    let rows = parameter.get().fast_path;
    let rows = &FastPathParams {
        early_load_len: 0,
        flags: rows.flags.difference(FastPathFlags::DIRECT_ADDRESSING),
        ..rows
    };
    if rows.k == 0 {
        return JobOutcome::USE_GENERAL_PATH;
    }
    let number = as_non_uniform(job.row);
    let mut row = FastRow::<K, THREADS, IN_CLUSTER>::with_early_len(rows, parameter, number);
    row.load_row_map_entry();
    let extent = if job.extent.is_known() { job.extent } else { RowExtent::for_fast_row(rows, number) };
    if !row.try_set_extent(extent) {
        JobOutcome::USE_GENERAL_PATH
    } else if !short::fits_in_registers(&row) {
        long::select::<K, THREADS, IN_CLUSTER, IS_DIVIDED>(row, job.reader, memory)
    } else if IS_DIVIDED && job.reader.rank > 0 {
        // Of the blocks of a split row, the first takes one that it can hold.
        JobOutcome::DONE
    } else {
        let outcome = short::select(row, 4, memory);
        if IS_DIVIDED && outcome == JobOutcome::USE_GENERAL_PATH {
            JobOutcome::READ_ROW_ALONE
        } else {
            outcome
        }
    }
}
