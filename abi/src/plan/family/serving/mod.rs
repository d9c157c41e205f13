//! The serving kernel: a block or a cluster for each segment, for lengths on the device and options.

mod estimate;
mod layout;

use super::{Candidate, Demand, DeviceLimits, Family, Form, GUESSED, Launch, LaunchShape, Planner, warp};
use crate::params::{Assignment, ServingPlan};
use crate::policy::ServingMemory;

/// Up to this mean length each segment is offered to a warp first. With a greater mean many segments are too long for a warp.
const MEAN_OF_WARPS: u64 = ServingPlan::WARP_LEN as u64 / 2;
/// The segments for each multiprocessor from which on that is worth a launch.
const SEGMENTS_FOR_WARPS: u64 = 8;
/// The most rows whose lengths every block adds up.
const MAX_ROWS_TO_SHARE: u64 = 8192;

/// Choices of the serving kernel that only a measurement can judge. All but the first two leave out the usual path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingVariant {
    /// What the library does.
    Usual,
    /// No key is loaded before the length of its row is known.
    AfterLength,
    /// The general path as it is.
    General,
    /// A quarter of the buckets: less to clear and to add up, and more keys to rank.
    FewerBuckets,
    /// The buckets divide the whole range of the keys evenly, also around zero.
    WholeRange,
    /// A block of more than 8,192 keys samples and filters, even if it could hold them.
    Filters,
    /// The same, with a sample that misleads in every other attempt. For tests.
    Misled,
}

pub(super) fn launch<const THREADS: u32>(
    Candidate { family, width, form, .. }: Candidate,
    planner: &Planner,
    demand: &Demand,
) -> Option<Launch> {
    let kernel = match (THREADS, width) {
        (256, 1) => kernel_for!(demand.key_width, "serving", "_t256"),
        (512, 1) => kernel_for!(demand.key_width, "serving", "_t512"),
        (_, 1) => kernel_for!(demand.key_width, "serving", "_t1024"),
        (256, _) => kernel_for!(demand.key_width, "serving_cluster", "_t256"),
        (512, _) => kernel_for!(demand.key_width, "serving_cluster", "_t512"),
        _ => kernel_for!(demand.key_width, "serving_cluster", "_t1024"),
    };
    // Unlike the kernels that gather, this one takes more than the portable width.
    let widest = planner.limits.max_cluster_width.min(planner.policy.max_cluster_width.unwrap_or(width));
    let gathering =
        if width == 1 { 1 } else { planner.gathering_width(demand).filter(|_| width <= widest)? };
    let variant = match form {
        Form::Late => ServingVariant::AfterLength,
        Form::Streamed => ServingVariant::Filters,
        _ => planner.variant,
    };
    // The estimates are for full rows. Among short ones, a long row must not take much longer than it would in the widest cluster.
    let least = (1 << gathering.ilog2()).min(demand.len().div_ceil(ServingPlan::NEVER_LONG));
    let is_trusted = form == Form::Usual && (width >= least || !demand.lengths_vary);
    Some(Launch {
        is_trusted,
        ..layout::launch((family, kernel), THREADS, width, &Planner { variant, ..*planner }, demand)?
    })
}

/// The launches behind `first` if rows are assigned by their length: warps go `first` for short ones, and clusters take long ones.
pub(in crate::plan) fn further(
    first: &mut Launch,
    planner: &Planner,
    demand: &Demand,
) -> [Option<Launch>; 2] {
    let long = of_long_rows(first, planner, demand);
    let has_short_rows = demand.mean_length.is_some_and(|mean| mean <= MEAN_OF_WARPS)
        && demand.num_segments / SEGMENTS_FOR_WARPS >= planner.limits.multiprocessors.into()
        && first.shape.cluster_width == 1;
    let Some(warps) = warp::by_length(planner, demand).filter(|_| has_short_rows) else {
        return [None, long];
    };
    let time = first.time.saturating_mul(GUESSED.behind_warps_percent) / 100;
    [behind_warps(core::mem::replace(first, Launch { time, ..warps }), &planner.limits), long]
}

/// Makes a launch of single blocks leave the long rows to clusters, and returns the launch of the clusters. None if no row can be long.
fn of_long_rows(blocks: &mut Launch, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Planner { limits, .. } = planner;
    let may_be_long = demand.lengths_vary
        && demand.len() > ServingPlan::NEVER_LONG
        && demand.num_segments <= MAX_ROWS_TO_SHARE;
    let width = planner
        .gathering_width(demand)
        .filter(|&width| may_be_long && width > 1 && blocks.shape.cluster_width == 1)?;
    let demand = &Demand { mean_length: None, ..*demand };
    let cluster = |family| {
        Candidate { family, width: 1 << width.ilog2(), form: Form::Usual, is_around: false }
            .launch(planner, demand)
    };
    let mut long = cluster(Family::ServingCluster).or_else(|| cluster(Family::ServingClusterLarge))?;
    let width = long.shape.cluster_width;
    long.shape.blocks = (limits.usable_by(width) * blocks_at_once(long.shape, limits) / width).max(1) * width;
    long.serving.as_mut()?.assignment = Assignment::ByLength;
    blocks.serving.as_mut()?.never_long = ServingPlan::NEVER_LONG;
    // If all rows are full, one of the two launches finds nothing to do.
    let are_long = 3 * demand.num_segments < 2 * u64::from(limits.multiprocessors);
    blocks.time =
        if are_long { long.time } else { blocks.time }.saturating_add(limits.costs.serving.launch / 2);
    Some(long)
}

/// Makes a launch of single blocks take only the rows that are too long for a warp. Few are, so a block looks at several.
fn behind_warps(mut blocks: Launch, limits: &DeviceLimits) -> Option<Launch> {
    let rows_of_block =
        (blocks.shape.blocks / (4 * limits.multiprocessors)).clamp(1, ServingMemory::MAX_ROWS);
    blocks.shape.blocks = blocks.shape.blocks.div_ceil(rows_of_block);
    blocks.serving = Some(ServingPlan { assignment: Assignment::ByLength, rows_of_block, ..blocks.serving? });
    Some(blocks)
}

fn blocks_at_once(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    (1..=DeviceLimits::THREADS_AT_ONCE / shape.threads)
        .rfind(|&blocks| limits.have_room(blocks, shape.shared_bytes))
        .unwrap_or(1)
}
