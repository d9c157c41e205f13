//! Plans a launch of the cluster kernels whose blocks hold all keys in registers.

use super::{ClusterLimits, Demand};
use crate::policy::{ClusterPolicy, ClusterRows, RegisterTile, SegmentLines};

/// A launch of such a kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterTilePlan {
    /// How a block holds its keys.
    pub tile: RegisterTile,
    /// Blocks of a cluster.
    pub width: u32,
    /// Candidates that a block has room for.
    pub row_len: u32,
    /// Dynamic shared memory of a block, in bytes.
    pub dynamic_smem_bytes: u32,
}

/// Plans a launch of blocks that hold keys as `tile` says. None unless k is small, the clusters hold the segments, and all run at once.
#[must_use]
pub fn plan_cluster_tile(
    policy: &ClusterPolicy,
    demand: &Demand,
    limits: &ClusterLimits,
    tile: RegisterTile,
) -> Option<ClusterTilePlan> {
    let k = demand.max_k.min(demand.max_segment_size);
    let widest =
        policy.read_once_width(k).filter(|_| policy.forced_width.is_none())?.min(limits.max_cluster_width);
    // At most 4,096 items of a segment that fits its cluster.
    let (k, len) = (k as u32, u32::try_from(demand.max_segment_size).ok()?);
    let candidates = |width| ClusterRows::candidates(SegmentLines::of(len, 0, width), k, len);
    // The narrowest cluster that holds the segment, and whose blocks have at most `most` candidates each.
    let narrowest = |most| {
        [1, 2, 4, 8].into_iter().filter(|&width| width <= widest).find(|&width| {
            SegmentLines::of(len, 0, width).keys <= tile.capacity() && candidates(width) <= most
        })
    };
    let runs_at_once = |width: &u32| {
        // Each block has a multiprocessor to itself. A cluster lies within one part of the device, which has an even number of them, so that some
        // are left over by wider ones.
        let left_over = if *width > 2 { limits.multiprocessors / 10 } else { 0 };
        demand.num_segments.saturating_mul(u64::from(*width)) <= (limits.multiprocessors - left_over).into()
    };
    // With a candidate for each thread, a wider cluster is faster than a narrower one with more of them, if there is room for it.
    let width = narrowest(tile.threads)
        .filter(runs_at_once)
        .or_else(|| narrowest(tile.max_bounded()).filter(runs_at_once))?;
    let row_len = ClusterRows::row_len(candidates(width));
    let dynamic_smem_bytes = ClusterRows::of_tile(tile, width, row_len, k).bytes;
    let plan = ClusterTilePlan { tile, width, row_len, dynamic_smem_bytes };
    (dynamic_smem_bytes <= limits.smem_per_block_optin_bytes).then_some(plan)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_order::KeyWidth;
    use crate::plan::grid::tests::demand;
    use crate::policy::{ClusterSizing, Streaming};

    /// Small k, clusters that all run at once, and no caps that concern chunks.
    #[test]
    fn others_are_left_to_the_kernels_that_stage_chunks() {
        let policy = ClusterPolicy::DEFAULT;
        let of = |policy: &ClusterPolicy, tile, segments, size, k| {
            let demand = demand(segments, size, k, true);
            plan_cluster_tile(policy, &demand, &ClusterLimits::H200, tile).map(|plan| plan.width)
        };
        let tile = RegisterTile::of(KeyWidth::W32);
        let width = |policy: &ClusterPolicy, segments, size, k| of(policy, tile, segments, size, k);
        assert_eq!([4096, 4097].map(|k| width(&policy, 1, 131_072, k)), [Some(8), None]);
        // More blocks than hold the keys, so that each has fewer of the k best, if there is room for them.
        assert_eq!([64, 2048].map(|k| width(&policy, 1, 32_768, k)), [Some(2), Some(8)]);
        assert_eq!(
            [14, 15, 66, 67].map(|segments| width(&policy, segments, 32_768, 2048)),
            [Some(8), Some(2), Some(2), None]
        );
        assert_eq!([14, 15].map(|segments| width(&policy, segments, 131_072, 64)), [Some(8), None]);
        assert_eq!([131_072, 131_073].map(|size| width(&policy, 1, size, 64)), [Some(8), None]);
        // Few keys for each thread, where clusters of eight blocks all run at once.
        let short = |segments, size| of(&policy, tile.quartered(), segments, size, 64);
        assert_eq!(
            [(14, 32_768), (15, 32_768), (1, 32_769)].map(|(segments, size)| short(segments, size)),
            [Some(8), None, None]
        );
        let long = |segments, size, k| of(&policy, tile.doubled(), segments, size, k);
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
