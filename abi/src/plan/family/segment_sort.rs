//! A thread block for each segment, which selects by sorting all its keys.

use crate::plan::cost::{BlockWork, Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::Launch;
use crate::plan::planner::Planner;
use crate::plan::sort;
use crate::plan::variant::Family;

pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    demand.blocks(1)?;
    let (shape, capacity) = sort::block_for_each_segment(demand, &planner.limits, demand.len())?;
    let kernel = kernel_for!(demand.key_width, "sort_block", "_segment");
    Some(Launch::of(Family::Sort, kernel, shape, sort::params(shape, capacity), capacity))
}

pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let block = BlockWork {
        threads: launch.shape.threads.into(),
        slots: launch.block_keys.into(),
        keys: rows.len.into(),
        items: rows.items.into(),
        ..BlockWork::default()
    };
    Work::of(Model::SegmentSort, (block, sort::load(launch.shape, rows.count, limits)), rows, demand, limits)
}
