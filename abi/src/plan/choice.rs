//! Chooses between the kernels for segments that are too long for the baseline.

use super::{
    ClusterFilterPlan, ClusterLimits, ClusterTilePlan, Demand, GridMethod, GridPlan, cluster_time,
    grid_policy, grid_prefilter_time, grid_time, plan_cluster_filter, plan_cluster_tile, plan_grid,
    plan_grid_prefilter, plan_grid_tile,
};
use crate::policy::{ClusterPolicy, ClusterSizing, RegisterTile};
use core::cell::LazyCell;

/// The kinds of kernel of the cluster backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterKernel {
    /// The blocks hold all keys in registers.
    Tile(ClusterTilePlan),
    /// The blocks read the keys once, and keep those within a bound from a sample.
    Filter(ClusterFilterPlan),
    /// The blocks stage chunks in shared memory. [`plan_cluster`](super::plan_cluster) plans the launch, for which it needs the driver.
    Staging,
}

/// What [`choose_kernel`] chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelChoice {
    /// The kernel with which the cluster backend serves the demand: blocks that hold all keys if they can, otherwise the faster of the others by
    /// estimate.
    pub cluster: ClusterKernel,
    /// Whether the grid backend is expected to be faster: where there are few long segments, on which a cluster puts at most 16 multiprocessors, and
    /// where segments are so long that reading them takes most of the time. If both are about equal, clusters win, since they need no workspace.
    /// Always false for [portable](ClusterSizing::Portable) launches, which use clusters.
    pub is_grid_faster: bool,
}

/// The largest k for which the small blocks that [`grid_policy`] gives to many segments are chosen before clusters that read all keys once. With k up
/// to 512 they were faster, with k = 2,048 slower. They need no workspace.
const SMALL_BLOCKS_MAX_K: u64 = 512;

/// Chooses between the cluster kernels and the grid backend. Does not call the driver.
#[must_use]
pub fn choose_kernel(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> KernelChoice {
    let tile = RegisterTile::of(demand.key_width);
    let holding = |tile| plan_cluster_tile(policy, demand, limits, tile).map(ClusterKernel::Tile);
    // No other kernel was measured to be faster than these two, so they need no estimate.
    if let Some(cluster) = holding(tile.quartered()).or_else(|| holding(tile)) {
        return KernelChoice { cluster, is_grid_faster: false };
    }
    let filter = plan_cluster_filter(policy, demand, limits);
    // This estimate takes a search, and is not always needed.
    let staging = LazyCell::new(|| cluster_time(policy, demand, limits));

    let beats_staging = |plan: &ClusterFilterPlan| {
        // For few segments the staging kernels use clusters that are twice as wide.
        let are_few =
            demand.num_segments.saturating_mul(3 * u64::from(plan.width)) < limits.multiprocessors.into();
        !are_few || policy.forced_width.is_some() || staging.is_none_or(|staging| plan.time <= staging)
    };
    let cluster = holding(tile.doubled())
        .or_else(|| filter.filter(beats_staging).map(ClusterKernel::Filter))
        .unwrap_or(ClusterKernel::Staging);

    if policy.sizing == ClusterSizing::Portable {
        return KernelChoice { cluster, is_grid_faster: false };
    }
    if filter.is_some() && grid_policy(demand, limits).is_batch() && demand.max_k <= SMALL_BLOCKS_MAX_K {
        return KernelChoice { cluster, is_grid_faster: true };
    }
    let (plan, grid) = choose_grid(policy, demand, limits);
    // Clusters that hold all keys have no estimate. Only more blocks that do the same were measured to be faster.
    let may_be_faster = plan.method == GridMethod::Registers || !matches!(cluster, ClusterKernel::Tile(_));
    let is_grid_faster = may_be_faster
        && filter.is_none_or(|plan| grid < plan.time)
        && staging.is_some_and(|staging| grid + grid / 20 < staging);
    KernelChoice { cluster, is_grid_faster }
}

/// The launch with which the grid backend serves the demand, and its estimated time in nanoseconds: blocks that hold all keys if they can, otherwise the
/// faster of the others.
#[must_use]
pub fn choose_grid(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> (GridPlan, u64) {
    let prefilter = plan_grid_prefilter(policy, demand, limits);
    let prefilter = prefilter.map(|plan| (plan, grid_prefilter_time(&plan, demand, limits)));
    let holding = || plan_grid_tile(policy, demand, limits).map(|plan| (plan, limits.costs.grid_tile));
    let sampling = grid_time(demand, limits);
    prefilter
        .filter(|_| policy.forces_prefilter)
        .or_else(holding)
        .or(prefilter.filter(|(_, time)| *time < sampling))
        .unwrap_or_else(|| (plan_grid(grid_policy(demand, limits), demand, limits), sampling))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::grid::tests::demand;

    /// `benches/tests/fit.rs` has more of them, with their times.
    #[test]
    fn few_long_segments_go_to_the_grid() {
        for (num_segments, max_segment_size, by_grid) in [
            (1, 1 << 17, false),
            (1, 1 << 24, true),
            (8, 1 << 24, true),
            (16, 1 << 20, true),
            (256, 1 << 17, false),
            (128, 1 << 20, false),
        ] {
            let demand = demand(num_segments, max_segment_size, 1024, false);
            assert_eq!(
                choose_kernel(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200).is_grid_faster,
                by_grid,
                "{demand:?}"
            );
        }
    }

    #[test]
    fn portable_launches_use_clusters() {
        let policy = ClusterPolicy { sizing: ClusterSizing::Portable, ..ClusterPolicy::DEFAULT };
        let chosen = choose_kernel(&policy, &demand(1, 1 << 24, 1024, false), &ClusterLimits::H200);
        assert_eq!(chosen, KernelChoice { cluster: ClusterKernel::Staging, is_grid_faster: false });
    }

    /// With small k, a small block for each.
    #[test]
    fn many_segments_go_to_the_grid() {
        for (num_segments, k, by_grid) in [(264, 256, true), (263, 256, false), (264, 2048, false)] {
            let demand = demand(num_segments, 1 << 15, k, false);
            let is_faster =
                choose_kernel(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200).is_grid_faster;
            assert_eq!(is_faster, by_grid, "{demand:?}");
        }
    }

    /// Otherwise a few such segments would be held in registers, or staged by 16 blocks each.
    #[test]
    fn clusters_of_a_forced_width_filter() {
        for (width, len) in [1, 2, 4, 8].into_iter().flat_map(|width| [(width, 1 << 16), (width, 1 << 20)]) {
            let policy = ClusterPolicy { forced_width: Some(width), ..ClusterPolicy::DEFAULT };
            let chosen = choose_kernel(&policy, &demand(2, len, 64, false), &ClusterLimits::H200).cluster;
            assert!(matches!(chosen, ClusterKernel::Filter(plan) if plan.width == width), "{chosen:?}");
        }
    }
}
