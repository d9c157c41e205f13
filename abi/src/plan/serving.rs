//! The serving kernel: a block or a cluster for each segment, for lengths on the device and options.

use super::{Demand, DeviceLimits, Family, KernelName, Launch, LaunchShape, Loads, Planner, ServingCosts};
use crate::params::{Assignment, LaunchParams, ServingPlan, Start, UsualRows};
use crate::policy::{GridPolicy, ServingMemory};

/// The threads that a multiprocessor has registers for.
const THREADS_AT_ONCE: u32 = 1024;
/// The most rows whose lengths every block adds up.
const MAX_ROWS_TO_SHARE: u64 = 8192;
/// Slots beyond `k` that a filter needs: for the keys that tie with its bound, and for those of the bound's bucket.
const MARGIN: u32 = 2112;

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

pub(super) fn by_block<const THREADS: u32>(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (family, kernel) = match THREADS {
        256 => (Family::ServingSmall, kernel_for!(demand.key_width, "serving", "_t256")),
        512 => (Family::Serving, kernel_for!(demand.key_width, "serving", "_t512")),
        _ => (Family::ServingLarge, kernel_for!(demand.key_width, "serving", "_t1024")),
    };
    launch((family, kernel), THREADS, 1, planner, demand)
}

/// The width that takes the least time by estimate.
pub(super) fn by_cluster<const THREADS: u32>(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let of_width = |width| cluster(THREADS, width, planner, demand);
    let widths = [2, 4, 8, 16].into_iter().filter(|&width| planner.policy.tries_width(width));
    // One row must not take much longer than it would in the widest cluster.
    let least =
        (1 << planner.gathering_width(demand)?.ilog2()).min(demand.len().div_ceil(ServingPlan::NEVER_LONG));
    let is_any_enough = !demand.lengths_vary || planner.policy.forced_width.is_some();
    widths
        .filter(|&width| is_any_enough || width >= least)
        .filter_map(of_width)
        .min_by_key(|launch| launch.time)
}

fn cluster(threads: u32, width: u32, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let kind = match threads {
        256 => (Family::ServingClusterSmall, kernel_for!(demand.key_width, "serving_cluster", "_t256")),
        512 => (Family::ServingCluster, kernel_for!(demand.key_width, "serving_cluster", "_t512")),
        _ => (Family::ServingClusterLarge, kernel_for!(demand.key_width, "serving_cluster", "_t1024")),
    };
    // Unlike the kernels that gather, this one takes more than the portable width.
    let widest = planner.limits.max_cluster_width.min(planner.policy.max_cluster_width.unwrap_or(width));
    planner.gathering_width(demand).filter(|_| width <= widest)?;
    launch(kind, threads, width, planner, demand)
}

/// Makes a launch of single blocks leave the long rows to clusters, and returns the launch of the clusters. None if no row can be long.
pub(super) fn of_long_rows(blocks: &mut Launch, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Planner { limits, .. } = planner;
    let may_be_long = demand.lengths_vary
        && demand.len() > ServingPlan::NEVER_LONG
        && demand.num_segments <= MAX_ROWS_TO_SHARE;
    let width = planner
        .gathering_width(demand)
        .filter(|&width| may_be_long && width > 1 && blocks.shape.cluster_width == 1)?;
    let demand = &Demand { mean_length: None, ..*demand };
    let mut long =
        [512, 1024].into_iter().find_map(|threads| cluster(threads, 1 << width.ilog2(), planner, demand))?;
    let width = long.shape.cluster_width;
    long.shape.blocks = (limits.usable_by(width) * blocks_at_once(long.shape, limits) / width).max(1) * width;
    long.serving.as_mut()?.assignment = Assignment::ByLength;
    blocks.serving.as_mut()?.never_long = ServingPlan::NEVER_LONG;
    // If all rows are full, one of the two launches finds nothing to do.
    let are_long = 3 * demand.num_segments < 2 * u64::from(limits.multiprocessors);
    blocks.time = Some(if are_long { long.time } else { blocks.time }? + limits.costs.serving.launch);
    Some(long)
}

/// Makes a launch of single blocks take only the rows that are too long for a warp. Few are, so a block looks at several.
pub(super) fn behind_warps(mut blocks: Launch, limits: &DeviceLimits) -> Option<Launch> {
    let rows_of_block =
        (blocks.shape.blocks / (4 * limits.multiprocessors)).clamp(1, ServingMemory::MAX_ROWS);
    blocks.shape.blocks = blocks.shape.blocks.div_ceil(rows_of_block);
    blocks.serving = Some(ServingPlan { assignment: Assignment::ByLength, rows_of_block, ..blocks.serving? });
    Some(blocks)
}

