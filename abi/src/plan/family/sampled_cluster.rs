//! A cluster for each segment, whose blocks read the keys once, and keep those within a bound from a sample.

use super::{Demand, Family, Launch, LaunchShape, Planner, Variant};
use crate::params::LaunchParams;
use crate::policy::{ClusterFilter, ClusterLists};

/// None if a block cannot sort so many items, or if its shared memory is too small.
pub(super) fn launch(variant: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let width = variant.width;
    let (limits, k, len) = (&planner.limits, demand.items(), demand.usual_len().max(demand.items()));
    planner
        .gathering_width(demand)
        .filter(|&widest| width <= widest && demand.sorted() <= ClusterFilter::SORTS_UP_TO)?;
    let candidates = |width| ClusterFilter::row_len(demand.key_width, k, len, width);
    let ClusterLists { headers: selecting_bytes, bytes: shared_bytes, .. } =
        ClusterLists::of_filter(ClusterFilter::of(demand.key_width), width, candidates(width), k);
    let blocks = i32::try_from(demand.num_segments.checked_mul(width.into())?).ok()? as u32;
    let shape = LaunchShape { blocks, threads: ClusterFilter::THREADS, shared_bytes, cluster_width: width };
    let params = LaunchParams {
        members: width,
        candidates: candidates(width),
        listed: k,
        selecting_bytes,
        ..LaunchParams::NONE
    };
    let time =
        limits.costs.sampled_cluster.time(demand, limits, candidates(1), [width, 2, limits.usable_by(width)]);
    let kernel = kernel_for!(demand.key_width, "sampled_cluster");
    (shared_bytes <= limits.smem_per_block_optin_bytes).then_some(Launch::of(
        Family::SampledCluster,
        kernel,
        shape,
        params,
        len.div_ceil(width),
        time,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::family::sampled_grid::tests::demand;

    #[test]
    fn widths_fill_the_device() {
        let width = |num_segments, max_segment_size, k| {
            let demand = demand(num_segments, max_segment_size, k, true);
            Family::SampledCluster.launch(&Planner::H200, &demand).map(|launch| launch.shape.cluster_width)
        };
        assert_eq!(width(64, 1 << 17, 64), Some(2));
        assert_eq!(width(256, 1 << 17, 2048), Some(1));
        assert_eq!(width(8, 1 << 20, 100), Some(8));
    }

    #[test]
    fn k_is_limited_by_the_policy_and_by_the_sort() {
        let is_planned = |k, sorts| {
            Family::SampledCluster.launch(&Planner::H200, &demand(64, 1 << 17, k, sorts)).is_some()
        };
        assert_eq!([4096, 4097].map(|k| is_planned(k, false)), [true, false]);
        assert_eq!([2048, 2049].map(|k| is_planned(k, true)), [true, false]);
    }
}
