//! A thread block for each segment, which selects by sorting all its keys.

use crate::plan::cost::{BlockWork, LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::SelectionLaunch;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::sort;
use crate::plan::variant::Family;

pub(super) fn launch(planner: &Planner, demand: &Problem) -> Option<SelectionLaunch> {
    demand.grid_blocks(1)?;
    let (shape, capacity) = sort::block_per_segment_shape(demand, &planner.limits, demand.max_len())?;
    let kernel = kernel_for!(demand.key_width, "sort_block", "_segment");
    Some(SelectionLaunch::new(Family::Sort, kernel, shape, sort::params(shape, capacity), capacity))
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        key_slots: launch.key_capacity.into(),
        keys: rows.len.into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    LaunchWork::new(
        Model::SegmentSort,
        (block, sort::sm_load(launch.shape, rows.count, limits)),
        rows,
        demand,
        limits,
    )
}
