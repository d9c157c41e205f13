//! The shared memory of a block, and what the kernel is told about it.

use super::{ServingVariant, blocks_at_once};
use crate::params::{Assignment, Sample, ServingPlan, Start, UsualRows};
use crate::plan::{Demand, DeviceLimits, LaunchShape, Loads, Planner, SMEM_RESERVED_PER_BLOCK as RESERVED};
use crate::policy::ServingMemory;

/// Up to so many keys for each thread, one block that holds them takes less time than a stream or a cluster.
const KEYS_OF_LONE_THREAD: u32 = 24;
/// So many keys are held even by the variants that are to stream.
const ALWAYS_HELD: u32 = 8192;
/// The steps of the densest sample that is taken, and of the one that a block must have room for.
const LEAST_STEP: u32 = 8;
const ROOMY_STEP: u32 = 12;
/// Fewer blocks share a multiprocessor if fewer of its warps would stream. Each has 4 KiB in flight.
const LEAST_READERS: u32 = 24;
/// A turn, in words of one half of the slots.
const TURN: u32 = ServingPlan::TURN_BYTES / 4;

/// A launch with clusters of `width` blocks for each segment, or a divided one. None if a block cannot list
/// or sort so many items.
pub(super) fn launch(
    threads: u32,
    width: u32,
    is_divided: bool,
    planner: &Planner,
    demand: &Demand,
) -> Option<(LaunchShape, ServingPlan)> {
    let (limits, len, k) = (&planner.limits, demand.len(), demand.items());
    let (most, is_ordered) = (limits.smem_per_block_optin_bytes, demand.sorts || demand.by_index);
    (demand.can_be_listed() && (!is_ordered || k <= 4 * threads)).then_some(())?;
    let blocks = i32::try_from(demand.num_segments.checked_mul(width.into())?).ok()? as u32;
    let sharing = DeviceLimits::THREADS_AT_ONCE / threads;
    let sharing =
        if is_divided { sharing } else { sharing.min(blocks.div_ceil(limits.usable_by(width))).max(1) };
    let memory = |buckets, capacity| ServingMemory::of(buckets, k, capacity, is_ordered.then_some(threads));
    let of_block = |sharing: u32| ((most + RESERVED) / sharing).saturating_sub(RESERVED);
    let room = |buckets, sharing| of_block(sharing).saturating_sub(memory(buckets, 0).slots) / 32 * 4;

    // Held keys need no index, and take half a place.
    let (share, are_adjacent) = (len.div_ceil(width), demand.loads == Loads::Bulk && !demand.has_absent_keys);
    let streams = matches!(planner.serving_variant, ServingVariant::Streams | ServingVariant::Misled);
    let held = if streams { ALWAYS_HELD } else { KEYS_OF_LONE_THREAD * threads };
    let for_held = |keys: u32| (keys + ServingMemory::PADDING).div_ceil(2);
    let buckets = (demand.usual_len() / 4).next_power_of_two().clamp(1024, 4096.min(8 * threads));
    let holds = are_adjacent && !is_divided && share <= held && for_held(share) <= room(buckets, 1);

    // The slots that the candidates of a sample need in all blocks together, and in one of a cluster, whose
    // shares differ.
    let (turn_keys, sample) = (ServingPlan::TURN_BYTES / demand.key_width.bytes(), |step| sample(k, step));
    let needs = |step| needs(sample(step), threads, turn_keys).min(len);
    let of_member = |all: u32, width: u32| if width > 1 { all * 4 / 3 / width + turn_keys } else { all };
    let (buckets, capacity, readers) = if holds {
        (buckets, for_held(share).max(for_held(len.min(held)).min(room(buckets, sharing))), 0)
    } else {
        let warps = if demand.loads == Loads::Bulk { (threads / 32).min(len.div_ceil(turn_keys)) } else { 0 };
        let (least, wanted) = (of_member(needs(ROOMY_STEP), width), (4096 + 6 * k).min(len));
        let readers = |sharing| warps.min(room(1024, sharing).saturating_sub(least) / TURN);
        let is_enough = |&sharing: &u32| {
            room(1024, sharing) >= least && readers(sharing) >= warps.min(LEAST_READERS / sharing)
        };
        let sharing = (1..=sharing).rfind(is_enough).unwrap_or(1);
        let useful = (wanted + readers(sharing) * TURN).max(for_held(len.min(held)));
        (1024, room(1024, sharing).min(useful).max(least), readers(sharing))
    };
    // The usual path keeps a page entry for each thread there.
    let capacity = capacity.max(threads / 2).next_multiple_of(4);
    let (candidates, held) = (capacity - readers * TURN, held.min(2 * capacity - ServingMemory::PADDING));
    // A round of a sample takes no longer than a part of one, and four rounds are in flight together.
    let fitted = |fits: &dyn Fn(u32) -> bool| {
        let round = demand.usual_len().div_ceil(4 * threads);
        let mut step = round.min(128).max(round / 4).clamp(LEAST_STEP, 4096);
        while step > LEAST_STEP && !fits(needs(step)) {
            step -= step / 8;
        }
        let misleads = planner.serving_variant == ServingVariant::Misled;
        if misleads { Sample { step, rank: k / step + 1 } } else { sample(step) }
    };
    let shared_sample =
        fitted(&|all| of_member(all, width.max(2)) <= candidates && (!is_divided || all <= capacity));

    let memory = memory(buckets, capacity);
    let mut shape = LaunchShape { blocks, threads, shared_bytes: memory.bytes, cluster_width: width };
    let resident = blocks_at_once(shape, limits);
    if is_divided {
        shape.blocks = (limits.multiprocessors * resident).min(ServingPlan::MAX_BLOCKS);
    }
    // The peers of a row that one block has in its registers leave at once, so the general path must not need
    // them either.
    let (in_registers, alone_len) =
        (threads * UsualRows::KEYS_OF_THREAD, if are_adjacent { held } else { held.min(candidates) });
    let may_be_usual = demand.has_usual_rows
        && are_adjacent
        && !is_ordered
        && (demand.lengths_vary || share <= in_registers)
        && (width == 1 || alone_len >= in_registers.min(len));
    // Early loads are in vain for a row that is streamed, and in a later wave they delay those of other rows.
    let loads_early = share <= in_registers && blocks / width <= limits.clusters_of(width, resident);
    let start = match planner.serving_variant {
        _ if is_divided || !may_be_usual => Start::General,
        ServingVariant::Usual if loads_early => Start::Early,
        ServingVariant::Usual | ServingVariant::AfterLength => Start::AfterLength,
        _ => Start::General,
    };
    let plan = ServingPlan {
        assignment: if is_divided { Assignment::Divided } else { Assignment::Own },
        start,
        rows_at_once: blocks.div_ceil(threads),
        least_len: 0,
        alone_len,
        held,
        capacity,
        readers,
        slab: if is_divided { (2 * needs(shared_sample.step)).next_multiple_of(4).min(capacity) } else { 0 },
        buckets,
        sample: fitted(&|all| all <= candidates),
        shared_sample,
        memory,
    };
    (shape.shared_bytes <= most).then_some((shape, plan))
}

/// The count of the `k` best in a sample is Poisson's. The rank has four standard deviations to spare.
fn sample(k: u32, step: u32) -> Sample {
    Sample { step, rank: (k + 4 * (k * step).isqrt()) / step + 4 }
}

/// The candidates that it leaves, with as much to spare, or a turn of ties. The search for the bound has some
/// slack, and sampled keys share columns.
fn needs(Sample { step, rank }: Sample, threads: u32, turn_keys: u32) -> u32 {
    (rank + Sample::slack(rank) + rank * rank / (6 * threads)) * step
        + ((4 * rank.isqrt() + 6) * step).max(turn_keys + step)
}
