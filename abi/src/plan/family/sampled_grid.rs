//! Blocks that keep the keys within a bound from a sample, without clusters: one for each segment, or a
//! cooperative group.

use super::{Demand, DeviceLimits, Family, Form, Launch, LaunchShape, ReadLaunch};
use crate::params::LaunchParams;
use crate::plan::GUESSED;
use crate::policy::{GridMemory, GridPolicy, GridWorkspace, word_bytes};

const POLICY: GridPolicy = GridPolicy::DEFAULT;

/// Plans a launch that fills the GPU, or a smaller one if there are too few segments or keys. It serves every
/// demand.
pub(super) fn launch(form: Form, demand: &Demand, limits: &DeviceLimits) -> Launch {
    let word = word_bytes(demand.key_width);
    // Segments beyond the limit of a launch would have more output than a GPU has memory.
    let groups = demand.num_segments.clamp(1, i32::MAX as u64) as u32;
    // In a round each thread reads a vector of 16 bytes.
    let rounds = segment_bytes(demand).div_ceil(16 * u64::from(POLICY.threads));
    // To find the k-th key, each member takes two places of a buffer that has one for each thread.
    let most = limits.cooperating_blocks(groups.into()).min(POLICY.threads / 2);
    let members = u64::from(most).min(rounds).max(1) as u32;
    let buffers = Buffers::of(demand, limits);
    let Buffers { candidates, listed, .. } = buffers;

    let kernel = kernel_of!(demand, "sampled_cooperative");
    let shared_bytes = GridMemory::of(POLICY, word, candidates, listed).bytes;
    let shape = LaunchShape::of(groups * members, POLICY.threads, shared_bytes);
    let partitions = form == Form::Partition;
    let params = LaunchParams {
        groups,
        members,
        candidates,
        listed,
        partitions: partitions.into(),
        ..LaunchParams::NONE
    };
    let workspace = GridWorkspace::of(POLICY, word, groups, members, candidates);
    // Cluster radix is estimated as if ragged segments were all as long as may be. Beside that the partition
    // would seem to gain even where it leaves most of the GPU idle, so it gets the filter's higher estimate.
    let is_ragged = demand.mean_length.is_some();
    let time = if !is_ragged && partitions {
        time_of_partition(demand, limits, members)
    } else {
        time_of_filter(demand, limits, members, &buffers)
    };
    Launch {
        is_cooperative: members > 1,
        has_sound_estimate: partitions
            == is_partition_faster(demand.items(), demand.len(), members, candidates),
        workspace_bytes: workspace.bytes(),
        zeroed_bytes: workspace.zeroed_bytes(),
        ..Launch::of(Family::SampledCooperative, kernel, shape, params, candidates, time)
    }
}

/// Whether `members` blocks with room for so many `candidates` each do better to partition a segment at once
/// than to try a filter. A filter leaves somewhat more than `k` candidates, which must fit. And a candidate
/// takes about as long as 16 keys of the partition's further read.
fn is_partition_faster(k: u32, len: u32, members: u32, candidates: u32) -> bool {
    // The partition's barriers take as long as so many candidates of each block.
    const FIXED: u32 = 2048;
    k > GridPolicy::MAX_LISTED && (k + k / 2 > members * candidates || k > len / 16 + members * FIXED)
}

/// The length of a segment that the launch is sized for.
fn segment_len(demand: &Demand) -> u32 {
    demand.usual_len().max(demand.items())
}

fn segment_bytes(demand: &Demand) -> u64 {
    u64::from(segment_len(demand)) * u64::from(demand.key_width.bytes())
}

/// What a block has room for in shared memory.
struct Buffers {
    /// As many candidates as a sample is expected to leave of a segment, with a margin, or as many as shared
    /// memory holds. Then the last block that finishes a segment can take all of them.
    candidates: u32,
    /// The items of its list.
    listed: u32,
    /// Whether the list is for all items.
    lists_all: bool,
    /// The candidates that a sample leaves of a segment. Up to half of this number is a margin.
    kept: u64,
}

impl Buffers {
    fn of(demand: &Demand, limits: &DeviceLimits) -> Self {
        let k = demand.items();
        let len = segment_len(demand);
        let kept = u64::from(POLICY.candidates(demand.key_width.bytes(), k, len));

        // Unsorted items need no list. They get one unless it takes shared memory that the candidates need.
        let needed = kept.min(4 * u64::from(k));
        let lists_all = k <= GridPolicy::MAX_LISTED && room(demand, k, limits) >= needed;
        let listed = if lists_all { k } else { demand.sorted() };

        // Blocks that have a multiprocessor each can afford a margin. With it the sample may count only the
        // best key of each thread.
        let wanted = (3 * kept).min(len.into());
        let granted = wanted.min(room(demand, listed, limits)) as u32;
        // Items that one block sorts pass through the buffer of the candidates.
        let candidates = granted.max(demand.sorted()).max(POLICY.threads);
        Self { candidates, listed, lists_all, kept }
    }
}

/// The most candidates that fit the shared memory of a block beside a list of `listed` items.
fn room(demand: &Demand, listed: u32, limits: &DeviceLimits) -> u64 {
    let word = word_bytes(demand.key_width);
    let other_bytes = GridMemory::of(POLICY, word, 0, listed).bytes + 16;
    let candidate_bytes = if word > 4 { 12 } else { 8 };
    u64::from(limits.smem_per_block_optin_bytes.saturating_sub(other_bytes) / candidate_bytes)
}

/// The time in nanoseconds, if `members` blocks partition each segment.
fn time_of_partition(demand: &Demand, limits: &DeviceLimits, members: u32) -> u64 {
    let keys = u64::from(demand.len()) * u64::from(word_bytes(demand.key_width) / 4);
    let work = GUESSED.partition_kilo_key * keys + GUESSED.partition_kilo_item * u64::from(demand.items());
    let wave = GUESSED.partition_wave + work / 1024 / u64::from(members);
    let waves = demand.num_segments.div_ceil(limits.multiprocessors.max(1).into());
    waves.saturating_mul(wave).saturating_add(GUESSED.launch)
}

/// The same if they filter it.
fn time_of_filter(demand: &Demand, limits: &DeviceLimits, members: u32, buffers: &Buffers) -> u64 {
    let costs = &limits.costs;
    let k = u64::from(demand.items());
    let launch = ReadLaunch {
        candidates: buffers.candidates / members,
        members,
        resident_blocks: 1,
        multiprocessors: limits.multiprocessors,
    };
    let reading_once = costs.of_sampled_cooperative(demand.key_width).time(demand, limits, &launch);

    let expected = (buffers.kept / 2).max(k);
    let overflows = expected > u64::from(buffers.candidates) * u64::from(members);
    let reading_again = if overflows { costs.overflow_kib * segment_bytes(demand) } else { 0 };
    let writing_unlisted = if buffers.lists_all { 0 } else { costs.unlisted_kilo_item * k };
    let added_to_wave = (reading_again + writing_unlisted) / 1024 / u64::from(members);
    let waves = demand.num_segments.div_ceil(limits.multiprocessors.max(1).into());
    reading_once.saturating_add(waves.saturating_mul(added_to_wave))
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
            let plan = launch(Form::Usual, &demand(segments, 1 << 20, 2048, true), &DeviceLimits::H200);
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
        let plan = launch(Form::Usual, &demand, &small);
        assert!(plan.params.listed == 0 && plan.block_keys > 7000, "{plan:?}");
        assert_eq!(launch(Form::Usual, &demand, &DeviceLimits::H200).params.listed, 4096);
    }
}
