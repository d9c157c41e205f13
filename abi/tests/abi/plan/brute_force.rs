//! An oracle for the cluster radix search. It lists the allowed plans by trying all widths and numbers of
//! stages. Which of them is fastest depends on the fitted cost model, which `benches/tests/fit.rs` tests.

use super::device::Device;
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::plan::{LoadMethod, Problem, WidthReason};
use cluster_topk_abi::policy::{BucketSortLayout, ClusterPolicy, Streaming};

/// Returns the maximum number of chunks that one block owns of any segment with up to `chunks` chunks, by
/// trying each segment size. For very many chunks it tries only the smallest sizes, which leave blocks idle,
/// and the largest ones.
fn max_chunks_per_block(chunks: u128, width: u128, min_chunks: u128) -> u128 {
    let ends = (0..=chunks.min(1000)).chain(chunks.saturating_sub(1000)..=chunks);
    ends.map(|chunks| chunks.div_ceil((chunks / min_chunks).clamp(1, width))).max().unwrap_or(0)
}

/// A plan that the search may return.
#[derive(Debug, PartialEq)]
pub(crate) struct AllowedPlan {
    pub(crate) width: u32,
    pub(crate) stages: u64,
    /// The maximum number of chunks that a block owns.
    pub(crate) chunks_per_block: u128,
    /// Whether the kernel for large k runs.
    pub(crate) large_k: bool,
    /// Whether the blocks may stream their chunks. If so, `stages` is limited to the pipeline's stages.
    pub(crate) may_stream: bool,
    pub(crate) reason: WidthReason,
}

/// Returns all plans that the search may return, or `None` if the search must fail.
pub(crate) fn brute_force(
    device: &Device,
    policy: &ClusterPolicy,
    problem: &Problem,
) -> Option<Vec<AllowedPlan>> {
    let geometry = TileGeometry::of(policy, problem.key_width, 0);
    let bytes = |stages: u64| geometry.bytes_for_stages(stages) + u64::from(sort_smem_bytes(policy, problem));
    let limits = device.limits();
    let available = u64::from(limits.smem_per_block_optin_bytes);
    let cap = u64::from(policy.max_resident_chunks.unwrap_or(u32::MAX));
    let max_stages = (1..).take_while(|&stages| stages <= cap && bytes(stages) <= available).last()?;
    let key_bytes = u128::from(problem.key_width.bytes());
    let (line, chunk) = (u128::from(policy.load_align_bytes), u128::from(policy.chunk_bytes));
    let segment_bytes = u128::from(problem.max_segment_size) * key_bytes;
    let aligned_chunks = (segment_bytes / line * line).div_ceil(chunk);
    let chunks =
        if problem.load_method == LoadMethod::Bulk { aligned_chunks } else { segment_bytes.div_ceil(chunk) };
    let min_chunks = u128::from(policy.min_chunks_per_block);

    let active_clusters =
        |width, stages| device.active_clusters(policy.threads_per_block, width, bytes(stages));
    let is_short = problem.max_segment_size <= policy.single_block_max_seg_size.into();
    if is_short && aligned_chunks <= max_stages.into() {
        let stages = (chunks as u64).clamp(1, max_stages);
        if active_clusters(1, stages) > 0 {
            let (large_k, may_stream) = (false, false);
            let reason = WidthReason::SingleBlock;
            return Some(vec![AllowedPlan {
                width: 1,
                stages,
                chunks_per_block: chunks,
                large_k,
                may_stream,
                reason,
            }]);
        }
    }
    let caps = [limits.max_cluster_width, policy.max_cluster_width.unwrap_or(16)];
    // The most stages with which two blocks fit on an SM. The system reserves 1 KiB for each block, and an SM
    // has 1 KiB more than a single block may use.
    let half_smem_stages = (1..=max_stages)
        .take_while(|&stages| 2 * (bytes(stages) + 1024) <= available + 1024)
        .last()
        .unwrap_or(1);
    let mut plans = Vec::new();
    for width in [1u32, 2, 4, 8, 16] {
        let grid = u128::from(problem.num_segments) * u128::from(width);
        // A width is too large if half of it already covers all blocks that could get work.
        let busy_blocks = (chunks / min_chunks).max(1);
        if caps.iter().any(|&cap| width > cap)
            || grid > MAX_GRID_BLOCKS.into()
            || (width > 1 && u128::from(width / 2) >= busy_blocks)
        {
            continue;
        }
        let chunks_per_block = max_chunks_per_block(chunks, width.into(), min_chunks);
        let stages_needed = |max_stages| {
            (1..=max_stages).find(|&stages| chunks_per_block <= stages.into()).unwrap_or(max_stages)
        };
        for stages in [stages_needed(half_smem_stages), stages_needed(max_stages)] {
            let large_k = large_k(policy, problem, width, stages);
            let may_stream = large_k || may_stream(policy, problem, width, stages, chunks_per_block);
            let stages = if may_stream {
                // Each stage of a streaming block needs its own barriers, of which there is a fixed number.
                stages.min(policy.pipeline_stages.into())
            } else {
                stages
            };
            if active_clusters(width, stages) > 0 {
                let reason = WidthReason::LeastTime;
                plans.push(AllowedPlan { width, stages, chunks_per_block, large_k, may_stream, reason });
            }
        }
    }
    Some(plans).filter(|plans| !plans.is_empty())
}

