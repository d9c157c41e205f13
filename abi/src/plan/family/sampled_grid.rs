//! Blocks that keep the keys within a bound from a sample, without clusters: one for each segment, or a
//! cooperative group.

use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, CostBound, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, LaunchStyle};
use crate::policy::{GridMemory, GridPolicy, GridWorkspace, word_bytes};

const POLICY: GridPolicy = GridPolicy::DEFAULT;

/// Plans a launch that fills the GPU, or a smaller one if there are too few segments or keys. It serves every
/// demand.
pub(super) fn launch(style: LaunchStyle, demand: &Problem, limits: &DeviceLimits) -> SelectionLaunch {
    let word = word_bytes(demand.key_width);
    // Segments beyond the limit of a launch would have more output than a GPU has memory.
    let groups = demand.num_segments.clamp(1, i32::MAX as u64) as u32;
    // In a round each thread reads a vector of 16 bytes.
    let rounds = segment_bytes(demand).div_ceil(16 * u64::from(POLICY.threads));
    // To find the k-th key, each member takes two places of a buffer that has one for each thread.
    let most = limits.max_group_blocks(groups.into()).min(POLICY.threads / 2);
    let members = u64::from(most).min(rounds).max(1) as u32;
    let GridCapacities { candidate_capacity, list_capacity } = GridCapacities::new(demand, limits);

    let kernel = kernel_for_problem!(demand, "sampled_cooperative");
    let shared_bytes = GridMemory::new(POLICY, word, candidate_capacity, list_capacity).bytes;
    let shape = LaunchShape::new(groups * members, POLICY.threads, shared_bytes);
    let partitions = style == LaunchStyle::Partition;
    let params = LaunchParams {
        groups,
        members,
        candidate_capacity,
        list_capacity,
        always_partitions: partitions.into(),
        ..LaunchParams::NONE
    };
    let workspace = GridWorkspace::new(POLICY, word, groups, members, candidate_capacity);
    SelectionLaunch {
        workspace_bytes: workspace.bytes(),
        zeroed_bytes: workspace.zeroed_bytes(),
        ..SelectionLaunch::new(Family::SampledCooperative, kernel, shape, params, candidate_capacity)
    }
}

/// The length of a segment that the launch is sized for.
fn segment_len(demand: &Problem) -> u32 {
    demand.typical_len().max(demand.max_items())
}

fn segment_bytes(demand: &Problem) -> u64 {
    u64::from(segment_len(demand)) * u64::from(demand.key_width.bytes())
}

/// What a block has room for in shared memory.
struct GridCapacities {
    /// As many candidates as a sample is expected to leave of a segment, with a margin, or as many as shared
    /// memory holds. Then the last block that finishes a segment can take all of them.
    candidate_capacity: u32,
    /// The items of its list.
    list_capacity: u32,
}

impl GridCapacities {
    fn new(demand: &Problem, limits: &DeviceLimits) -> Self {
        let k = demand.max_items();
        let len = segment_len(demand);
        let kept = u64::from(POLICY.candidate_capacity(demand.key_width.bytes(), k, len));

        // Unsorted items need no list. They get one unless it takes shared memory that the candidates need.
        let needed = kept.min(4 * u64::from(k));
        let lists_all =
            k <= GridPolicy::MAX_LIST_ITEMS && max_candidate_capacity(demand, k, limits) >= needed;
        let list_capacity = if lists_all { k } else { demand.max_sorted_items() };

        // Blocks that have a multiprocessor each can afford a margin. With it the sample may count only the
        // best key of each thread.
        let wanted = (3 * kept).min(len.into());
        let granted = wanted.min(max_candidate_capacity(demand, list_capacity, limits)) as u32;
        // Items that one block sorts pass through the buffer of the candidates.
        let candidate_capacity = granted.max(demand.max_sorted_items()).max(POLICY.threads);
        Self { candidate_capacity, list_capacity }
    }
}

