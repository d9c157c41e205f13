//! Plans a launch of the grid kernel whose blocks hold all keys in registers.

use super::{ClusterLimits, Demand, GridMethod, GridPlan};
use crate::policy::{ClusterPolicy, GridTileWorkspace, GridWorkspace, RegisterTile, SegmentLines};

/// Plans a launch in which all blocks run at once, with as few for each segment as hold it. None if the policy does not allow that blocks hold all
/// keys, if one block is enough, if the device has too few multiprocessors, or if k is too large for the candidates that a block has room for.
#[must_use]
pub fn plan_grid_tile(policy: &ClusterPolicy, demand: &Demand, limits: &ClusterLimits) -> Option<GridPlan> {
    if policy.read_once_max_k == 0 {
        return None;
    }
    let tile = RegisterTile::of(demand.key_width);
    let (segments, len) = (u32::try_from(demand.num_segments).ok()?.max(1), demand.len());
    let k = demand.max_k.min(len.into()) as u32;
    let most = (limits.multiprocessors / segments).min(GridTileWorkspace::max_blocks(tile.threads));
    let least = len.div_ceil(tile.capacity());
    if least <= 1 {
        return None;
    }
    let serves = |blocks: &u32| {
        let lines = SegmentLines::of(len, 0, *blocks);
        lines.keys <= tile.capacity() && lines.candidates(k, len) <= GridTileWorkspace::MAX_CANDIDATES
    };
    // The rows of a matrix are often a power of two long. Each of an odd number of blocks has as much of a column as the others.
    let blocks = (least | 1..=most).step_by(2).find(serves).or_else(|| (least..=most).find(serves))?;

    let sorted = if demand.sorts { k } else { 0 };
    let dynamic_smem_bytes = tile.shared_bytes(GridTileWorkspace::ROW_LEN, k);
    (dynamic_smem_bytes <= limits.smem_per_block_optin_bytes).then_some(GridPlan {
        policy: tile.selection(),
        groups: segments,
        members: blocks,
        block_keys: tile.capacity(),
        listed: k,
        method: GridMethod::Registers,
        sorted,
        dynamic_smem_bytes,
        workspace: GridWorkspace {
            exchange_bytes: 0,
            buffer_bytes: GridTileWorkspace::segment_bytes(tile.word_bytes, blocks),
            groups: segments,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::ClusterLimits;
    use crate::plan::grid::tests::demand;

    /// As few blocks as hold a segment, an odd number if there are multiprocessors for it, and more for larger k.
    #[test]
    fn blocks_hold_the_segment() {
        let blocks = |num_segments, max_segment_size, max_k| {
            let demand = demand(num_segments, max_segment_size, max_k, max_k <= 2048);
            let plan = plan_grid_tile(&ClusterPolicy::DEFAULT, &demand, &ClusterLimits::H200)?;
            assert!(plan.groups * plan.members <= ClusterLimits::H200.multiprocessors);
            assert!(plan.dynamic_smem_bytes <= ClusterLimits::H200.smem_per_block_optin_bytes);
            Some(plan.members)
        };
        assert_eq!(blocks(1, 1 << 20, 100), Some(65));
        assert_eq!(blocks(2, 1 << 20, 1024), Some(65));
        assert_eq!(blocks(1, 1 << 20, 2048), Some(99));
        assert_eq!(blocks(1, 1 << 20, 4096), None);
        assert_eq!(blocks(8, 1 << 18, 100), Some(16));
        assert_eq!(blocks(3, 1 << 20, 100), None);
        assert_eq!([16_384, 16_385].map(|len| blocks(1, len, 40)), [None, Some(3)]);
        assert_eq!(blocks(67, 20_000, 10), None);
    }
}