/// A group of `width` blocks for each segment. None if a block cannot list or sort so many items.
fn launch(
    (family, kernel): (Family, KernelName),
    threads: u32,
    width: u32,
    planner: &Planner,
    demand: &Demand,
) -> Option<Launch> {
    let (limits, k, is_ordered) = (&planner.limits, demand.items(), demand.sorts || demand.by_index);
    (demand.has_all_forms() && k <= if is_ordered { 4 * threads } else { GridPolicy::MAX_LISTED })
        .then_some(())?;
    let blocks = i32::try_from(demand.num_segments.checked_mul(width.into())?).ok()? as u32;
    let buckets = (demand.usual_len() / 4).next_power_of_two().clamp(1024, 4096.min(8 * threads));
    let buckets = if planner.variant == ServingVariant::FewerBuckets { buckets / 4 } else { buckets };
    let memory = |capacity| ServingMemory::of(buckets, k, capacity, is_ordered.then_some(threads));
    let sharing = (THREADS_AT_ONCE / threads).min(blocks.div_ceil(limits.usable_by(width))).max(1);
    let room = |bytes: u32| (bytes / sharing).saturating_sub(memory(0).slots + 1024) / 32 * 4;

    // Adjacent keys need no index, and take half a place. A filter leaves memory to the L1 cache, through which the keys pass.
    let (share, most) = (demand.len().div_ceil(width), limits.smem_per_block_optin_bytes);
    let are_adjacent = demand.loads == Loads::Bulk && !demand.has_absent_keys;
    let for_all = if are_adjacent {
        (share + ServingMemory::PADDING).div_ceil(2)
    } else {
        share + if width > 1 { MARGIN } else { 0 }
    };
    // So many keys take one block less time than its cluster.
    let alone_len = 24 * threads;
    let for_all = if demand.lengths_vary || width > 1 {
        for_all.max((demand.len().min(alone_len) / 2 + ServingMemory::PADDING).min(room(most)))
    } else {
        for_all
    };
    let holds = for_all <= room(most).max(k + MARGIN)
        && (!matches!(planner.variant, ServingVariant::Filters | ServingVariant::Misled) || share <= 8192);
    let capacity = if holds { for_all } else { room(most / 4 * 3).min(4096 + 6 * k).max(k + MARGIN) }
        // The usual path keeps a page entry for each thread there.
        .max(threads / 2)
        .next_multiple_of(4);
    // The blocks of a cluster have like shares of the keys within a bound.
    let (sample_step, sample_rank) =
        sample(k, demand.usual_len() / (threads * width / 2), capacity * (width / 2).max(1));
    let sample_rank =
        if planner.variant == ServingVariant::Misled { k / sample_step + 1 } else { sample_rank };
    let alone_len =
        (if are_adjacent { 2 * capacity - ServingMemory::PADDING } else { capacity }).min(alone_len);
    let shape = LaunchShape { blocks, threads, shared_bytes: memory(capacity).bytes, cluster_width: width };
    // The peers of a row that one block has in its registers leave at once, so the general path must not need them either.
    let in_registers = threads * UsualRows::KEYS_OF_THREAD;
    let may_be_usual = are_adjacent
        && !is_ordered
        && (demand.lengths_vary || share <= in_registers)
        && (width == 1 || alone_len >= in_registers.min(demand.len()));
    let runs_at_once = blocks <= limits.usable_by(width) * blocks_at_once(shape, limits);
    let start = match planner.variant {
        ServingVariant::Usual if may_be_usual && runs_at_once => Start::Early,
        ServingVariant::Usual | ServingVariant::AfterLength if may_be_usual => Start::AfterLength,
        _ => Start::General,
    };
    let plan = ServingPlan {
        assignment: Assignment::Own,
        start,
        rows_of_block: 1,
        never_long: u32::MAX,
        multiprocessors: limits.multiprocessors.min(ServingMemory::MAX_ROWS),
        length_shift: (demand.num_segments.saturating_mul(demand.len().into()) | 1)
            .ilog2()
            .saturating_sub(29),
        alone_len,
        capacity,
        buckets,
        has_gap: (planner.variant != ServingVariant::WholeRange).into(),
        sample_step,
        sample_rank,
        memory: memory(capacity),
    };
    let params = LaunchParams { groups: blocks / width, members: width, ..LaunchParams::NONE };
    let path = if start != Start::General && share <= in_registers && demand.mean_length.is_none() {
        Path::Usual
    } else if holds {
        Path::Holds
    } else {
        Path::Filters { kept: sample_step * sample_rank, sampled: demand.usual_len() / sample_step }
    };
    let time = Some(time(shape, path, demand, limits));
    (shape.shared_bytes <= most).then_some(Launch {
        time,
        serving: Some(plan),
        ..Launch::of(family, kernel, shape, params, share)
    })
}

