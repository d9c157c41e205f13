//! Blocks that keep the keys within a bound from a sample, without clusters: one for each segment, or a
//! cooperative group.

use super::{Demand, DeviceLimits, Family, Launch, LaunchShape, Planner, Variant};
use crate::arith;
use crate::params::LaunchParams;
use crate::plan::CostModel;
use crate::policy::{GridMemory, GridPolicy, GridWorkspace, word_bytes};

#[allow(clippy::unnecessary_wraps, reason = "like every family's")]
pub(super) fn cooperative(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    Some(launch(demand, &planner.limits))
}

/// Plans a launch that fills the GPU, or a smaller one if there are too few segments or keys.
///
/// A block has room for as many candidates as a sample is expected to leave of the longest segment, with a
/// margin, or for as many as shared memory holds. Then the last block that finishes a segment can take all of
/// them.
#[must_use]
fn launch(demand: &Demand, limits: &DeviceLimits) -> Launch {
    let policy = GridPolicy::DEFAULT;
    let (word, len) = (word_bytes(demand.key_width), demand.usual_len().max(demand.items()));
    let (k, sorted) = (demand.items(), demand.sorted());
    // Segments beyond the limit of a launch would have more output than a GPU has memory.
    let groups = demand.num_segments.clamp(1, i32::MAX as u64) as u32;
    // A row is a vector of 16 bytes for each thread.
    let rows = arith::div_ceil(len as u64 * demand.key_width.bytes() as u64, 16 * policy.threads as u64);
    let members = arith::max(arith::min(limits.cooperating_blocks(groups as u64) as u64, rows), 1) as u32;

    // Items that one block sorts or lists pass through the buffer of the candidates.
    let least = policy.threads.max(if demand.has_options { k } else { sorted });
    // Unsorted items need no list. They get one unless it takes shared memory that the candidates need.
    let kept = policy.candidates(demand.key_width.bytes(), k, len) as u64;
    let needed = arith::min(kept, 4 * k as u64);
    let has_list = k <= GridPolicy::MAX_LISTED && room(policy, word, k, limits) >= needed;
    let listed = if has_list { k } else { sorted };
    // Blocks that have a multiprocessor each can afford a margin. With it the sample may count only the best
    // key of each thread.
    let expected = arith::min(3 * kept, len as u64);
    let expected = arith::min(expected, room(policy, word, listed, limits)) as u32;
    let candidates = if expected > least { expected } else { least };
    let kernel = kernel_of!(demand, "sampled_cooperative");
    let bytes = GridMemory::of(policy, word, candidates, listed).bytes;
    let shape = LaunchShape::of(groups * members, policy.threads, bytes);
    // Up to half of what a block keeps room for is a margin.
    let overflows = (kept / 2).max(k.into()) > u64::from(candidates) * u64::from(members);
    let CostModel { sampled_cooperative, unlisted_kilo_item, overflow_kib, .. } = limits.costs;
    let overflowing =
        if overflows { overflow_kib * u64::from(len) * u64::from(demand.key_width.bytes()) } else { 0 };
    let of_wave = (overflowing + unlisted_kilo_item * u64::from(k - if has_list { k } else { 0 }))
        / 1024
        / u64::from(members);
    let waves = demand.num_segments.div_ceil(limits.multiprocessors.max(1).into());
    let time = sampled_cooperative
        .time(demand, limits, candidates / members, [members, 1, limits.multiprocessors])
        .saturating_add(waves.saturating_mul(of_wave));
    let workspace = GridWorkspace::of(policy, word, groups, members, candidates);
    let params = LaunchParams { groups, members, candidates, listed, ..LaunchParams::NONE };
    Launch {
        is_cooperative: members > 1,
        workspace_bytes: workspace.bytes(),
        zeroed_bytes: workspace.zeroed_bytes(),
        ..Launch::of(Family::SampledCooperative, kernel, shape, params, candidates, time)
    }
}

/// The most candidates that fit the shared memory of a block beside a list of `listed` items.
const fn room(policy: GridPolicy, word_bytes: u32, listed: u32, limits: &DeviceLimits) -> u64 {
    let without = GridMemory::of(policy, word_bytes, 0, listed).bytes + 16;
    (limits.smem_per_block_optin_bytes.saturating_sub(without) / if word_bytes > 4 { 12 } else { 8 }) as u64
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    pub(in crate::plan::family) fn demand(segments: u64, size: u64, k: u64, sorts: bool) -> Demand {
        Demand { sorts, ..Demand::rows(KeyWidth::W32, segments, size, k) }
    }

    #[test]
    fn each_segment_has_a_group() {
        let blocks = |segments| {
            let plan = launch(&demand(segments, 1 << 20, 2048, true), &DeviceLimits::H200);
            (plan.params.groups, plan.params.members)
        };
        assert_eq!([3, 67, 5000].map(blocks), [(3, 44), (67, 1), (5000, 1)]);
    }

    /// With 99 KiB a list of 4,096 items would leave room for fewer than 4,096 candidates, so that every
    /// segment would be read again.
    #[test]
    fn candidates_come_before_the_list() {
        let demand = Demand { key_width: KeyWidth::W64, ..demand(512, 1 << 17, 4096, false) };
        let small = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, ..DeviceLimits::H200 };
        let plan = launch(&demand, &small);
        assert!(plan.params.listed == 0 && plan.block_keys > 7000, "{plan:?}");
        assert_eq!(launch(&demand, &DeviceLimits::H200).params.listed, 4096);
    }
}
