//! Plans the gather algorithm with one cluster per segment, which is [`Family::SampledCluster`] and the
//! kernel `sampled_cluster`. Its blocks read the keys once, and keep those that pass a bound estimated from a
//! key sample.

use crate::params::LaunchParams;
use crate::plan::cost::{
    BlockWork, CostBound, LaunchWork, Model, ModelSet, SmLoad, UniformRows, VECTOR_BYTES,
};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::planner::Planner;
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::{ClusterLists, SampledClusterPolicy};

/// The number of blocks that fit in the registers of an SM.
const MAX_BLOCKS_PER_SM: u32 = 2;

/// Plans a launch with clusters of `width` blocks. Returns `None` if that width is not allowed for this k, if
/// a block cannot sort that many items, if a block would need too much shared memory, or if the grid would
/// have too many blocks.
pub(super) fn launch(width: u32, planner: &Planner, problem: &Problem) -> Option<SelectionLaunch> {
    let limits = &planner.limits;
    if width > planner.max_gather_width(problem)?
        || problem.max_sorted_items() > SampledClusterPolicy::MAX_SORTED_ITEMS
    {
        return None;
    }
    let k = problem.max_items();
    let len = problem.typical_len().max(k);
    let candidate_capacity = SampledClusterPolicy::candidates_per_block(problem.key_width, k, len, width);
    let lists = ClusterLists::for_policy(
        SampledClusterPolicy::for_key_width(problem.key_width),
        width,
        candidate_capacity,
        k,
    );
    if lists.bytes > limits.smem_per_block_optin_bytes {
        return None;
    }

    let kernel = kernel_for!(problem.key_width, "sampled_cluster");
    let shape = LaunchShape {
        blocks: problem.blocks_at_cluster_width(width)?,
        threads: SampledClusterPolicy::THREADS,
        shared_bytes: lists.bytes,
        cluster_width: width,
    };
    let params = LaunchParams {
        members: width,
        candidate_capacity,
        list_capacity: k,
        // The memory for the selection ends at the offset of the candidate lists' headers.
        selection_smem_bytes: lists.headers,
        ..LaunchParams::NONE
    };
    Some(SelectionLaunch::new(Family::SampledCluster, kernel, shape, params, len.div_ceil(width)))
}

/// Returns the work of a cluster's busiest block. This is the *leader*, which selects from the candidates of
/// all blocks.
pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let LaunchShape { threads, cluster_width: width, shared_bytes, .. } = launch.shape;
    let block = BlockWork {
        threads: threads.into(),
        cluster_neighbors: (width - 1).into(),
        row_peers: (width - 1).into(),
        keys: rows.len.div_ceil(width).into(),
        // The leader receives all candidates, as if it were the only block.
        candidates: SampledClusterPolicy::candidates_per_block(problem.key_width, rows.items, rows.len, 1)
            .min(rows.len)
            .into(),
        items: rows.items.into(),
        sorted_items: problem.max_sorted_items().min(rows.items).into(),
        ..BlockWork::default()
    };
    let load =
        SmLoad::new(rows.count, width, limits.resident_blocks(MAX_BLOCKS_PER_SM, shared_bytes), limits);
    LaunchWork::new(Model::SampledCluster, block, load, rows, problem, limits)
}

pub(super) const fn cost_bound(cluster_width: u32, rows: UniformRows) -> CostBound {
    CostBound {
        possible_models: ModelSet::new(Model::SampledCluster),
        threads: SampledClusterPolicy::THREADS,
        cluster_width,
        max_blocks_per_sm: MAX_BLOCKS_PER_SM,
        min_row_peers: cluster_width - 1,
        min_keys: rows.len / cluster_width,
        min_items: rows.items,
        max_bytes_in_flight_per_thread: VECTOR_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::family::gather_grid::tests::problem;

    #[test]
    fn k_is_limited_to_4096_or_to_2048_if_sorted() {
        let is_planned = |k, is_sorted| {
            Family::SampledCluster
                .launch_if_forced(&Planner::H200, &problem(64, 1 << 17, k, is_sorted))
                .is_some()
        };
        assert_eq!([4096, 4097].map(|k| is_planned(k, false)), [true, false]);
        assert_eq!([2048, 2049].map(|k| is_planned(k, true)), [true, false]);
    }
}