/// The step of a sample, at most `wanted`, and the rank of its key that bounds the `k` best. Both counts are Poisson's, and have four standard
/// deviations to spare: that of the `k` best in the sample, and that of the keys within the bound, for which there is `room`.
fn sample(k: u32, wanted: u32, room: u32) -> (u32, u32) {
    let rank = |step: u32| (k + 4 * (k * step).isqrt()) / step + 4;
    let fits = |step: u32| (rank(step) * 9 / 8 + 4 * rank(step).isqrt() + 6) * step <= room;
    let mut step = wanted.clamp(16, 4096);
    while step > 8 && !fits(step) {
        step -= step / 8;
    }
    (step, rank(step))
}

fn blocks_at_once(shape: LaunchShape, limits: &DeviceLimits) -> u32 {
    (1..=THREADS_AT_ONCE / shape.threads)
        .rfind(|&blocks| limits.have_room(blocks, shape.shared_bytes))
        .unwrap_or(1)
}

/// The way of a full row through the kernel.
#[derive(Clone, Copy)]
enum Path {
    Usual,
    Holds,
    /// With the keys that the filter leaves, and those of its sample.
    Filters {
        kept: u32,
        sampled: u32,
    },
}

/// What a launch takes by estimate if all rows are full, in nanoseconds.
fn time(shape: LaunchShape, path: Path, demand: &Demand, limits: &DeviceLimits) -> u64 {
    let ServingCosts {
        launch,
        search,
        exchange,
        batch,
        kilo_thread,
        usual_kilo_thread,
        kilo_slot,
        kilo_key,
        kilo_item,
        mebibyte,
    } = limits.costs.serving;
    let [threads, width, len] = [shape.threads, shape.cluster_width, demand.usual_len()].map(u64::from);
    let (searches, kilo_thread, of_keys, sampled) = match path {
        Path::Usual => (1, usual_kilo_thread, len * kilo_key, 0),
        Path::Holds => (1, kilo_thread, len * kilo_slot, 0),
        Path::Filters { kept, sampled } => {
            (2, kilo_thread, len * kilo_key + 3 * u64::from(kept + sampled) * kilo_slot, sampled.into())
        }
    };
    let of_row = of_keys + u64::from(demand.items()) * kilo_item;
    let kilo_thread = if width > 1 { kilo_thread * 4 / 3 } else { kilo_thread };
    let of_block = (searches * threads * kilo_thread + of_row / width) / 1024;
    let blocks = u64::from(shape.blocks.div_ceil(limits.usable_by(shape.cluster_width))).max(1);
    let at_once = blocks.min(blocks_at_once(shape, limits).into());
    // Few warps cannot keep a multiprocessor busy.
    let busy = if let Path::Usual = path {
        (len / width).div_ceil(UsualRows::KEYS_OF_THREAD.into()).max(256)
    } else {
        threads
    };
    let computing = blocks.saturating_mul(of_block + of_block * 256 / (at_once * busy));
    // The memory sends 64 bytes for a sampled key.
    let (bytes, waves) = (len * u64::from(demand.key_width.bytes()) + 64 * sampled, blocks.div_ceil(at_once));
    let of_device = (demand.num_segments.saturating_mul((bytes * mebibyte) >> 10) >> 10).saturating_mul(132)
        / u64::from(limits.multiprocessors);
    let reading = of_device.max(waves.saturating_mul(batch * bytes / (64 * threads * width)));
    let waiting = searches * (search + exchange * u64::from(width.ilog2() + 2) * u64::from(width > 1));
    // Blocks that share a multiprocessor wait while the others work, and so do the warps of a filter.
    let apart = computing.min(reading) / (2 * at_once + searches - 2);
    (launch + waiting * blocks.div_ceil(at_once * at_once))
        .saturating_add(computing.max(reading))
        .saturating_add(apart)
}
