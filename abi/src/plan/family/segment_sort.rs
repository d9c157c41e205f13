//! Plans [`Family::Sort`], which uses the interpolation sort (the *block sort* of `plan/sort.rs`) as a
//! selection kernel. Each segment gets one block, which sorts all of its keys.

use crate::plan::cost::{BlockWork, LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::SelectionLaunch;
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::sort::{self, BlockSortShape};
use crate::plan::variant::Family;

pub(super) fn launch(planner: &Planner, problem: &Problem) -> Option<SelectionLaunch> {
    // Reject calls with more segments than a grid has blocks.
    problem.blocks_at_cluster_width(1)?;
    let BlockSortShape { shape, capacity } =
        BlockSortShape::new(problem, &planner.limits, problem.max_len())?;
    let kernel = kernel_for!(problem.key_width, "sort_block", "_segment");
    Some(SelectionLaunch::new(Family::Sort, kernel, shape, sort::params(shape, capacity), capacity))
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        key_slots: launch.key_capacity.into(),
        keys: rows.len.into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    let load = sort::sm_load(launch.shape, rows.count, limits);
    LaunchWork::new(Model::SegmentSort, block, load, rows, problem, limits)
}
