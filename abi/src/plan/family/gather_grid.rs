//! Plans the *grid kernel*: the gather algorithm without clusters. Each segment gets a *group* of one or more
//! blocks, which exchange results through the workspace. The blocks either *filter* the keys by a bound
//! estimated from a key sample, or *partition* them around the k-th key.
//!
//! The family is [`Family::SampledCooperative`] and the kernel is `sampled_cooperative`. Despite these names,
//! the launch is not a CUDA cooperative launch.

use crate::params::LaunchParams;
use crate::plan::cost::{
    BlockWork, CostBound, LaunchWork, Model, ModelSet, SmLoad, UniformRows, VECTOR_BYTES,
};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::{Family, LaunchStyle};
use crate::policy::{GridMemory, GridPolicy, GridWorkspace, word_bytes};

const POLICY: GridPolicy = GridPolicy::DEFAULT;

/// The kernel leaves a row of up to this many keys to a single block.
const MAX_SINGLE_BLOCK_LEN: u32 = 16 * POLICY.threads;

/// Plans a launch that divides the SMs among the segments, as far as they have enough keys. Every segment
/// gets at least one block. The grid kernel supports every problem.
pub(super) fn launch(style: LaunchStyle, problem: &Problem, limits: &DeviceLimits) -> SelectionLaunch {
    let ordered_key_bytes = word_bytes(problem.key_width);
    // The limit of `i32::MAX` is never reached: the output of that many segments would not fit in a GPU's
    // memory.
    let groups = problem.num_segments.clamp(1, i32::MAX as u64) as u32;
    // A further block is useful only if each of its threads has a vector of keys to read.
    let max_useful_blocks = segment_bytes(problem).div_ceil((VECTOR_BYTES * POLICY.threads).into());
    // To find the k-th key, each block of a group needs two slots of a buffer that has one slot per thread.
    let max_blocks = limits.max_group_blocks(groups.into()).min(POLICY.threads / 2);
    let blocks_per_group = u64::from(max_blocks).min(max_useful_blocks).max(1) as u32;
    let GridCapacities { candidate_capacity, list_capacity } = GridCapacities::new(problem, limits);

    let kernel = kernel_for_problem!(problem, "sampled_cooperative");
    let shared_bytes = GridMemory::new(POLICY, ordered_key_bytes, candidate_capacity, list_capacity).bytes;
    let shape = LaunchShape::new(groups * blocks_per_group, POLICY.threads, shared_bytes);
    let params = LaunchParams {
        groups,
        members: blocks_per_group,
        candidate_capacity,
        list_capacity,
        always_partitions: (style == LaunchStyle::Partition).into(),
        ..LaunchParams::NONE
    };
    let workspace =
        GridWorkspace::new(POLICY, ordered_key_bytes, groups, blocks_per_group, candidate_capacity);
    SelectionLaunch {
        workspace_bytes: workspace.bytes(),
        zeroed_bytes: workspace.zeroed_bytes(),
        ..SelectionLaunch::new(Family::SampledCooperative, kernel, shape, params, candidate_capacity)
    }
}

/// Returns the segment length that the launch is sized for.
fn segment_len(problem: &Problem) -> u32 {
    problem.typical_len().max(problem.max_items())
}

fn segment_bytes(problem: &Problem) -> u64 {
    u64::from(segment_len(problem)) * u64::from(problem.key_width.bytes())
}

/// The sizes of the two buffers in a block's shared memory.
struct GridCapacities {
    /// The capacity of the candidate buffer. If shared memory allows, it holds all expected candidates of a
    /// segment with a margin, so that the last block to finish the segment can take all of them.
    candidate_capacity: u32,
    /// The capacity of the list of selected items, or 0 if the kernel writes unsorted items without a list.
    list_capacity: u32,
}

impl GridCapacities {
    fn new(problem: &Problem, limits: &DeviceLimits) -> Self {
        let k = problem.max_items();
        let len = segment_len(problem);
        let max_candidates = u64::from(POLICY.candidate_capacity(problem.key_width.bytes(), k, len));

        // The kernel can write unsorted items without first collecting them in a list. It gets a list for
        // them only if enough shared memory remains for all expected candidates, or for at least four
        // candidates per item.
        let min_useful_capacity = max_candidates.min(4 * u64::from(k));
        let has_full_list = k <= GridPolicy::MAX_LIST_ITEMS
            && max_candidate_capacity(problem, k, limits) >= min_useful_capacity;
        let list_capacity = if has_full_list { k } else { problem.max_sorted_items() };

        // Each block has an SM to itself, so it can afford space for three times as many candidates as the
        // policy asks for. With that margin, the kernel can compute its bound from only the best sampled key
        // of each thread, although that bound is looser.
        let with_margin = (3 * max_candidates).min(len.into());
        let within_smem = with_margin.min(max_candidate_capacity(problem, list_capacity, limits)) as u32;
        // If the kernel sorts the items, one block collects all of them in its candidate buffer.
        let candidate_capacity = within_smem.max(problem.max_sorted_items()).max(POLICY.threads);
        Self { candidate_capacity, list_capacity }
    }
}

