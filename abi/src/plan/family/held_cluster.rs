//! A cluster for each segment, whose blocks hold all keys in registers.

use super::{Demand, Family, Launch, LaunchShape, Planner, ReadLaunch, Tile};
use crate::params::LaunchParams;
use crate::policy::{ClusterLists, HeldTile, SegmentLines};

/// With clusters of `width` blocks. None unless k is small and the cluster holds a segment.
pub(super) fn launch(family: Family, width: u32, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let limits = &planner.limits;
    // The family has one tile for each width of keys.
    let (Tile { keys_per_thread, .. }, kernel) = Tile::smallest(family, demand, 0)?;
    let tile = HeldTile { keys_per_thread, ..HeldTile::of(demand.key_width) };
    let clusters = Clusters { planner, demand, tile, widest: planner.gathering_width(demand)? };
    if !clusters.serve(width, tile.max_bounded()) {
        return None;
    }
    let blocks = demand.blocks(width)?;
    let k = demand.items();
    let candidates = ClusterLists::row_len(clusters.candidates_of_block(width));
    let lists = ClusterLists::of_tile(tile, width, candidates, k);
    if lists.bytes > limits.smem_per_block_optin_bytes {
        return None;
    }

    let shape =
        LaunchShape { blocks, threads: tile.threads, shared_bytes: lists.bytes, cluster_width: width };
    let params = LaunchParams {
        members: width,
        candidates,
        listed: k,
        selecting_bytes: lists.headers,
        ..LaunchParams::NONE
    };
    let costs = if family == Family::HeldCluster {
        limits.costs.held_cluster
    } else {
        limits.costs.held_cluster_long
    };
    let reading = ReadLaunch {
        candidates: candidates * width,
        members: width,
        resident_blocks: 1,
        multiprocessors: limits.usable_by(width),
    };
    let time = costs.time(demand, limits, &reading);
    let is_trusted = planner.policy.forced_width.is_none() && clusters.trusted_width() == Some(width);
    Some(Launch { is_trusted, ..Launch::of(family, kernel.name, shape, params, tile.capacity(), time) })
}

/// The clusters of all widths for a demand.
struct Clusters<'a> {
    planner: &'a Planner,
    demand: &'a Demand,
    tile: HeldTile,
    widest: u32,
}

impl Clusters<'_> {
    fn lines(&self, width: u32) -> SegmentLines {
        SegmentLines::of(self.demand.len(), 0, width)
    }

    fn candidates_of_block(&self, width: u32) -> u32 {
        ClusterLists::candidates(self.lines(width), self.demand.items(), self.demand.len())
    }

    /// Whether a cluster of this width holds a segment, with at most so many candidates in each block.
    fn serve(&self, width: u32, most_candidates: u32) -> bool {
        width <= self.widest
            && self.lines(width).keys <= self.tile.capacity()
            && self.candidates_of_block(width) <= most_candidates
    }

    /// The narrowest width that serves, if all its clusters run at once.
    fn narrowest(&self, most_candidates: u32) -> Option<u32> {
        let width = [1, 2, 4, 8].into_iter().find(|&width| self.serve(width, most_candidates))?;
        let blocks = self.demand.num_segments * u64::from(width);
        if blocks > self.planner.limits.usable_by(width).into() {
            return None;
        }
        Some(width)
    }

    /// The one width for which the estimate holds. With a candidate for each thread, a wider cluster is
    /// faster than a narrower one with more of them, if there is room for it.
    fn trusted_width(&self) -> Option<u32> {
        self.narrowest(self.tile.threads).or_else(|| self.narrowest(self.tile.max_bounded()))
    }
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
