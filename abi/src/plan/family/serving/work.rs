//! What the time of a launch depends on.

use super::resident_blocks;
use crate::params::{Assignment, FastRows, ServingPlan, Start};
use crate::plan::cost::{BlockWork, Load, Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};

pub(in crate::plan::family) fn work(
    (shape, plan): (LaunchShape, &ServingPlan),
    rows: Rows,
    demand: &Demand,
    limits: &DeviceLimits,
) -> Work {
    let LaunchShape { threads, cluster_width: width, .. } = shape;
    let is_divided = plan.assignment == Assignment::Divided;
    let in_registers = threads * FastRows::KEYS_OF_THREAD;
    let fits_registers = rows.len <= width * in_registers;
    let is_fast = plan.start != Start::General && (fits_registers || plan.readers > 0);

    // On the fast path all blocks of a cluster take a row that one cannot have in its registers.
    let alone_len = if is_fast && !is_divided { in_registers } else { plan.alone_len };
    let parts = match rows.len > alone_len {
        true if is_divided => parts_of_split_row(shape, rows, demand),
        true => width,
        false => 1,
    };
    let is_split = is_divided && parts > 1;
    let share = rows.len.div_ceil(parts);
    let is_held = if is_fast { fits_registers } else { share <= plan.held && !demand.has_absent_keys };
    let model = match (is_fast, is_split, is_held) {
        (true, true, _) => Model::FastSplit,
        (true, false, true) => Model::FastHeld,
        (true, false, false) => Model::FastStreamed,
        (false, true, _) => Model::GeneralSplit,
        (false, false, true) => Model::GeneralHeld,
        (false, false, false) if demand.has_absent_keys => Model::GeneralMasked,
        (false, false, false) => Model::GeneralStreamed,
    };

    // The blocks of a cluster share a row's candidates and items. The last block of a split row has them all.
    let selecting_blocks = if is_split { 1.0 } else { f64::from(parts) };
    let sorted = f64::from(demand.sorted().min(rows.items));
    let mut block = BlockWork {
        threads: threads.into(),
        neighbours: (width - 1).into(),
        peers: (parts - 1).into(),
        keys: share.into(),
        items: f64::from(rows.items) / selecting_blocks,
        sorted,
        // The more items a thread sorts, the more of them share a bucket.
        comparisons: sorted * sorted / f64::from(threads),
        ..BlockWork::default()
    };
    if is_held && !is_split {
        // The first blocks of a cluster hold all that their registers can.
        block.slots = if is_fast { rows.len.min(in_registers) } else { share }.into();
    } else {
        let sample = if parts > 1 { plan.shared_sample } else { plan.sample };
        block.sampled = f64::from(rows.len) / f64::from(sample.step);
        block.candidates = f64::from(rows.len.min(sample.step * sample.rank)) / selecting_blocks;
        block.in_flight = (plan.readers * ServingPlan::RING_BYTES).into();
    }

    let resident = resident_blocks(shape, limits);
    let load = if is_divided {
        Load::of(rows.count * u64::from(parts), 1, resident, limits)
    } else {
        Load::of(rows.count, width, resident, limits)
    };
    Work::of(model, (block, load), rows, demand, limits)
}

/// The blocks of a divided launch that work on each of these rows. It keeps up to half of its blocks for the
/// other rows of the demand.
fn parts_of_split_row(shape: LaunchShape, rows: Rows, demand: &Demand) -> u32 {
    let blocks = u64::from(shape.blocks);
    let for_others = demand.num_segments.saturating_sub(rows.count).min(blocks / 2);
    let useful = rows.len / (shape.threads * ServingPlan::LEAST_KEYS_OF_THREAD);
    (((blocks - for_others) / rows.count) as u32).min(useful).max(1)
}

/// Each block of a divided launch first adds up the lengths of all rows.
pub(in crate::plan::family) fn work_of_division(
    launch: &Launch,
    demand: &Demand,
    limits: &DeviceLimits,
) -> Work {
    let threads = launch.shape.threads.into();
    let block = BlockWork { threads, slots: demand.num_segments as f64, ..BlockWork::default() };
    let load = Load { waves: 1.0, blocks: 1.0 };
    Work::of(Model::Division, (block, load), Rows::of(demand, 1, 0), demand, limits)
}
