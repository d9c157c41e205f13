//! The quantities that the time of a serving kernel's launch depends on. The [parent module](super) defines
//! *divided*, *split*, *part*, *resident*, *stream* and *fast path*.

use super::layout::MAX_RESIDENT_KEYS_PER_THREAD;
use super::{is_warp_launch_worthwhile, resident_blocks};
use crate::params::{FastPathParams, RowAssignment, ServingPlan, StartMode};
use crate::plan::cost::{BlockWork, CostBound, LaunchWork, Model, ModelSet, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::planner::{Planner, ServingMode};
use crate::plan::problem::Problem;
use crate::plan::variant::{LaunchStyle, ServingBlockSize, Variant};

pub(in crate::plan::family) fn work(
    shape: LaunchShape,
    plan: &ServingPlan,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let LaunchShape { threads, cluster_width: width, .. } = shape;
    let is_divided = plan.assignment == RowAssignment::Divided;
    let keys_in_registers = threads * FastPathParams::KEYS_PER_THREAD;
    let fits_registers = rows.len <= width * keys_in_registers;
    let takes_fast_path =
        plan.start_mode != StartMode::GeneralPath && (fits_registers || plan.streaming_warps > 0);

    // On the fast path, a row that does not fit in one block's registers is shared by the whole cluster.
    let max_single_block_len =
        if takes_fast_path && !is_divided { keys_in_registers } else { plan.max_single_block_len };
    let blocks_per_row = match rows.len > max_single_block_len {
        true if is_divided => parts_per_split_row(shape, rows, problem),
        true => width,
        false => 1,
    };
    let is_split = is_divided && blocks_per_row > 1;
    let keys_per_block = rows.len.div_ceil(blocks_per_row);
    let is_resident = if takes_fast_path {
        fits_registers
    } else {
        keys_per_block <= plan.max_resident_keys && !problem.excludes_keys
    };
    let model = match (takes_fast_path, is_split, is_resident) {
        (true, true, _) => Model::FastSplit,
        (true, false, true) => Model::FastResident,
        (true, false, false) => Model::FastStreamed,
        (false, true, _) => Model::GeneralSplit,
        (false, false, true) => Model::GeneralResident,
        (false, false, false) if problem.excludes_keys => Model::GeneralMasked,
        (false, false, false) => Model::GeneralStreamed,
    };

    // The blocks of a cluster share a row's candidates and items. In a split row, the last block gets all of
    // them.
    let selecting_blocks = if is_split { 1.0 } else { f64::from(blocks_per_row) };
    let sorted_items = f64::from(problem.max_sorted_items().min(rows.items));
    let mut block = BlockWork {
        threads: threads.into(),
        cluster_neighbors: (width - 1).into(),
        row_peers: (blocks_per_row - 1).into(),
        keys: keys_per_block.into(),
        items: f64::from(rows.items) / selecting_blocks,
        sorted_items,
        // The bucket sort compares the items that share a bucket. The more items there are per thread, the
        // fuller the buckets get.
        comparisons: sorted_items * sorted_items / f64::from(threads),
        ..BlockWork::default()
    };
    if is_resident && !is_split {
        // On the fast path, the keys are not spread evenly: the first blocks of a cluster fill their
        // registers.
        block.key_slots =
            if takes_fast_path { rows.len.min(keys_in_registers) } else { keys_per_block }.into();
    } else {
        let sample = if blocks_per_row > 1 { plan.multi_block_sample } else { plan.sample };
        block.sampled_keys = f64::from(rows.len) / f64::from(sample.step);
        block.candidates = f64::from(rows.len.min(sample.step * sample.rank)) / selecting_blocks;
        block.bytes_in_flight = (plan.streaming_warps * ServingPlan::RING_BYTES).into();
    }

    let blocks_per_sm = resident_blocks(shape, limits);
    let load = if is_divided {
        SmLoad::without_clusters(rows.count * u64::from(blocks_per_row), blocks_per_sm, limits)
    } else {
        SmLoad::new(rows.count, width, blocks_per_sm, limits)
    };
    LaunchWork::new(model, block, load, rows, problem, limits)
}

/// Returns lower bounds on the work that hold for any path and key sample that the planner may choose.
/// Returns `None` if the warp kernel may take some of the rows, or if the [`ServingMode`] is not the default.
pub(in crate::plan::family) fn cost_bound(
    Variant { width: cluster_width, style, .. }: Variant,
    size: ServingBlockSize,
    rows: UniformRows,
    problem: &Problem,
    planner: &Planner,
) -> Option<CostBound> {
    if planner.serving_mode != ServingMode::Default || is_warp_launch_worthwhile(problem, &planner.limits) {
        return None;
    }
    let (threads, is_divided) = (size.threads(), style == LaunchStyle::Divided);
    let max_resident_keys = threads * MAX_RESIDENT_KEYS_PER_THREAD;
    let max_parts = if is_divided { max_useful_parts(threads, rows) } else { cluster_width };
    let fits_registers = rows.len <= cluster_width * threads * FastPathParams::KEYS_PER_THREAD;
    let may_be_split = is_divided && max_parts > 1;
    let fast_model = if fits_registers { Model::FastResident } else { Model::FastStreamed };
    let streamed_model = if problem.excludes_keys { Model::GeneralMasked } else { Model::GeneralStreamed };
    let possible_models = ModelSet::new(streamed_model)
        .with_if(rows.len <= cluster_width * max_resident_keys, Model::GeneralResident)
        .with_if(may_be_split, Model::GeneralSplit)
        .with_if(problem.supports_fast_path, fast_model)
        .with_if(problem.supports_fast_path && may_be_split, Model::FastSplit);
    Some(CostBound {
        possible_models,
        threads,
        cluster_width,
        max_blocks_per_sm: DeviceLimits::RESIDENT_THREADS_PER_SM / threads,
        min_row_peers: if rows.len > max_resident_keys { cluster_width - 1 } else { 0 },
        min_keys: rows.len / max_parts,
        min_items: rows.items / cluster_width,
        // The 32 threads of a streaming warp share one ring buffer.
        max_bytes_in_flight_per_thread: ServingPlan::RING_BYTES / 32,
    })
}

/// Returns an upper limit on the number of blocks among which a divided launch splits one of `rows`.
fn max_useful_parts(threads: u32, rows: UniformRows) -> u32 {
    (rows.len / (threads * ServingPlan::MIN_KEYS_PER_THREAD)).max(1)
}

/// Returns the number of blocks of a divided launch that work on each of `rows`. If `rows` are only some of
/// the problem's rows, the launch reserves up to half of its blocks for the others.
fn parts_per_split_row(shape: LaunchShape, rows: UniformRows, problem: &Problem) -> u32 {
    let blocks = u64::from(shape.blocks);
    let reserved_blocks = problem.num_segments.saturating_sub(rows.count).min(blocks / 2);
    (((blocks - reserved_blocks) / rows.count) as u32).clamp(1, max_useful_parts(shape.threads, rows))
}

/// Returns the work of the first step of a divided launch, in which each block adds up the lengths of all
/// rows.
pub(in crate::plan::family) fn row_assignment_work(
    launch: &SelectionLaunch,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let threads = launch.shape.threads.into();
    // The model counts each row's length as one key slot.
    let block = BlockWork { threads, key_slots: problem.num_segments as f64, ..BlockWork::default() };
    let load = SmLoad { waves: 1.0, blocks: 1.0 };
    // This step reads no keys and writes no items.
    let empty_row = UniformRows::new(problem, 1, 0);
    LaunchWork::new(Model::RowAssignment, block, load, empty_row, problem, limits)
}
