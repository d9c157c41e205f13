//! The fast path, for the rows of floats that are typical of inference servers ([`FastPathParams`]). It has
//! two versions: a [`short`] row fits in the registers of its group, and a [`long`] row is streamed.
//!
//! Both versions count the keys in [`buckets`] of equal width. The bucket that contains the k-th key is the
//! *splitter*. All keys in better buckets are selected, so only the keys in the splitter need to be ranked.
//! Those of them that are selected are the *winners*. If the fast path cannot handle a row, such as one with
//! a NaN, it writes nothing and leaves the row to the general path.
//!
//! If the k-th key has too many ties to rank, the ties are taken in tie-break order instead; see [`plateau`].
//! For sorted output, the leader finally gathers all items and [sorts](sorted) them.
//!
//! The fast path represents a key in two ways:
//!
//! * A *normalised key* is an `f32`, negated if the call selects the smallest keys, so larger is better.
//! * An *item value* is a `u32` for which smaller is better. It is used for [ranking](super::rank) and
//!   sorting.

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

/// Selects from a short row of a launch with [direct addressing](FastPathFlags::DIRECT_ADDRESSING), which is
/// the case that takes the fewest instructions.
///
/// This inlines two extra copies of [`short::select`] into the kernel, one for aligned rows and one for
/// unaligned rows. Neither contains the code for row starts and job lists.
///
/// In a launch without direct addressing, the outcome is [`JobOutcome::TRY_FAST_PATH`]. The outcome is the
/// same if the row's length is loaded before its keys and is too large for the registers. Only then is the
/// returned extent known, so that [`select`] need not load it again.
///
/// # Safety
///
/// All threads of the cluster must call this together, as the first step of the kernel. `parameter` must
/// describe live device memory.
#[inline(always)]
pub(super) unsafe fn select_direct<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    parameter: Parameter<ServingParams>,
    memory: &mut ServingBlockMemory,
) -> (JobOutcome, RowExtent) {
    begin_stage!("load");
    let fast_params = parameter.get().fast_path;
    if !fast_params.flags.contains(FastPathFlags::DIRECT_ADDRESSING) {
        return (JobOutcome::TRY_FAST_PATH, RowExtent::UNKNOWN);
    }
    // Direct addressing excludes a row map and starts. Clearing their flags lets the compiler drop their
    // code.
    let fast_params =
        &FastPathParams { flags: fast_params.flags.difference(FastPathFlags::ROW_MAP), ..fast_params }
            .without_starts();
    let row_index = ServingGroup::<THREADS, IN_CLUSTER>::cluster_index();
    let mut row = FastRow::<K, THREADS, IN_CLUSTER>::with_early_len(fast_params, parameter, row_index);
    // The length is loaded in a branch, so that a launch with early loads does not wait for it.
    if fast_params.early_load_len == 0 {
        let extent = RowExtent::for_fast_row(fast_params, row_index);
        row.len = extent.len;
        if !short::fits_in_registers(&row) {
            return (JobOutcome::TRY_FAST_PATH, extent);
        }
    }
    if fast_params.flags.contains(FastPathFlags::UNALIGNED) {
        row.align();
        if !short::fits_in_registers(&row) {
            // The row does not fit in the registers together with its head. Without a head, the vectors are
            // misaligned, so all keys are loaded one by one.
            row.head_len = 0;
        }
        // An unaligned launch with direct addressing has no page table or offsets in memory. Telling the
        // compiler so frees the registers that the head needs.
        let flags = fast_params
            .flags
            .difference(FastPathFlags::PAGE_TABLE | FastPathFlags::SMALL_PAGES | FastPathFlags::WIDE_ENTRIES);
        let params_without_table = &FastPathParams { flags, table: 0, page_shift: 31, ..*fast_params };
        return (short::select(row.with_fast_params(params_without_table), 2, memory), RowExtent::UNKNOWN);
    }
    let aligned_params = &FastPathParams {
        flags: fast_params.flags.difference(FastPathFlags::UNALIGNED | FastPathFlags::PARTIAL_VECTORS),
        ..*fast_params
    };
    // With more spare vectors, ptxas 12.9 spills on sm_90.
    let spare_vectors = if IN_CLUSTER { 2 * K::BYTES } else { 4 };
    (short::select(row.with_fast_params(aligned_params), spare_vectors, memory), RowExtent::UNKNOWN)
}

/// Selects from the row of a job, with the version of the fast path that suits the row's length.
///
/// # Safety
///
/// All threads of the job's cluster must call this together, and no thread may still be using the shared
/// memory of an earlier job. `parameter` must describe live device memory.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool, const IS_DIVIDED: bool>(
    parameter: Parameter<ServingParams>,
    job: RowJob,
    memory: &mut ServingBlockMemory,
) -> JobOutcome {
    let fast_params = parameter.get().fast_path;
    let fast_params = &FastPathParams {
        early_load_len: 0,
        flags: fast_params.flags.difference(FastPathFlags::DIRECT_ADDRESSING),
        ..fast_params
    };
    if fast_params.k == 0 {
        return JobOutcome::USE_GENERAL_PATH;
    }
    let row_index = as_non_uniform(job.row);
    let mut row = FastRow::<K, THREADS, IN_CLUSTER>::with_early_len(fast_params, parameter, row_index);
    row.load_row_map_entry();
    let extent =
        if job.extent.is_known() { job.extent } else { RowExtent::for_fast_row(fast_params, row_index) };
    if !row.try_set_extent(extent) {
        JobOutcome::USE_GENERAL_PATH
    } else if !short::fits_in_registers(&row) {
        long::select::<K, THREADS, IN_CLUSTER, IS_DIVIDED>(row, job.reader, memory)
    } else if IS_DIVIDED && job.reader.rank > 0 {
        // If a split row fits in the registers of one block, the first block handles it alone.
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
