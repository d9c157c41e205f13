//! The serving kernel: a block or a cluster for each segment, or a divided launch. It serves ordinary calls
//! of floats, and those with lengths on the device or options.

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
use layout::ServingLayoutPlanner;

/// Up to this mean length each segment is offered to a warp first. With a greater mean many segments are too
/// long for a warp.
const MAX_MEAN_LEN_FOR_WARPS: u64 = ServingPlan::MAX_WARP_ROW_LEN as u64 / 2;
/// The segments for each multiprocessor from which on that is worth a launch.
const MIN_ROWS_PER_SM_FOR_WARPS: u64 = 8;
/// The most rows whose lengths every block adds up.
const MAX_DIVIDED_ROWS: u64 = 8192;

pub(super) fn launch(
    variant: Variant,
    size: ServingBlockSize,
    planner: &Planner,
    demand: &Problem,
) -> Option<SelectionLaunch> {
    let Variant { family, width, style, .. } = variant;
    if !is_width_available(width, planner, demand) {
        return None;
    }
    let limits = &planner.limits;
    let is_divided = style == LaunchStyle::Divided;
    let mode =
        if style == LaunchStyle::LateLoads { ServingMode::LoadAfterLength } else { planner.serving_mode };
    let (shape, plan) = ServingLayoutPlanner {
        threads: size.threads(),
        cluster_width: width,
        is_divided,
        mode,
        problem: demand,
        limits,
    }
    .plan()?;
    if is_divided && !can_divide(shape, &plan, demand) {
        return None;
    }

    let kernel = kernel(demand, size, variant);
    let params = LaunchParams { groups: shape.blocks / width, members: width, ..LaunchParams::NONE };
    let launch = SelectionLaunch::new(family, kernel, shape, params, demand.max_len().div_ceil(width));
    let mut launch = SelectionLaunch { serving_plan: Some(plan), ..launch };
    if is_divided {
        // Each split row has a slab for its candidates, and at least two blocks.
        let slabs = demand.num_segments.min((shape.blocks / 2).into());
        let parts_of_row = demand.max_len() / (ServingPlan::MIN_KEYS_PER_THREAD * shape.threads);
        let parts = demand.num_segments * u64::from(parts_of_row.min(ServingPlan::MAX_PARTS_PER_ROW));
        let entries = slabs * u64::from(plan.slab_capacity)
            + parts.min(shape.blocks.into()) * u64::from(plan.slab_capacity_per_part);
        launch.zeroed_bytes = ServingPlan::counter_bytes(slabs);
        launch.workspace_bytes = launch.zeroed_bytes + 8 * entries;
    }
    Some(launch)
}

const fn kernel(demand: &Problem, size: ServingBlockSize, variant: Variant) -> KernelName {
    macro_rules! kernel_for_size {
        ($family:literal) => {
            match size {
                ServingBlockSize::T256 => kernel_for!(demand.key_width, $family, "_t256"),
                ServingBlockSize::T512 => kernel_for!(demand.key_width, $family, "_t512"),
                ServingBlockSize::T1024 => kernel_for!(demand.key_width, $family, "_t1024"),
            }
        };
    }
    match (variant.style, variant.width, demand.is_sorted_by_index) {
        (LaunchStyle::Divided, _, false) => kernel_for_size!("serving_divided"),
        (LaunchStyle::Divided, _, true) => kernel_for_size!("serving_divided_ascending"),
        (_, 1, false) => kernel_for_size!("serving"),
        (_, 1, true) => kernel_for_size!("serving_ascending"),
        (_, _, false) => kernel_for_size!("serving_cluster"),
        (_, _, true) => kernel_for_size!("serving_cluster_ascending"),
    }
}

/// Clusters are available where those that gather are. Unlike these, they may exceed the portable width.
fn is_width_available(width: u32, planner: &Planner, demand: &Problem) -> bool {
    if width == 1 {
        return true;
    }
    planner.max_gather_width(demand).is_some() && width <= planner.max_allowed_width()
}

/// Whether a divided launch can serve the rows, and could split one.
fn can_divide(shape: LaunchShape, plan: &ServingPlan, demand: &Problem) -> bool {
    let rows = demand.num_segments;
    // A block lists its rows, and adds up the lengths of all in 32 bits.
    let listed_rows = u64::from(shape.blocks) * u64::from(ServingMemory::MAX_ROWS - 1);
    let are_few = rows <= MAX_DIVIDED_ROWS.min(listed_rows) && rows * u64::from(demand.max_len()) < 1 << 41;
    // It keeps the extent of each row in a slot meanwhile. In trouble it keeps its best items, and some more.
    let have_slots = rows <= plan.slot_capacity.into() && demand.max_items() < plan.slot_capacity;
    let could_split = demand.max_len() > plan.max_single_block_len && shape.blocks > 1;
    are_few && have_slots && could_split
}

/// If most rows are short, returns a launch of warps that takes these, and changes the launch of the serving
/// kernel's single `blocks` so that it leaves them out. Any other launch stays as it is.
pub(in crate::plan) fn split_off_short_rows(
    blocks: &mut SelectionLaunch,
    planner: &Planner,
    demand: &Problem,
) -> Option<SelectionLaunch> {
    let plan = blocks.serving_plan.as_mut()?;
    if blocks.shape.cluster_width > 1 || !is_warp_launch_worthwhile(demand, &planner.limits) {
        return None;
    }
    let warps = warp::short_row_launch(demand)?;
    plan.min_len = ServingPlan::MAX_WARP_ROW_LEN + 1;
    if plan.assignment == RowAssignment::ByBlockIndex {
        // Few rows are left, so a block looks at several.
        let rows = blocks.shape.blocks;
        let rows_at_once = (rows / (4 * planner.limits.sm_count)).clamp(1, ServingMemory::MAX_ROWS);
        plan.assignment = RowAssignment::ByLength;
        plan.rows_per_scan = rows_at_once;
        blocks.shape.blocks = rows.div_ceil(rows_at_once);
    }
    Some(warps)
}

fn is_warp_launch_worthwhile(demand: &Problem, limits: &DeviceLimits) -> bool {
    let are_short = demand.mean_length.is_some_and(|mean| mean <= MAX_MEAN_LEN_FOR_WARPS);
    let are_many = demand.num_segments >= MIN_ROWS_PER_SM_FOR_WARPS * u64::from(limits.sm_count);
    // No warp orders by magnitude.
    are_short && are_many && !demand.is_by_magnitude
}

/// How many blocks of a launch a multiprocessor runs at once.
fn resident_blocks(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    limits.resident_blocks(DeviceLimits::RESIDENT_THREADS_PER_SM / shape.threads, shape.shared_bytes)
}