/// Returns the maximum number of candidates that fit in a block's shared memory, together with a list of
/// `list_capacity` items.
fn max_candidate_capacity(problem: &Problem, list_capacity: u32, limits: &DeviceLimits) -> u64 {
    let ordered_key_bytes = word_bytes(problem.key_width);
    // This is the size without any candidates, plus 16 bytes for the padding that aligns the list.
    let other_bytes = GridMemory::new(POLICY, ordered_key_bytes, 0, list_capacity).bytes + 16;
    // A candidate consists of an ordered key and a 4-byte index.
    let candidate_bytes = if ordered_key_bytes > 4 { 12 } else { 8 };
    u64::from(limits.smem_per_block_optin_bytes.saturating_sub(other_bytes) / candidate_bytes)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let LaunchParams {
        members: launched_blocks, candidate_capacity, list_capacity, always_partitions, ..
    } = launch.params;
    let blocks_per_sm = 1;
    let load =
        SmLoad::without_clusters(rows.count.saturating_mul(launched_blocks.into()), blocks_per_sm, limits);
    let working_blocks = if rows.len <= MAX_SINGLE_BLOCK_LEN { 1 } else { launched_blocks };
    let per_block = |count: u32| f64::from(count) / f64::from(working_blocks);
    let common = BlockWork {
        threads: POLICY.threads.into(),
        row_peers: (working_blocks - 1).into(),
        keys: per_block(rows.len),
        items: per_block(rows.items),
        sorted_items: problem.max_sorted_items().min(rows.items).into(),
        ..BlockWork::default()
    };
    // Up to half of the policy's capacity is a safety margin, so a typical row has fewer candidates.
    let max_candidates =
        POLICY.candidate_capacity(problem.key_width.bytes(), rows.items, rows.len).min(rows.len);
    let candidates = (max_candidates / 2).max(rows.items + rows.items / 4).min(rows.len);
    let (model, block) = if always_partitions != 0 {
        (Model::GridPartition, common)
    } else if per_block(candidates) > candidate_capacity.into() {
        // The filter overflows the candidate buffers, and the kernel then falls back to a partition.
        (Model::GridPartition, BlockWork { reread_keys: common.keys, ..common })
    } else if rows.items > list_capacity || candidates > candidate_capacity {
        (Model::GridFilterLargeK, BlockWork { candidates: per_block(candidates), ..common })
    } else {
        // The last block to finish takes the candidates of all blocks.
        let model = if working_blocks == 1 { Model::GridFilterSingleBlock } else { Model::GridFilter };
        (model, BlockWork { candidates: candidates.into(), items: rows.items.into(), ..common })
    };
    LaunchWork::new(model, block, load, rows, problem, limits)
}

pub(super) fn cost_bound(
    style: LaunchStyle,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> CostBound {
    let may_filter = style != LaunchStyle::Partition;
    let max_blocks_per_row = limits.max_group_blocks(problem.num_segments);
    CostBound {
        possible_models: ModelSet::new(Model::GridPartition)
            .with_if(may_filter, Model::GridFilterSingleBlock)
            .with_if(may_filter, Model::GridFilter)
            .with_if(may_filter, Model::GridFilterLargeK),
        threads: POLICY.threads,
        cluster_width: 1,
        max_blocks_per_sm: 1,
        min_row_peers: 0,
        min_keys: rows.len / max_blocks_per_row,
        min_items: rows.items / max_blocks_per_row,
        max_bytes_in_flight_per_thread: VECTOR_BYTES,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    pub(in crate::plan::family) fn problem(segments: u64, len: u64, k: u64, is_sorted: bool) -> Problem {
        Problem { is_sorted, ..Problem::for_plain_rows(KeyWidth::W32, segments, len, k) }
    }

    #[test]
    fn the_sms_are_divided_among_the_segments() {
        let groups_and_blocks_per_group = |segments| {
            let plan =
                launch(LaunchStyle::Default, &problem(segments, 1 << 20, 2048, true), &DeviceLimits::H200);
            (plan.params.groups, plan.params.members)
        };
        assert_eq!([3, 67, 5000].map(groups_and_blocks_per_group), [(3, 44), (67, 1), (5000, 1)]);
    }

    /// With 99 KiB of shared memory, a list of 4,096 items would leave space for fewer than 4,096 candidates,
    /// so every segment would be read again.
    #[test]
    fn the_item_list_is_dropped_if_candidates_need_its_memory() {
        let problem = Problem { key_width: KeyWidth::W64, ..problem(512, 1 << 17, 4096, false) };
        let small_device = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, ..DeviceLimits::H200 };
        let plan = launch(LaunchStyle::Default, &problem, &small_device);
        assert!(plan.params.list_capacity == 0 && plan.key_capacity > 7000, "{plan:?}");
        assert_eq!(launch(LaunchStyle::Default, &problem, &DeviceLimits::H200).params.list_capacity, 4096);
    }
}
