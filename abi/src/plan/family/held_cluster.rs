//! A cluster for each segment, whose blocks hold all keys in registers.

use super::{Demand, Family, Launch, LaunchShape, Planner, Tile, Variant};
use crate::params::LaunchParams;
use crate::plan::CostModel;
use crate::policy::{ClusterLists, HeldTile, SegmentLines};

/// None unless k is small and the cluster holds a segment. The estimate holds for one width, with which all
/// clusters run at once.
pub(super) fn launch(variant: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (Variant { family, width, .. }, Planner { policy, limits, .. }) = (variant, planner);
    let (Tile { keys_per_thread, .. }, kernel, _) = Tile::of(family, demand, 0)?;
    let tile = HeldTile { keys_per_thread, ..HeldTile::of(demand.key_width) };
    let (k, len) = (demand.items(), demand.len());
    let widest = planner.gathering_width(demand)?;
    let candidates = |width| ClusterLists::candidates(SegmentLines::of(len, 0, width), k, len);
    // Whether a cluster holds the segment, and its blocks have at most `most` candidates each.
    let serves = |width, most| {
        width <= widest
            && SegmentLines::of(len, 0, width).keys <= tile.capacity()
            && candidates(width) <= most
    };
    (serves(width, tile.max_bounded()) && demand.num_segments <= (i32::MAX as u32 / width).into())
        .then_some(())?;
    let narrowest = |most| {
        let width = [1, 2, 4, 8].into_iter().find(|&width| serves(width, most))?;
        (demand.num_segments * u64::from(width) <= limits.usable_by(width).into()).then_some(width)
    };
    // With a candidate for each thread, a wider cluster is faster than a narrower one with more of them, if
    // there is room for it.
    let is_trusted = policy.forced_width.is_none()
        && narrowest(tile.threads).or_else(|| narrowest(tile.max_bounded())) == Some(width);
    let candidates = ClusterLists::row_len(candidates(width));
    let ClusterLists { headers: selecting_bytes, bytes: shared_bytes, .. } =
        ClusterLists::of_tile(tile, width, candidates, k);
    let blocks = demand.num_segments as u32 * width;
    let shape = LaunchShape { blocks, threads: tile.threads, shared_bytes, cluster_width: width };
    let params =
        LaunchParams { members: width, candidates, listed: k, selecting_bytes, ..LaunchParams::NONE };
    let CostModel { held_cluster, held_cluster_long, .. } = limits.costs;
    let costs = if family == Family::HeldCluster { held_cluster } else { held_cluster_long };
    let time = costs.time(demand, limits, candidates * width, [width, 1, limits.usable_by(width)]);
    (shared_bytes <= limits.smem_per_block_optin_bytes)
        .then_some(Launch { is_trusted, ..Launch::of(family, kernel, shape, params, tile.capacity(), time) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::family::sampled_grid::tests::demand;
    use crate::policy::{ClusterPolicy, ClusterSizing, Streaming};

    /// Small k, clusters that all run at once, and no caps that concern chunks.
    #[test]
    fn others_are_left_to_the_kernels_that_stage_chunks() {
        let policy = ClusterPolicy::DEFAULT;
        let of = |policy: &ClusterPolicy, family: Family, segments, size, k| {
            let planner = Planner { policy: *policy, ..Planner::H200 };
            let launch = family.launch(&planner, &demand(segments, size, k, true))?;
            launch.is_trusted.then_some(launch.shape.cluster_width)
        };
        let width =
            |policy: &ClusterPolicy, segments, size, k| of(policy, Family::HeldCluster, segments, size, k);
        assert_eq!([4096, 4097].map(|k| width(&policy, 1, 131_072, k)), [Some(8), None]);
        // More blocks than hold the keys, so that each has fewer of the k best, if there is room for them.
        assert_eq!([64, 2048].map(|k| width(&policy, 1, 32_768, k)), [Some(2), Some(8)]);
        assert_eq!(
            [15, 16, 66, 67].map(|segments| width(&policy, segments, 32_768, 2048)),
            [Some(8), Some(2), Some(2), None]
        );
        assert_eq!([15, 16].map(|segments| width(&policy, segments, 131_072, 64)), [Some(8), None]);
        assert_eq!([131_072, 131_073].map(|size| width(&policy, 1, size, 64)), [Some(8), None]);
        let long = |segments, size, k| of(&policy, Family::HeldClusterLong, segments, size, k);
        assert_eq!([132, 133].map(|segments| long(segments, 32_000, 50)), [Some(1), None]);
        assert_eq!([66, 67].map(|segments| long(segments, 65_536, 2048)), [Some(2), None]);
        assert_eq!([262_144, 262_145].map(|size| long(1, size, 64)), [Some(8), None]);
        for policy in [
            ClusterPolicy { read_once_max_k: 63, ..policy },
            ClusterPolicy { max_cluster_width: Some(4), ..policy },
            ClusterPolicy { max_resident_chunks: Some(9), ..policy },
            ClusterPolicy { streaming: Streaming::Always, ..policy },
            ClusterPolicy { sizing: ClusterSizing::Portable, ..policy },
        ] {
            assert_eq!(width(&policy, 1, 131_072, 64), None, "{policy:?}");
        }
    }
}
