//! The serving kernel: a block or a cluster for each segment, or a divided launch. It is made for lengths on
//! the device and options.

mod estimate;
mod layout;

use super::{Demand, DeviceLimits, Form, Launch, LaunchShape, Planner, Variant, warp};
use crate::params::{Assignment, LaunchParams, ServingPlan, Start};
use crate::policy::ServingMemory;

/// Up to this mean length each segment is offered to a warp first. With a greater mean many segments are too
/// long for a warp.
const MEAN_OF_WARPS: u64 = ServingPlan::WARP_LEN as u64 / 2;
/// The segments for each multiprocessor from which on that is worth a launch.
const SEGMENTS_FOR_WARPS: u64 = 8;
/// The most rows whose lengths every block adds up.
const MAX_DIVIDED_ROWS: u64 = 8192;

/// Choices of the serving kernel that only a measurement can judge. All but the first two leave out the usual
/// path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingVariant {
    /// What the library does.
    Usual,
    /// No key is loaded before the length of its row is known.
    AfterLength,
    /// The general path as it is.
    General,
    /// A block streams more than 8,192 keys, even if it could hold them.
    Streams,
    /// The same, with a sample that misleads in every other attempt. For tests.
    Misled,
}

/// With blocks of `T` threads.
pub(super) fn launch<const T: u32>(one: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Variant { family, width, form, .. } = one;
    let kernel = match (T, width) {
        (256, 1) => kernel_for!(demand.key_width, "serving", "_t256"),
        (512, 1) => kernel_for!(demand.key_width, "serving", "_t512"),
        (_, 1) => kernel_for!(demand.key_width, "serving", "_t1024"),
        (256, _) => kernel_for!(demand.key_width, "serving_cluster", "_t256"),
        (512, _) => kernel_for!(demand.key_width, "serving_cluster", "_t512"),
        _ => kernel_for!(demand.key_width, "serving_cluster", "_t1024"),
    };
    // Unlike the kernels that gather, this one takes more than the portable width.
    let widest = planner.limits.max_cluster_width.min(planner.policy.max_cluster_width.unwrap_or(width));
    (width == 1 || width <= widest && planner.gathering_width(demand).is_some()).then_some(())?;
    let serving_variant = match form {
        Form::Late => ServingVariant::AfterLength,
        Form::Streamed => ServingVariant::Streams,
        _ => planner.serving_variant,
    };
    let (rows, is_usual, is_divided) = (demand.num_segments, form == Form::Usual, form == Form::Divided);
    let (shape, plan) =
        layout::launch(T, width, is_divided, &Planner { serving_variant, ..*planner }, demand)?;
    // A block lists its rows, and adds up the lengths of all in 32 bits.
    let most_rows = MAX_DIVIDED_ROWS.min(u64::from(shape.blocks) * u64::from(ServingMemory::MAX_ROWS - 1));
    let are_few = rows <= most_rows && rows * u64::from(demand.len()) < 1 << 41;
    (!is_divided || are_few && demand.len() > plan.alone_len && shape.blocks > 1).then_some(())?;
    let slabs = if is_divided { rows.min((shape.blocks / 2).into()) } else { 0 };
    let counter_bytes = if is_divided { ServingPlan::counter_bytes(slabs) } else { 0 };
    let [time, mixed_time] = estimate::times(shape, &plan, demand, &planner.limits);
    let params = LaunchParams { groups: shape.blocks / width, members: width, ..LaunchParams::NONE };
    let divides = is_divided && (demand.lengths_vary || planner.gathering_width(demand).is_none());
    // Small blocks have too few warps to keep a stream going. And no call was timed that a warp serves fast.
    let is_small = T < 512
        && demand.mean_length.unwrap_or(demand.max_segment_size) > (width * plan.held).into()
        || demand.len() <= ServingPlan::WARP_LEN && demand.items() <= warp::FEW_ITEMS && !demand.by_magnitude;
    Some(Launch {
        serving: Some(plan),
        workspace_bytes: counter_bytes + slabs * 8 * u64::from(plan.slab),
        zeroed_bytes: counter_bytes,
        mixed_time,
        is_trusted: if planner.forced.is_some() { is_usual } else { (is_usual || divides) && !is_small },
        ..Launch::of(family, kernel, shape, params, demand.len().div_ceil(width), time)
    })
}

/// Whether the launch may compete for a plain call: every row takes the usual path, which is the one that was
/// timed. The estimates of the other kernels for `short` rows are guesses that hold only beside each other,
/// so there all rows must also run at once.
pub(crate) fn suits_plain_call(launch: &Launch, demand: &Demand, short: bool) -> bool {
    match launch.serving.map(|plan| plan.start) {
        Some(Start::Early) => demand.len() > ServingPlan::WARP_LEN,
        Some(Start::AfterLength) => !short,
        Some(Start::General) | None => false,
    }
}

/// If most rows are short, a launch of warps that takes these from a launch of single `blocks`. Few are left
/// then, so a block looks at several.
pub(crate) fn warps_before(blocks: &mut Launch, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let has_short_rows = demand.mean_length.is_some_and(|mean| mean <= MEAN_OF_WARPS && !demand.by_magnitude)
        && demand.num_segments / SEGMENTS_FOR_WARPS >= planner.limits.multiprocessors.into();
    let plan = blocks.serving.as_mut().filter(|_| has_short_rows && blocks.shape.cluster_width == 1)?;
    let warps = warp::by_length(planner, demand)?;
    plan.least_len = ServingPlan::WARP_LEN + 1;
    if plan.assignment == Assignment::Own {
        let rows =
            (blocks.shape.blocks / (4 * planner.limits.multiprocessors)).clamp(1, ServingMemory::MAX_ROWS);
        (plan.assignment, plan.rows_at_once, blocks.shape.blocks) =
            (Assignment::ByLength, rows, blocks.shape.blocks.div_ceil(rows));
    }
    Some(warps)
}

fn blocks_at_once(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    (1..=DeviceLimits::THREADS_AT_ONCE / shape.threads)
        .rfind(|&blocks| limits.have_room(blocks, shape.shared_bytes))
        .unwrap_or(1)
}
