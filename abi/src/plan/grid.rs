//! Plans a launch of the grid backend: how many blocks work on a segment, and with how much memory.

use super::search::Search;
use super::{ClusterLimits, Demand};
use crate::arith;
use crate::policy::{ClusterPolicy, CostModel, GridMemory, GridPolicy, GridWorkspace, word_bytes};
use core::fmt;

/// How the blocks of the grid backend find the candidates of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GridMethod {
    /// They bound the k-th key by a sample, and keep the keys within the bound. Several blocks of a segment wait for each other, so all run at once.
    Sample,
    /// They hold all keys in registers. A second launch selects from the best keys of each block.
    Registers,
    /// Each block keeps the best keys of small groups while it reads, and finds its own best keys by these. A second launch selects from them; all its
    /// blocks run at once.
    Prefilter,
}

impl fmt::Display for GridMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sample => "sample",
            Self::Registers => "registers",
            Self::Prefilter => "prefilter",
        })
    }
}

/// A launch of the grid backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GridPlan {
    /// The policy that the kernel is compiled with.
    pub policy: GridPolicy,
    /// Groups of blocks: one for each segment, or under [`GridPolicy::BATCH`] at most as many as run at once.
    pub groups: u32,
    /// Blocks of a group. If there are several that do not hold their keys, all blocks of the launch must run at once.
    pub members: u32,
    /// Keys that a block has room for: all keys of its part, if it holds them, otherwise candidates.
    pub block_keys: u32,
    /// Selected items of a segment that a block has room for; 0 if it writes them without a list.
    pub listed: u32,
    /// Which kernel it is.
    pub method: GridMethod,
    /// Items of a segment that the kernel sorts, at most.
    pub sorted: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub dynamic_smem_bytes: u32,
    /// The workspace.
    pub workspace: GridWorkspace,
}

/// The policy for a demand: [`BATCH`](GridPolicy::BATCH) if there are at least two segments for each multiprocessor, and a block of so few
/// threads can sort what it selects.
#[must_use]
pub const fn grid_policy(demand: &Demand, limits: &ClusterLimits) -> GridPolicy {
    let sorts_more = demand.sorts
        && arith::min(demand.max_k, demand.len() as u64) > GridPolicy::BATCH.order().capacity() as u64;
    if demand.num_segments / 2 >= limits.multiprocessors as u64 && !sorts_more {
        GridPolicy::BATCH
    } else {
        GridPolicy::DEFAULT
    }
}

/// Plans a launch that fills the GPU, or a smaller one if there are too few segments or keys. Under [`GridPolicy::BATCH`] each block works on
/// segments of its own.
///
/// A block has room for as many candidates as a sample is expected to leave of the longest segment, with a margin, or for as many as shared
/// memory holds. Then the last block that finishes a segment can take all of them.
#[must_use]
pub const fn plan_grid(policy: GridPolicy, demand: &Demand, limits: &ClusterLimits) -> GridPlan {
    let (word, len) = (word_bytes(demand.key_width), demand.len());
    let k = arith::min(demand.max_k, len as u64) as u32;
    let sorted = if demand.sorts { k } else { 0 };

    let multiprocessors = arith::max(limits.multiprocessors as u64, 1) as u32;
    let blocks = multiprocessors * policy.blocks_per_multiprocessor();
    // Segments beyond the limit of a launch would have more output than a GPU has memory: see `grid_policy`.
    let most = if policy.is_batch() { blocks } else { i32::MAX as u32 };
    let groups = arith::max(arith::min(demand.num_segments, most as u64), 1) as u32;
    let members = if policy.is_batch() {
        1
    } else {
        // A row is a vector of 16 bytes for each thread.
        let rows = arith::div_ceil(len as u64 * demand.key_width.bytes() as u64, 16 * policy.threads as u64);
        arith::max(arith::min(limits.cooperating_blocks(groups as u64) as u64, rows), 1) as u32
    };

    let least = if policy.threads > sorted { policy.threads } else { sorted };
    // Unsorted items need no list. They get one unless it takes shared memory that the candidates need.
    let kept = policy.candidates(demand.key_width.bytes(), k, len) as u64;
    let needed = arith::min(kept, 4 * k as u64);
    let has_list = k <= GridPolicy::MAX_LISTED && room(policy, word, k, limits) >= needed;
    let listed = if has_list { k } else { sorted };
    // Blocks that have a multiprocessor each can afford a margin. With it the sample may count only the best key of each thread.
    let expected = arith::min(if policy.is_batch() { kept } else { 3 * kept }, len as u64);
    let expected = arith::min(expected, room(policy, word, listed, limits)) as u32;
    let candidates = if expected > least { expected } else { least };
    GridPlan {
        policy,
        groups,
        members,
        block_keys: candidates,
        listed,
        method: GridMethod::Sample,
        sorted,
        dynamic_smem_bytes: GridMemory::of(policy, word, candidates, listed).bytes,
        workspace: GridWorkspace::of(policy, word, groups, members, candidates),
    }
}

/// The most candidates that fit the shared memory of a block beside a list of `listed` items.
const fn room(policy: GridPolicy, word_bytes: u32, listed: u32, limits: &ClusterLimits) -> u64 {
    let without = GridMemory::of(policy, word_bytes, 0, listed).bytes + 16;
    (limits.smem_per_block_optin_bytes.saturating_sub(without) / if word_bytes > 4 { 12 } else { 8 }) as u64
}