/// The most candidates that fit the shared memory of a block beside a list of `listed` items.
fn max_candidate_capacity(demand: &Problem, listed: u32, limits: &DeviceLimits) -> u64 {
    let word = word_bytes(demand.key_width);
    let other_bytes = GridMemory::new(POLICY, word, 0, listed).bytes + 16;
    let candidate_bytes = if word > 4 { 12 } else { 8 };
    u64::from(limits.smem_per_block_optin_bytes.saturating_sub(other_bytes) / candidate_bytes)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let LaunchParams { members, candidate_capacity: room, list_capacity, always_partitions, .. } =
        launch.params;
    let load = SmLoad::new(rows.count.saturating_mul(members.into()), 1, 1, limits);
    // One block takes a short row alone.
    let members = if rows.len <= 16 * POLICY.threads { 1 } else { members };
    let share = |count: u32| f64::from(count) / f64::from(members);
    let of_any = BlockWork {
        threads: POLICY.threads.into(),
        row_peers: (members - 1).into(),
        keys: share(rows.len),
        items: share(rows.items),
        sorted_items: demand.max_sorted_items().min(rows.items).into(),
        ..BlockWork::default()
    };
    // Up to half of what the sample may leave is a margin.
    let kept = POLICY.candidate_capacity(demand.key_width.bytes(), rows.items, rows.len).min(rows.len);
    let expected = (kept / 2).max(rows.items + rows.items / 4).min(rows.len);
    let (model, block) = if always_partitions != 0 {
        (Model::GridPartition, of_any)
    } else if share(expected) > room.into() {
        // The partition follows a filter whose candidates overflow.
        (Model::GridPartition, BlockWork { reread_keys: of_any.keys, ..of_any })
    } else if rows.items > list_capacity || expected > room {
        (Model::GridFilterLargeK, BlockWork { candidates: share(expected), ..of_any })
    } else {
        // The last block that finishes takes the candidates of all.
        let model = if members == 1 { Model::GridFilterSingleBlock } else { Model::GridFilter };
        (model, BlockWork { candidates: expected.into(), items: rows.items.into(), ..of_any })
    };
    LaunchWork::new(model, (block, load), rows, demand, limits)
}

pub(super) fn cost_bound(
    style: LaunchStyle,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> CostBound {
    let filter = |model| (style != LaunchStyle::Partition).then_some(model);
    let [alone, shared, of_many] =
        [Model::GridFilterSingleBlock, Model::GridFilter, Model::GridFilterLargeK].map(filter);
    let most_members = limits.max_group_blocks(demand.num_segments);
    CostBound {
        possible_models: [Some(Model::GridPartition), alone, shared, of_many, None],
        threads: POLICY.threads,
        cluster_width: 1,
        max_blocks_per_sm: 1,
        min_peers: 0,
        min_keys: rows.len / most_members,
        min_items: rows.items / most_members,
        max_bytes_in_flight: 16,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    pub(in crate::plan::family) fn problem(segments: u64, size: u64, k: u64, is_sorted: bool) -> Problem {
        Problem { is_sorted, ..Problem::for_plain_rows(KeyWidth::W32, segments, size, k) }
    }

    #[test]
    fn each_segment_has_a_group() {
        let blocks = |segments| {
            let plan =
                launch(LaunchStyle::Default, &problem(segments, 1 << 20, 2048, true), &DeviceLimits::H200);
            (plan.params.groups, plan.params.members)
        };
        assert_eq!([3, 67, 5000].map(blocks), [(3, 44), (67, 1), (5000, 1)]);
    }

    /// With 99 KiB a list of 4,096 items would leave room for fewer than 4,096 candidates, so that every
    /// segment would be read again.
    #[test]
    fn candidates_come_before_the_list() {
        let demand = Problem { key_width: KeyWidth::W64, ..problem(512, 1 << 17, 4096, false) };
        let small = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, ..DeviceLimits::H200 };
        let plan = launch(LaunchStyle::Default, &demand, &small);
        assert!(plan.params.list_capacity == 0 && plan.key_capacity > 7000, "{plan:?}");
        assert_eq!(launch(LaunchStyle::Default, &demand, &DeviceLimits::H200).params.list_capacity, 4096);
    }
}
