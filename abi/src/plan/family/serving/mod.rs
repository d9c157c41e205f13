//! The serving kernel: a block or a cluster for each segment, or a divided launch. It serves ordinary calls
//! of floats, and those with lengths on the device or options.

mod layout;
mod sample;
mod work;

pub(super) use work::{outline, work, work_of_division};

use super::warp;
use crate::params::{Assignment, LaunchParams, ServingPlan};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, Launch, LaunchShape};
use crate::plan::planner::{Planner, ServingMode};
use crate::plan::variant::{BlockSize, Style, Variant};
use crate::policy::ServingMemory;
use layout::Layout;

/// Up to this mean length each segment is offered to a warp first. With a greater mean many segments are too
/// long for a warp.
const MEAN_OF_WARPS: u64 = ServingPlan::WARP_LEN as u64 / 2;
/// The segments for each multiprocessor from which on that is worth a launch.
const SEGMENTS_FOR_WARPS: u64 = 8;
/// The most rows whose lengths every block adds up.
const MAX_DIVIDED_ROWS: u64 = 8192;

pub(super) fn launch(
    variant: Variant,
    size: BlockSize,
    planner: &Planner,
    demand: &Demand,
) -> Option<Launch> {
    let Variant { family, width, style, .. } = variant;
    if !is_width_available(width, planner, demand) {
        return None;
    }
    let limits = &planner.limits;
    let is_divided = style == Style::Divided;
    let mode = if style == Style::Late { ServingMode::AfterLength } else { planner.serving_mode };
    let (shape, plan) = Layout { threads: size.threads(), width, is_divided, mode, demand, limits }.plan()?;
    if is_divided && !can_divide(shape, &plan, demand) {
        return None;
    }

    let kernel = kernel(demand, size, variant);
    let params = LaunchParams { groups: shape.blocks / width, members: width, ..LaunchParams::NONE };
    let launch = Launch::of(family, kernel, shape, params, demand.len().div_ceil(width));
    let mut launch = Launch { serving: Some(plan), ..launch };
    if is_divided {
        // Each split row has a slab for its candidates, and at least two blocks.
        let slabs = demand.num_segments.min((shape.blocks / 2).into());
        let parts_of_row = demand.len() / (ServingPlan::LEAST_KEYS_OF_THREAD * shape.threads);
        let parts = demand.num_segments * u64::from(parts_of_row.min(ServingPlan::MAX_PARTS));
        let entries =
            slabs * u64::from(plan.slab) + parts.min(shape.blocks.into()) * u64::from(plan.slab_of_part);
        launch.zeroed_bytes = ServingPlan::counter_bytes(slabs);
        launch.workspace_bytes = launch.zeroed_bytes + 8 * entries;
    }
    Some(launch)
}

const fn kernel(demand: &Demand, size: BlockSize, variant: Variant) -> KernelName {
    macro_rules! of_size {
        ($family:literal) => {
            match size {
                BlockSize::T256 => kernel_for!(demand.key_width, $family, "_t256"),
                BlockSize::T512 => kernel_for!(demand.key_width, $family, "_t512"),
                BlockSize::T1024 => kernel_for!(demand.key_width, $family, "_t1024"),
            }
        };
    }
    match (variant.style, variant.width, demand.by_index) {
        (Style::Divided, _, false) => of_size!("serving_divided"),
        (Style::Divided, _, true) => of_size!("serving_divided_ascending"),
        (_, 1, false) => of_size!("serving"),
        (_, 1, true) => of_size!("serving_ascending"),
        (_, _, false) => of_size!("serving_cluster"),
        (_, _, true) => of_size!("serving_cluster_ascending"),
    }
}

/// Clusters are available where those that gather are. Unlike these, they may exceed the portable width.
fn is_width_available(width: u32, planner: &Planner, demand: &Demand) -> bool {
    if width == 1 {
        return true;
    }
    planner.gathering_width(demand).is_some() && width <= planner.widest_cluster()
}

/// Whether a divided launch can serve the rows, and could split one.
fn can_divide(shape: LaunchShape, plan: &ServingPlan, demand: &Demand) -> bool {
    let rows = demand.num_segments;
    // A block lists its rows, and adds up the lengths of all in 32 bits.
    let listed_rows = u64::from(shape.blocks) * u64::from(ServingMemory::MAX_ROWS - 1);
    let are_few = rows <= MAX_DIVIDED_ROWS.min(listed_rows) && rows * u64::from(demand.len()) < 1 << 41;
    // It keeps the extent of each row in a slot meanwhile. In trouble it keeps its best items, and some more.
    let have_slots = rows <= plan.capacity.into() && demand.items() < plan.capacity;
    let could_split = demand.len() > plan.alone_len && shape.blocks > 1;
    are_few && have_slots && could_split
}

/// If most rows are short, returns a launch of warps that takes these, and changes the launch of the serving
/// kernel's single `blocks` so that it leaves them out. Any other launch stays as it is.
pub(in crate::plan) fn hand_short_rows_to_warps(
    blocks: &mut Launch,
    planner: &Planner,
    demand: &Demand,
) -> Option<Launch> {
    let plan = blocks.serving.as_mut()?;
    if blocks.shape.cluster_width > 1 || !are_warps_worth_a_launch(demand, &planner.limits) {
        return None;
    }
    let warps = warp::by_length(demand)?;
    plan.least_len = ServingPlan::WARP_LEN + 1;
    if plan.assignment == Assignment::Own {
        // Few rows are left, so a block looks at several.
        let rows = blocks.shape.blocks;
        let rows_at_once = (rows / (4 * planner.limits.multiprocessors)).clamp(1, ServingMemory::MAX_ROWS);
        plan.assignment = Assignment::ByLength;
        plan.rows_at_once = rows_at_once;
        blocks.shape.blocks = rows.div_ceil(rows_at_once);
    }
    Some(warps)
}

fn are_warps_worth_a_launch(demand: &Demand, limits: &DeviceLimits) -> bool {
    let are_short = demand.mean_length.is_some_and(|mean| mean <= MEAN_OF_WARPS);
    let are_many = demand.num_segments >= SEGMENTS_FOR_WARPS * u64::from(limits.multiprocessors);
    // No warp orders by magnitude.
    are_short && are_many && !demand.by_magnitude
}

/// How many blocks of a launch a multiprocessor runs at once.
fn resident_blocks(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    limits.resident_blocks(DeviceLimits::THREADS_AT_ONCE / shape.threads, shape.shared_bytes)
}