/// What a launch of [`plan_grid`] takes by estimate, in nanoseconds.
#[must_use]
pub const fn grid_time(demand: &Demand, limits: &ClusterLimits) -> u64 {
    let CostModel { grid_wave, grid_kib, grid_kilo_item, .. } = limits.costs;
    let kib = arith::div_ceil(demand.len() as u64 * demand.key_width.bytes() as u64, 1024);
    let kilo_items = arith::min(demand.max_k, demand.len() as u64) / 1024;
    let multiprocessors = arith::max(limits.multiprocessors as u64, 1);
    let segments = arith::max(demand.num_segments, 1);
    let groups = arith::min(segments, multiprocessors);
    let members = limits.cooperating_blocks(groups) as u64;
    let wave = grid_wave + (grid_kib * kib + grid_kilo_item * kilo_items) / members;
    arith::div_ceil(segments, groups).saturating_mul(wave)
}

/// What the cluster backend takes by estimate, in nanoseconds. None if it serves the demand by single blocks, or not at all.
#[must_use]
pub fn cluster_time(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> Option<u64> {
    if demand.max_segment_size <= policy.single_block_max_seg_size.into() {
        return None;
    }
    let search = Search::new(policy, demand, limits.smem_per_block_optin_bytes).ok()?;
    // About what the driver answers. It is not asked, since that loads the kernel, which another backend may make superfluous.
    let mut clusters = |shape| limits.clusters_at_once(shape);
    let (_, time) = search.least_time(limits, &mut clusters).ok()?;
    Some(time.saturating_mul(limits.costs.unit))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::key_order::KeyWidth;
    use crate::plan::Loads;

    pub(in crate::plan) fn demand(
        num_segments: u64,
        max_segment_size: u64,
        max_k: u64,
        sorts: bool,
    ) -> Demand {
        Demand { key_width: KeyWidth::W32, max_segment_size, num_segments, loads: Loads::Bulk, max_k, sorts }
    }

    /// From two segments for each multiprocessor on, unless a small block cannot sort what it selects.
    #[test]
    fn many_segments_get_a_small_block_each() {
        for (segments, k, sorts, policy) in [
            (263, 2048, false, GridPolicy::DEFAULT),
            (264, 2048, false, GridPolicy::BATCH),
            (264, 1024, true, GridPolicy::BATCH),
            (264, 1025, true, GridPolicy::DEFAULT),
        ] {
            let demand = demand(segments, 1 << 17, k, sorts);
            assert_eq!(grid_policy(&demand, &ClusterLimits::H200), policy, "{demand:?}");
        }
        // What there is no key for needs no room to sort.
        assert_eq!(grid_policy(&demand(264, 1000, 1 << 20, true), &ClusterLimits::H200), GridPolicy::BATCH);
    }

    /// A sample of 4,096 of 131,072 keys has 64 of the 2,048 best, and its key of rank 109 bounds them. Three and more blocks share the memory
    /// of a multiprocessor.
    #[test]
    fn a_small_block_has_room_for_what_its_sample_leaves() {
        let plan = plan_grid(GridPolicy::BATCH, &demand(512, 1 << 17, 2048, false), &ClusterLimits::H200);
        assert_eq!((plan.groups, plan.members, plan.workspace.bytes()), (512, 1, 0));
        assert!((32 * 136..32 * 220).contains(&plan.block_keys), "{plan:?}");
        assert!(3 * (plan.dynamic_smem_bytes + 1024) <= 228 << 10, "{plan:?}");
        // There is always room for 4,096 keys, or for all of a shorter segment.
        let room = |length, k| {
            plan_grid(GridPolicy::BATCH, &demand(512, length, k, false), &ClusterLimits::H200).block_keys
        };
        assert_eq!((room(1 << 17, 1), room(1000, 10), room(10, 1)), (4096, 1000, 256));
    }

    /// Only the small blocks go on with further segments.
    #[test]
    fn large_blocks_select_from_one_segment() {
        let blocks = |policy, segments| {
            let plan = plan_grid(policy, &demand(segments, 1 << 20, 2048, true), &ClusterLimits::H200);
            (plan.groups, plan.members)
        };
        assert_eq!(
            [3, 67, 5000].map(|segments| blocks(GridPolicy::DEFAULT, segments)),
            [(3, 44), (67, 1), (5000, 1)]
        );
        assert_eq!(blocks(GridPolicy::BATCH, 5000), (528, 1));
    }

    /// With 99 KiB a list of 4,096 items would leave room for fewer than 4,096 candidates, so that every segment would be read again.
    #[test]
    fn candidates_come_before_the_list() {
        let demand = Demand { key_width: KeyWidth::W64, ..demand(512, 1 << 17, 4096, false) };
        let small = ClusterLimits { smem_per_block_optin_bytes: 99 << 10, ..ClusterLimits::H200 };
        for policy in [GridPolicy::DEFAULT, GridPolicy::BATCH] {
            let plan = plan_grid(policy, &demand, &small);
            assert!(plan.listed == 0 && plan.block_keys > 7000, "{plan:?}");
            assert_eq!(plan_grid(policy, &demand, &ClusterLimits::H200).listed, 4096);
        }
    }
}
