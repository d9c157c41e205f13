//! What the time of a launch depends on.

use super::layout::MAX_RESIDENT_KEYS_PER_THREAD;
use super::{is_warp_launch_worthwhile, resident_blocks};
use crate::params::{FastPathParams, RowAssignment, ServingPlan, StartMode};
use crate::plan::cost::{BlockWork, CostBound, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::planner::{Planner, ServingMode};
use crate::plan::problem::Problem;
use crate::plan::variant::{LaunchStyle, ServingBlockSize, Variant};

pub(in crate::plan::family) fn work(
    (shape, plan): (LaunchShape, &ServingPlan),
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let LaunchShape { threads, cluster_width: width, .. } = shape;
    let is_divided = plan.assignment == RowAssignment::Divided;
    let in_registers = threads * FastPathParams::KEYS_PER_THREAD;
    let fits_registers = rows.len <= width * in_registers;
    let is_fast = plan.start_mode != StartMode::GeneralPath && (fits_registers || plan.streaming_warps > 0);

    // On the fast path all blocks of a cluster take a row that one cannot have in its registers.
    let alone_len = if is_fast && !is_divided { in_registers } else { plan.max_single_block_len };
    let parts = match rows.len > alone_len {
        true if is_divided => parts_per_split_row(shape, rows, demand),
        true => width,
        false => 1,
    };
    let is_split = is_divided && parts > 1;
    let share = rows.len.div_ceil(parts);
    let is_held =
        if is_fast { fits_registers } else { share <= plan.max_resident_keys && !demand.has_absent_keys };
    let model = match (is_fast, is_split, is_held) {
        (true, true, _) => Model::FastSplit,
        (true, false, true) => Model::FastResident,
        (true, false, false) => Model::FastStreamed,
        (false, true, _) => Model::GeneralSplit,
        (false, false, true) => Model::GeneralResident,
        (false, false, false) if demand.has_absent_keys => Model::GeneralMasked,
        (false, false, false) => Model::GeneralStreamed,
    };

    // The blocks of a cluster share a row's candidates and items. The last block of a split row has them all.
    let selecting_blocks = if is_split { 1.0 } else { f64::from(parts) };
    let sorted_items = f64::from(demand.max_sorted_items().min(rows.items));
    let mut block = BlockWork {
        threads: threads.into(),
        cluster_neighbors: (width - 1).into(),
        row_peers: (parts - 1).into(),
        keys: share.into(),
        items: f64::from(rows.items) / selecting_blocks,
        sorted_items,
        // The more items a thread sorts, the more of them share a bucket.
        comparisons: sorted_items * sorted_items / f64::from(threads),
        ..BlockWork::default()
    };
    if is_held && !is_split {
        // The first blocks of a cluster hold all that their registers can.
        block.key_slots = if is_fast { rows.len.min(in_registers) } else { share }.into();
    } else {
        let sample = if parts > 1 { plan.multi_block_sample } else { plan.sample };
        block.sampled_keys = f64::from(rows.len) / f64::from(sample.step);
        block.candidates = f64::from(rows.len.min(sample.step * sample.rank)) / selecting_blocks;
        block.bytes_in_flight = (plan.streaming_warps * ServingPlan::RING_BYTES).into();
    }

    let resident = resident_blocks(shape, limits);
    let load = if is_divided {
        SmLoad::new(rows.count * u64::from(parts), 1, resident, limits)
    } else {
        SmLoad::new(rows.count, width, resident, limits)
    };
    LaunchWork::new(model, (block, load), rows, demand, limits)
}

/// It holds whichever path and sample the shared memory allows. None if warps may take
/// some of the rows, or in a mode for tests.
pub(in crate::plan::family) fn cost_bound(
    Variant { width: cluster_width, style, .. }: Variant,
    size: ServingBlockSize,
    rows: UniformRows,
    demand: &Problem,
    planner: &Planner,
) -> Option<CostBound> {
    if planner.serving_mode != ServingMode::Default || is_warp_launch_worthwhile(demand, &planner.limits) {
        return None;
    }
    let (threads, is_divided) = (size.threads(), style == LaunchStyle::Divided);
    let most_held = threads * MAX_RESIDENT_KEYS_PER_THREAD;
    let most_parts = if is_divided { max_useful_parts(threads, rows) } else { cluster_width };
    let fits_registers = rows.len <= cluster_width * threads * FastPathParams::KEYS_PER_THREAD;
    let may_be_split = is_divided && most_parts > 1;
    let possible_models = [
        demand.supports_fast_path.then_some(if fits_registers {
            Model::FastResident
        } else {
            Model::FastStreamed
        }),
        (demand.supports_fast_path && may_be_split).then_some(Model::FastSplit),
        (rows.len <= cluster_width * most_held).then_some(Model::GeneralResident),
        Some(if demand.has_absent_keys { Model::GeneralMasked } else { Model::GeneralStreamed }),
        may_be_split.then_some(Model::GeneralSplit),
    ];
    Some(CostBound {
        possible_models,
        threads,
        cluster_width,
        max_blocks_per_sm: DeviceLimits::RESIDENT_THREADS_PER_SM / threads,
        min_peers: if rows.len > most_held { cluster_width - 1 } else { 0 },
        min_keys: rows.len / most_parts,
        min_items: rows.items / cluster_width,
        max_bytes_in_flight: ServingPlan::RING_BYTES / 32,
    })
}

/// The most blocks among which a divided launch splits such a row.
fn max_useful_parts(threads: u32, rows: UniformRows) -> u32 {
    (rows.len / (threads * ServingPlan::MIN_KEYS_PER_THREAD)).max(1)
}

/// The blocks of a divided launch that work on each of these rows. It keeps up to half of its blocks for the
/// other rows of the demand.
fn parts_per_split_row(shape: LaunchShape, rows: UniformRows, demand: &Problem) -> u32 {
    let blocks = u64::from(shape.blocks);
    let for_others = demand.num_segments.saturating_sub(rows.count).min(blocks / 2);
    (((blocks - for_others) / rows.count) as u32).clamp(1, max_useful_parts(shape.threads, rows))
}

/// Each block of a divided launch first adds up the lengths of all rows.
pub(in crate::plan::family) fn row_assignment_work(
    launch: &SelectionLaunch,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let threads = launch.shape.threads.into();
    let block = BlockWork { threads, key_slots: demand.num_segments as f64, ..BlockWork::default() };
    let load = SmLoad { waves: 1.0, blocks: 1.0 };
    LaunchWork::new(Model::RowAssignment, (block, load), UniformRows::new(demand, 1, 0), demand, limits)
}