/// The [`read_count`] if the keys are read in every radix pass. It stands for "many", and is not an actual
/// count.
pub(crate) const EVERY_PASS: u128 = 1000;

/// The [`read_count`] if, in addition, the delegates give no useful bound.
const LARGE_K: u128 = 2000;

/// Returns whether the kernel for large k runs. It does not apply to the single-block plan for short
/// segments.
fn large_k(policy: &ClusterPolicy, problem: &Problem, width: u32, stages: u64) -> bool {
    let bulk = problem.load_method == LoadMethod::Bulk && policy.streaming != Streaming::Never;
    bulk && read_count(policy, problem, width, stages) == LARGE_K
}

/// Returns how often the keys that have no stage are read: once if the resident keys give a bound, and
/// otherwise more often. If the selected items do not fit in the candidate buffers either, the result is
/// [`EVERY_PASS`] or [`LARGE_K`].
pub(crate) fn read_count(policy: &ClusterPolicy, problem: &Problem, width: u32, stages: u64) -> u128 {
    // Each delegate represents two vectors of keys, or one vector if the keys are narrower than four bytes.
    let bytes = u128::from(problem.key_width.bytes());
    let keys_per_group = if bytes < 4 { 16 / bytes } else { 32 / bytes };
    let keys = u128::from(problem.max_segment_size);
    let chunk = u128::from(policy.chunk_bytes) / bytes;
    let chunks = keys.div_ceil(chunk);
    let ranks = (chunks / u128::from(policy.min_chunks_per_block)).clamp(1, width.into());
    let total_groups = keys / keys_per_group;
    let resident_groups = if chunks.div_ceil(ranks) <= stages.into() {
        total_groups
    } else {
        (ranks * (chunks / ranks).min(stages.into())).saturating_sub(1) * chunk / keys_per_group
    };
    let k = u128::from(problem.max_k.min(problem.max_segment_size));
    let candidate_capacity = ranks * u128::from(policy.list_capacity);
    let fits = k * 3 / 2 <= candidate_capacity;
    if total_groups / 4 >= k
        && resident_groups < total_groups
        && resident_groups / 4 >= k
        && 10 * k * total_groups <= 3 * candidate_capacity * resident_groups
    {
        1
    } else {
        match (fits, total_groups / 4 >= k) {
            (false, false) => LARGE_K,
            (false, true) => EVERY_PASS,
            (true, false) => 6,
            (true, true) => 2,
        }
    }
}

/// Returns whether the blocks may stream their chunks through the stages.
fn may_stream(
    policy: &ClusterPolicy,
    problem: &Problem,
    width: u32,
    stages: u64,
    chunks_per_block: u128,
) -> bool {
    let is_allowed = match policy.streaming {
        Streaming::Estimated => read_count(policy, problem, width, stages) != 1,
        Streaming::Always => true,
        Streaming::Never => false,
    };
    is_allowed && problem.load_method == LoadMethod::Bulk && chunks_per_block > stages.into()
}

/// Returns the bytes of shared memory in which the leader sorts, for the number of items rounded up to a
/// power of two. It also checks that there are 8 bytes per item (12 for 64-bit keys), plus the buckets.
pub(crate) fn sort_smem_bytes(policy: &ClusterPolicy, problem: &Problem) -> u32 {
    let items = problem.max_k.min(problem.max_segment_size) as u32;
    if !problem.is_sorted {
        return 0;
    }
    let items = (0..32).map(|bit| 1 << bit).find(|&power| power >= items).expect("the items fit in 31 bits");
    let items = items.min(policy.sort_policy().capacity());
    let word = if problem.key_width == KeyWidth::W64 { 8 } else { 4 };
    let bytes = BucketSortLayout::new(policy.sort_policy(), word, items).bytes;
    assert!(bytes >= (8 + if word == 8 { 4 } else { 0 }) * items + 4 * policy.sort_policy().buckets(items));
    bytes.next_multiple_of(16)
}
