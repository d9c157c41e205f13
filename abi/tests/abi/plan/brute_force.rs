//! What a plan may be, by trying all widths and stages. Which of these is the fastest is up to the fitted
//! estimates, which `benches/tests/fit.rs` judges.

use super::device::Device;
use cluster_topk_abi::MAX_GRID_BLOCKS;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::layout::TileGeometry;
use cluster_topk_abi::plan::{LoadMethod, Problem, WidthReason};
use cluster_topk_abi::policy::{BucketSortLayout, ClusterPolicy, Streaming};

/// The most chunks that a rank owns of any segment of up to `chunks` chunks, looked at one by one; where they
/// are very many, those in the middle, which are neither the most nor few enough to leave ranks without any,
/// are not.
fn worst_share(chunks: u128, width: u128, min_chunks: u128) -> u128 {
    let ends = (0..=chunks.min(1000)).chain(chunks.saturating_sub(1000)..=chunks);
    ends.map(|chunks| chunks.div_ceil((chunks / min_chunks).clamp(1, width))).max().unwrap_or(0)
}

/// What a plan may be.
#[derive(Debug, PartialEq)]
pub(crate) struct Expected {
    pub(crate) width: u32,
    pub(crate) stages: u64,
    /// The most chunks of a block.
    pub(crate) share: u128,
    /// Whether the search is that for large k.
    pub(crate) large_k: bool,
    /// Whether chunks may pass through the stages, of which there are fewer then.
    pub(crate) may_stream: bool,
    pub(crate) reason: WidthReason,
}

pub(crate) fn brute_force(
    device: &Device,
    policy: &ClusterPolicy,
    demand: &Problem,
) -> Option<Vec<Expected>> {
    let geometry = TileGeometry::of(policy, demand.key_width, 0);
    let bytes = |stages: u64| geometry.bytes_for_stages(stages) + u64::from(order_bytes(policy, demand));
    let limits = device.limits();
    let available = u64::from(limits.smem_per_block_optin_bytes);
    let cap = u64::from(policy.max_resident_chunks.unwrap_or(u32::MAX));
    let most = (1..).take_while(|&stages| stages <= cap && bytes(stages) <= available).last()?;
    let key_bytes = u128::from(demand.key_width.bytes());
    let (line, chunk) = (u128::from(policy.load_align_bytes), u128::from(policy.chunk_bytes));
    let of_segment = u128::from(demand.max_segment_size) * key_bytes;
    let in_lines = (of_segment / line * line).div_ceil(chunk);
    let chunks = if demand.load_method == LoadMethod::Bulk { in_lines } else { of_segment.div_ceil(chunk) };
    let min_chunks = u128::from(policy.min_chunks_per_block);

    let active = |width, stages| device.active(policy.threads_per_block, width, bytes(stages));
    let short = demand.max_segment_size <= policy.single_block_max_seg_size.into();
    if short && in_lines <= most.into() {
        let stages = (chunks as u64).clamp(1, most);
        if active(1, stages) > 0 {
            let (large_k, may_stream) = (false, false);
            let reason = WidthReason::SingleBlock;
            return Some(vec![Expected { width: 1, stages, share: chunks, large_k, may_stream, reason }]);
        }
    }
    let caps = [limits.max_cluster_width, policy.max_cluster_width.unwrap_or(16)];
    // Two blocks and what each takes besides, on a multiprocessor that has what one block has and takes
    // besides.
    let half =
        (1..=most).take_while(|&stages| 2 * (bytes(stages) + 1024) <= available + 1024).last().unwrap_or(1);
    let mut all = Vec::new();
    for width in [1u32, 2, 4, 8, 16] {
        let grid = u128::from(demand.num_segments) * u128::from(width);
        // A width is too wide if half of it already has a place for every rank that could join.
        let joining = (chunks / min_chunks).max(1);
        if caps.iter().any(|&cap| width > cap)
            || grid > MAX_GRID_BLOCKS.into()
            || (width > 1 && u128::from(width / 2) >= joining)
        {
            continue;
        }
        let share = worst_share(chunks, width.into(), min_chunks);
        let smallest = |most| (1..=most).find(|&stages| share <= stages.into()).unwrap_or(most);
        for stages in [smallest(half), smallest(most)] {
            let large_k = large_k(policy, demand, width, stages);
            let may_stream = large_k || may_stream(policy, demand, width, stages, share);
            let stages = if may_stream {
                // Chunks pass through them, each by barriers of its own.
                stages.min(policy.pipeline_stages.into())
            } else {
                stages
            };
            if active(width, stages) > 0 {
                let reason = WidthReason::LeastTime;
                all.push(Expected { width, stages, share, large_k, may_stream, reason });
            }
        }
    }
    Some(all).filter(|all| !all.is_empty())
}

