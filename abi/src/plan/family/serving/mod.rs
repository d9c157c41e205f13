//! Plans the serving kernel, which handles ordinary calls with float keys, and calls with options or with
//! lengths in device memory. Its *fast path* handles the most common calls, and its *general path* handles
//! all other calls and any row that the fast path gives up on.
//!
//! Each row gets a block or a cluster, except in a *divided* launch. There, one wave of blocks divides the
//! rows by length, and *splits* each long row into *parts*, one per block. The blocks of a split row pass
//! their candidates through a *slab* of the workspace, and the last block to finish selects from them.
//!
//! A block either keeps all of its keys in registers or shared memory, where they are *resident*, or
//! *streams* them and keeps only the candidates. The shared memory for keys and candidates consists of 8-byte
//! *slots* (see [`layout`]).

mod layout;
mod sample;
mod work;

pub(super) use work::{cost_bound, row_assignment_work, work};

use super::warp;
use crate::params::{LaunchParams, RowAssignment, ServingPlan};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape, SelectionLaunch};
use crate::plan::planner::{Planner, ServingMode};
use crate::plan::problem::Problem;
use crate::plan::variant::{LaunchStyle, ServingBlockSize, Variant};
use crate::policy::ServingMemory;
use layout::{ServingLayout, ServingLayoutPlanner};

/// Up to this mean row length, the warp kernel may run first and handle the short rows. With a greater mean,
/// many rows would be too long for a warp.
const MAX_MEAN_LEN_FOR_WARPS: u64 = ServingPlan::MAX_WARP_ROW_LEN as u64 / 2;
/// With fewer rows per SM, running the warp kernel first is not worth the additional launch.
const MIN_ROWS_PER_SM_FOR_WARPS: u64 = 8;
/// The maximum number of rows in a divided launch. It is limited because every block adds up the lengths of
/// all rows.
const MAX_DIVIDED_ROWS: u64 = 8192;
/// The limit on the total number of keys in a divided launch. The kernel adds up the row lengths in 32 bits,
/// in units of 1,024 keys.
const DIVIDED_KEYS_LIMIT: u64 = 1 << 41;
/// The size of a candidate in a slab.
const SLAB_ENTRY_BYTES: u64 = 8;

pub(super) fn launch(
    variant: Variant,
    size: ServingBlockSize,
    planner: &Planner,
    problem: &Problem,
) -> Option<SelectionLaunch> {
    let Variant { family, width, style, .. } = variant;
    if !is_width_available(width, planner, problem) {
        return None;
    }
    let limits = &planner.limits;
    let is_divided = style == LaunchStyle::Divided;
    let mode =
        if style == LaunchStyle::LateLoads { ServingMode::LoadAfterLength } else { planner.serving_mode };
    let ServingLayout { shape, plan } = ServingLayoutPlanner {
        threads: size.threads(),
        cluster_width: width,
        is_divided,
        mode,
        problem,
        limits,
    }
    .plan()?;
    if is_divided && !can_divide(shape, &plan, problem) {
        return None;
    }

    let kernel = kernel(problem, size, variant);
    let params = LaunchParams { groups: shape.blocks / width, members: width, ..LaunchParams::NONE };
    let launch = SelectionLaunch::new(family, kernel, shape, params, problem.max_len().div_ceil(width));
    let mut launch = SelectionLaunch { serving_plan: Some(plan), ..launch };
    if is_divided {
        // Each split row needs one slab and at least two blocks.
        let slabs = problem.num_segments.min((shape.blocks / 2).into());
        // A slab has `slab_capacity` entries, plus `slab_capacity_per_part` for each part of its row. There
        // are at most as many parts as blocks.
        let max_parts_per_row = problem.max_len() / (ServingPlan::MIN_KEYS_PER_THREAD * shape.threads);
        let max_parts =
            problem.num_segments * u64::from(max_parts_per_row.min(ServingPlan::MAX_PARTS_PER_ROW));
        let slab_entries = slabs * u64::from(plan.slab_capacity)
            + max_parts.min(shape.blocks.into()) * u64::from(plan.slab_capacity_per_part);
        launch.zeroed_bytes = ServingPlan::counter_bytes(slabs);
        launch.workspace_bytes = launch.zeroed_bytes + SLAB_ENTRY_BYTES * slab_entries;
    }
    Some(launch)
}

