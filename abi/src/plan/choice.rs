//! Chooses between the kernels for segments that are too long for the baseline.

use super::{
    ClusterFilterPlan, ClusterLimits, ClusterTilePlan, Demand, cluster_time, grid_policy, grid_time,
    plan_cluster_filter, plan_cluster_tile, plan_grid_tile,
};
use crate::policy::{ClusterPolicy, RegisterTile};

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

/// The kernel with which the cluster backend serves a demand: blocks that hold all keys if they can, otherwise the faster of the others by estimate.
#[must_use]
pub fn cluster_kernel(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> ClusterKernel {
    let long = || plan_cluster_tile(policy, demand, limits, RegisterTile::of(demand.key_width).doubled());
    if let Some(plan) = short_tile(policy, demand, limits).or_else(long) {
        return ClusterKernel::Tile(plan);
    }
    let is_faster = |plan: &ClusterFilterPlan| {
        // For few segments the staging kernels use clusters that are twice as wide.
        let are_few =
            demand.num_segments.saturating_mul(3 * u64::from(plan.width)) < limits.multiprocessors.into();
        !are_few || cluster_time(policy, demand, limits).is_none_or(|staging| plan.time <= staging)
    };
    plan_cluster_filter(policy, demand, limits)
        .filter(is_faster)
        .map_or(ClusterKernel::Staging, ClusterKernel::Filter)
}

/// The launch of clusters whose threads hold at most 128 bytes of keys. No other kernel was measured to be faster, so it needs no estimate.
fn short_tile(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> Option<ClusterTilePlan> {
    let tile = RegisterTile::of(demand.key_width);
    [tile.quartered(), tile].into_iter().find_map(|tile| plan_cluster_tile(policy, demand, limits, tile))
}

/// The largest k for which small blocks serve many segments sooner than clusters that read all keys once.
const SMALL_BLOCKS_MAX_K: u64 = 512;

/// Whether the grid backend is expected to serve a demand sooner than the cluster backend: where there are few long segments, on which a
/// cluster puts at most 16 multiprocessors, and where segments are so long that reading them takes most of the time.
///
/// Of choices that are about equal, clusters win: they need no workspace. Neither do the small blocks that [`grid_policy`] gives to many segments.
/// With k up to 512 these were faster than clusters, with k = 2,048 slower.
#[must_use]
pub fn grid_is_faster(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> bool {
    if short_tile(policy, demand, limits).is_some() {
        return false;
    }
    let filter = plan_cluster_filter(policy, demand, limits);
    if filter.is_some() && grid_policy(demand, limits).is_batch() && demand.max_k <= SMALL_BLOCKS_MAX_K {
        return true;
    }
    let holds_keys = plan_grid_tile(policy, demand, limits).is_some();
    let grid = if holds_keys { limits.costs.grid_tile } else { grid_time(demand, limits) };
    let filter = filter.map_or(u64::MAX, |plan| plan.time);
    grid < filter && cluster_time(policy, demand, limits).is_some_and(|staging| grid + grid / 20 < staging)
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
                grid_is_faster(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200),
                by_grid,
                "{demand:?}"
            );
        }
    }

    /// With small k, a small block for each.
    #[test]
    fn many_segments_go_to_the_grid() {
        for (num_segments, k, by_grid) in [(264, 256, true), (263, 256, false), (264, 2048, false)] {
            let demand = demand(num_segments, 1 << 15, k, false);
            let is_faster = grid_is_faster(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200);
            assert_eq!(is_faster, by_grid, "{demand:?}");
        }
    }
}
