//! The fast path, for the rows of floats that are typical of inference servers ([`FastPathParams`]). It has
//! two versions. A [`short`] row fits in the registers of its *group*, the block or the cluster that works on
//! it. A [`long`] row is streamed through shared memory.
//!
//! Both versions count the keys in [`buckets`] of equal width. The bucket that contains the k-th key is the
//! *splitter*. All keys in better buckets are selected, so only the keys in the splitter need to be ranked.
//! The splitter's keys that are selected are the *winners*. If the fast path cannot handle a row, such as one
//! with a NaN, it writes nothing and leaves the row to the general path.
//!
//! A *plateau* is a value that so many keys share that they cannot be ranked. If the k-th key is a plateau,
//! its ties are taken in tie-break order instead; see [`plateau`]. For sorted output, the group's first
//! block, its *leader*, finally gathers all items and [sorts](sorted) them.
//!
//! The fast path represents a key in two ways:
//!
//! * A *normalised key* is an `f32`, negated if the call selects the smallest keys, so larger is better.
//! * An *item value* is the key as a `u32` for which smaller is better. It is used for [ranking](super::rank)
//!   and sorting.
//!
//! An item value differs from the general path's ordered key in that it always derives from an `f32`,
//! whatever the call's key type.
//!
//! A row is read in aligned vectors of 16 bytes, so its first vector may start with a *head* of keys that do
//! not belong to the row. A key's *position* counts the head, and its *index* does not.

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

/// Selects from a short row whose address follows from the block's index alone, which is called
/// [direct addressing](FastPathFlags::DIRECT_ADDRESSING). This case takes the fewest instructions.
///
/// This inlines two extra copies of [`short::select`] into the kernel, one for aligned rows and one for
/// unaligned rows. Neither contains the code for row starts and job lists.
///
/// The outcome is [`JobOutcome::TRY_FAST_PATH`] in two cases:
///
/// * The launch does not have direct addressing.
/// * The row's length was loaded before its keys, and is too large for the registers. This is the only case
///   in which the returned extent is known. It saves [`select`] from loading the extent again.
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
    // A launch with direct addressing has neither per-row starts nor a row map for its page table. Clearing
    // their flags lets the compiler drop their code.
    let fast_params =
        &FastPathParams { flags: fast_params.flags.difference(FastPathFlags::ROW_MAP), ..fast_params }
            .without_starts();
    let row_index = ServingGroup::<THREADS, IN_CLUSTER>::cluster_index();
    let mut row = FastRow::<K, THREADS, IN_CLUSTER>::with_early_len(fast_params, parameter, row_index);
    // If `early_load_len` is not 0, `short::select` loads that many keys together with the length. Otherwise
    // the length is needed first. It is loaded inside this branch, so that a launch that loads its keys early
    // does not wait for it.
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
            // The row and its head do not fit in the registers together, so drop the head. The vectors are
            // then misaligned, and all keys are loaded one by one.
            row.head_len = 0;
        }
        // An unaligned launch with direct addressing has no page table or offsets in memory. Telling the
        // compiler so frees the registers that the head needs. A `page_shift` of 31 means that there are no
        // pages.
        let flags = fast_params
            .flags
            .difference(FastPathFlags::PAGE_TABLE | FastPathFlags::SMALL_PAGES | FastPathFlags::WIDE_ENTRIES);
        let params_without_table = &FastPathParams { flags, table: 0, page_shift: 31, ..*fast_params };
        // The 2 is `spare_vectors`: in addition to the keys, there are free registers for two 16-byte
        // vectors.
        return (short::select(row.with_fast_params(params_without_table), 2, memory), RowExtent::UNKNOWN);
    }
    let aligned_params = &FastPathParams {
        flags: fast_params.flags.difference(FastPathFlags::UNALIGNED | FastPathFlags::PARTIAL_VECTORS),
        ..*fast_params
    };
    // `spare_vectors` is 4, or 8 for 32-bit keys in a cluster. With more, ptxas 12.9 spills on sm_90.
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
    // Here the keys are always loaded after the row's extent. The constants let the compiler drop the code
    // that only `select_direct` needs.
    let fast_params = &FastPathParams {
        early_load_len: 0,
        flags: fast_params.flags.difference(FastPathFlags::DIRECT_ADDRESSING),
        ..fast_params
    };
    // `k` is 0 if the call has no fast path.
    if fast_params.k == 0 {
        return JobOutcome::USE_GENERAL_PATH;
    }
    // `as_non_uniform` keeps ptxas from putting the row's values into the few uniform registers, where their
    // loads would not overlap.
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
        // The 4 is `spare_vectors`: in addition to the keys, there are free registers for four 16-byte
        // vectors.
        let outcome = short::select(row, 4, memory);
        if IS_DIVIDED && outcome == JobOutcome::USE_GENERAL_PATH {
            JobOutcome::READ_ROW_ALONE
        } else {
            outcome
        }
    }
}