/// What stands for so many looks at keys that where they lie makes no difference.
pub(crate) const MANY: u128 = 1000;

/// The same, where delegates bound what is wanted badly, too.
const LARGE: u128 = 2000;

/// Whether the search is that for large k: never in a plan of a single block for a short segment.
fn large_k(policy: &ClusterPolicy, demand: &Problem, width: u32, stages: u64) -> bool {
    let bulk = demand.load_method == LoadMethod::Bulk && policy.streaming != Streaming::Never;
    bulk && passes(policy, demand, width, stages) == LARGE
}

/// How often keys without a stage are looked at: once if a sample bounds what is wanted, otherwise more
/// often, and [`MANY`] times if what is wanted fits no list.
pub(crate) fn passes(policy: &ClusterPolicy, demand: &Problem, width: u32, stages: u64) -> u128 {
    // Groups of two vectors, or of one of keys that are narrower than four bytes.
    let bytes = u128::from(demand.key_width.bytes());
    let group = if bytes < 4 { 16 / bytes } else { 32 / bytes };
    let keys = u128::from(demand.max_segment_size);
    let chunk = u128::from(policy.chunk_bytes) / bytes;
    let chunks = keys.div_ceil(chunk);
    let ranks = (chunks / u128::from(policy.min_chunks_per_block)).clamp(1, width.into());
    let all = keys / group;
    let sample = if chunks.div_ceil(ranks) <= stages.into() {
        all
    } else {
        (ranks * (chunks / ranks).min(stages.into())).saturating_sub(1) * chunk / group
    };
    let k = u128::from(demand.max_k.min(demand.max_segment_size));
    let listed = ranks * u128::from(policy.list_capacity);
    let fits = k * 3 / 2 <= listed;
    if all / 4 >= k && sample < all && sample / 4 >= k && 10 * k * all <= 3 * listed * sample {
        1
    } else {
        match (fits, all / 4 >= k) {
            (false, false) => LARGE,
            (false, true) => MANY,
            (true, false) => 6,
            (true, true) => 2,
        }
    }
}

/// Whether chunks may pass through the stages.
fn may_stream(policy: &ClusterPolicy, demand: &Problem, width: u32, stages: u64, share: u128) -> bool {
    let wanted = match policy.streaming {
        Streaming::Estimated => passes(policy, demand, width, stages) != 1,
        Streaming::Always => true,
        Streaming::Never => false,
    };
    wanted && demand.load_method == LoadMethod::Bulk && share > stages.into()
}

/// What the leader sorts in: eight bytes for each item, twelve where keys have 64 bits, and as many buckets
/// as items or more; for the next power of two of items that it can sort.
pub(crate) fn order_bytes(policy: &ClusterPolicy, demand: &Problem) -> u32 {
    let items = demand.max_k.min(demand.max_segment_size) as u32;
    if !demand.is_sorted {
        return 0;
    }
    let items = (0..32).map(|bit| 1 << bit).find(|&power| power >= items).expect("there are few");
    let items = items.min(policy.order().capacity());
    let word = if demand.key_width == KeyWidth::W64 { 8 } else { 4 };
    let bytes = BucketSortLayout::new(policy.order(), word, items).bytes;
    assert!(bytes >= (8 + if word == 8 { 4 } else { 0 }) * items + 4 * policy.order().buckets(items));
    bytes.next_multiple_of(16)
}
