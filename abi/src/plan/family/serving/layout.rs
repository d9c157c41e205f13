//! The shared memory of a block, and what the kernel is told about it.

use super::estimate::{Path, time};
use super::{ServingVariant, blocks_at_once};
use crate::params::{Assignment, LaunchParams, ServingPlan, Start, UsualRows};
use crate::plan::{
    Demand, DeviceLimits, Family, KernelName, Launch, LaunchShape, Loads, Planner, SMEM_RESERVED_PER_BLOCK,
};
use crate::policy::ServingMemory;

/// Slots beyond `k` that a filter needs: for the keys that tie with its bound, and for those of the bound's bucket.
const MARGIN: u32 = 2112;
/// So many keys for each thread take one block less time than its cluster.
const KEYS_OF_LONE_THREAD: u32 = 24;
/// A filter gets more than that if there is room: so many slots, and so many for each item. A smaller sample then gives a bound that is tight enough.
const WANTED_SLOTS: u32 = 4096;
const WANTED_SLOTS_OF_ITEM: u32 = 6;
/// So many keys are held even by the variants that are to filter.
const ALWAYS_HELD: u32 = 8192;

/// A group of `width` blocks for each segment. None if a block cannot list or sort so many items.
pub(super) fn launch(
    (family, kernel): (Family, KernelName),
    threads: u32,
    width: u32,
    planner: &Planner,
    demand: &Demand,
) -> Option<Launch> {
    let (limits, k, is_ordered) = (&planner.limits, demand.items(), demand.sorts || demand.by_index);
    (demand.can_be_listed() && (!is_ordered || k <= 4 * threads)).then_some(())?;
    let blocks = i32::try_from(demand.num_segments.checked_mul(width.into())?).ok()? as u32;
    let buckets = (demand.usual_len() / 4).next_power_of_two().clamp(1024, 4096.min(8 * threads));
    let buckets = if planner.variant == ServingVariant::FewerBuckets { buckets / 4 } else { buckets };
    let memory = |capacity| ServingMemory::of(buckets, k, capacity, is_ordered.then_some(threads));
    let sharing =
        (DeviceLimits::THREADS_AT_ONCE / threads).min(blocks.div_ceil(limits.usable_by(width))).max(1);
    let room =
        |bytes: u32| (bytes / sharing).saturating_sub(memory(0).slots + SMEM_RESERVED_PER_BLOCK) / 32 * 4;

    // Adjacent keys need no index, and take half a place. A filter leaves memory to the L1 cache, through which the keys pass.
    let (share, most) = (demand.len().div_ceil(width), limits.smem_per_block_optin_bytes);
    let are_adjacent = demand.loads == Loads::Bulk && !demand.has_absent_keys;
    let for_all = if are_adjacent {
        (share + ServingMemory::PADDING).div_ceil(2)
    } else {
        share + if width > 1 { MARGIN } else { 0 }
    };
    let alone_len = KEYS_OF_LONE_THREAD * threads;
    let for_all = if demand.lengths_vary || width > 1 {
        for_all.max((demand.len().min(alone_len) / 2 + ServingMemory::PADDING).min(room(most)))
    } else {
        for_all
    };
    let holds = for_all <= room(most).max(k + MARGIN)
        && (!matches!(planner.variant, ServingVariant::Filters | ServingVariant::Misled)
            || share <= ALWAYS_HELD);
    let for_filter = room(most / 4 * 3).min(WANTED_SLOTS + WANTED_SLOTS_OF_ITEM * k).max(k + MARGIN);
    let capacity = if holds { for_all } else { for_filter }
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
    let runs_at_once = blocks / width <= limits.clusters_of(width, blocks_at_once(shape, limits));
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
    let time = time(shape, path, demand, limits);
    (shape.shared_bytes <= most)
        .then_some(Launch { serving: Some(plan), ..Launch::of(family, kernel, shape, params, share, time) })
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