/// Returns the kernel for a variant. The `ascending` forms write the items in index order.
const fn kernel(problem: &Problem, size: ServingBlockSize, variant: Variant) -> KernelName {
    macro_rules! kernel_for_size {
        ($family:literal) => {
            match size {
                ServingBlockSize::T256 => kernel_for!(problem.key_width, $family, "_t256"),
                ServingBlockSize::T512 => kernel_for!(problem.key_width, $family, "_t512"),
                ServingBlockSize::T1024 => kernel_for!(problem.key_width, $family, "_t1024"),
            }
        };
    }
    match (variant.style, variant.width, problem.is_sorted_by_index) {
        (LaunchStyle::Divided, _, false) => kernel_for_size!("serving_divided"),
        (LaunchStyle::Divided, _, true) => kernel_for_size!("serving_divided_ascending"),
        (_, 1, false) => kernel_for_size!("serving"),
        (_, 1, true) => kernel_for_size!("serving_ascending"),
        (_, _, false) => kernel_for_size!("serving_cluster"),
        (_, _, true) => kernel_for_size!("serving_cluster_ascending"),
    }
}

/// Returns whether the serving kernel may use clusters of `width` blocks. It may use clusters under the same
/// conditions as the gather kernel. Unlike that kernel, it can have more than 8 blocks per cluster if the
/// caller allows it.
fn is_width_available(width: u32, planner: &Planner, problem: &Problem) -> bool {
    if width == 1 {
        return true;
    }
    planner.max_gather_width(problem).is_some() && width <= planner.max_allowed_width()
}

/// Returns whether a divided launch supports the rows, and whether any row could be long enough to be split.
fn can_divide(shape: LaunchShape, plan: &ServingPlan, problem: &Problem) -> bool {
    let rows = problem.num_segments;
    // Each block keeps a list of the rows that are assigned to it, which has `MAX_ROWS_PER_BLOCK` entries.
    // The limit on the rows leaves one entry per block to spare.
    let max_listed_rows = u64::from(shape.blocks) * u64::from(ServingMemory::MAX_ROWS_PER_BLOCK - 1);
    let has_few_enough_rows = rows <= MAX_DIVIDED_ROWS.min(max_listed_rows)
        && rows * u64::from(problem.max_len()) < DIVIDED_KEYS_LIMIT;
    // While a block assigns the rows, it keeps each row's start and length in a slot. If a block of a split
    // row finds a NaN or too many candidates, it falls back to selecting from its part of the row alone,
    // which takes more than k slots.
    let has_enough_slots = rows <= plan.slot_capacity.into() && problem.max_items() < plan.slot_capacity;
    let may_split_a_row = problem.max_len() > plan.max_single_block_len && shape.blocks > 1;
    has_few_enough_rows && has_enough_slots && may_split_a_row
}

/// If most rows are short, returns a launch of the warp kernel for the short rows, and changes `launch` so
/// that it skips them. This applies only to the serving kernel without clusters. For any other launch, the
/// function changes nothing and returns `None`.
pub(in crate::plan) fn split_off_short_rows(
    launch: &mut SelectionLaunch,
    planner: &Planner,
    problem: &Problem,
) -> Option<SelectionLaunch> {
    let plan = launch.serving_plan.as_mut()?;
    if launch.shape.cluster_width > 1 || !is_warp_launch_worthwhile(problem, &planner.limits) {
        return None;
    }
    let warp_launch = warp::short_row_launch(problem)?;
    plan.min_len = ServingPlan::MAX_WARP_ROW_LEN + 1;
    if plan.assignment == RowAssignment::ByBlockIndex {
        // Few rows remain for this launch, so each block inspects several rows, and handles the long ones.
        // The grid shrinks to about four blocks per SM, as far as a block's list of rows allows.
        let rows = launch.shape.blocks;
        let rows_per_scan =
            (rows / (4 * planner.limits.sm_count)).clamp(1, ServingMemory::MAX_ROWS_PER_BLOCK);
        plan.assignment = RowAssignment::ByLength;
        plan.rows_per_scan = rows_per_scan;
        launch.shape.blocks = rows.div_ceil(rows_per_scan);
    }
    Some(warp_launch)
}

/// Returns whether the rows are so short and so many that the warp kernel should handle the short ones first.
fn is_warp_launch_worthwhile(problem: &Problem, limits: &DeviceLimits) -> bool {
    let are_short = problem.mean_length.is_some_and(|mean| mean <= MAX_MEAN_LEN_FOR_WARPS);
    let are_many = problem.num_segments >= MIN_ROWS_PER_SM_FOR_WARPS * u64::from(limits.sm_count);
    // The warp kernel cannot select by magnitude.
    are_short && are_many && !problem.is_by_magnitude
}

/// Returns how many blocks of this shape run on an SM at once.
fn resident_blocks(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    limits.resident_blocks(DeviceLimits::RESIDENT_THREADS_PER_SM / shape.threads, shape.shared_bytes)
}
