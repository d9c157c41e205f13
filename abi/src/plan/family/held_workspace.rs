//! Several blocks for each segment, which hold all keys in registers. A second launch selects from their
//! candidates.

use super::{Demand, Family, Launch, LaunchShape, Planner};
use crate::params::LaunchParams;
use crate::policy::{GridTileWorkspace, HeldTile, SegmentLines};

/// None if one block is enough, if not all run at once, or if k is too large for the list of a block.
pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let Planner { policy, limits, .. } = planner;
    if policy.read_once_max_k == 0 {
        return None;
    }
    let tile = HeldTile::of(demand.key_width);
    let segments = u32::try_from(demand.num_segments).ok()?.max(1);
    let most_blocks = (limits.multiprocessors / segments).min(GridTileWorkspace::max_blocks(tile.threads));
    let members = blocks_of_segment(demand, tile, most_blocks)?;
    let k = demand.items();
    let shared_bytes = GridTileWorkspace::shared_bytes(tile, k);
    if shared_bytes > limits.smem_per_block_optin_bytes {
        return None;
    }

    let kernel = kernel_for!(demand.key_width, "held_workspace");
    let shape = LaunchShape::of(segments * members, tile.threads, shared_bytes);
    let params = LaunchParams {
        groups: segments,
        members,
        candidates: GridTileWorkspace::reread(k),
        listed: k,
        ..LaunchParams::NONE
    };
    let segment_bytes =
        GridTileWorkspace::segment_bytes(tile.word_bytes, members, GridTileWorkspace::ROW_LEN);
    // All blocks run at once and have a tile each, so the time does not depend on the call.
    let time = limits.costs.held_workspace;
    Some(Launch {
        second_blocks: Some(segments),
        workspace_bytes: segment_bytes * u64::from(segments),
        ..Launch::of(Family::HeldWorkspace, kernel, shape, params, tile.capacity(), time)
    })
}

/// As few blocks as hold a segment and its candidates: from 2 to `most`.
fn blocks_of_segment(demand: &Demand, tile: HeldTile, most: u32) -> Option<u32> {
    let len = demand.len();
    let least = len.div_ceil(tile.capacity());
    if least <= 1 {
        return None;
    }
    let suffice = |blocks: &u32| {
        let lines = SegmentLines::of(len, 0, *blocks);
        lines.keys <= tile.capacity()
            && lines.candidates(demand.items(), len) <= GridTileWorkspace::MAX_CANDIDATES
    };
    // An odd number is what was timed.
    let least_odd = least | 1;
    let odd = (least_odd..=most).step_by(2).find(suffice);
    odd.or_else(|| (least..=most).find(suffice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::DeviceLimits;
    use crate::plan::family::sampled_grid::tests::demand;

    /// As few blocks as hold a segment, an odd number if there are multiprocessors for it, and more for
    /// larger k.
    #[test]
    fn blocks_hold_the_segment() {
        let blocks = |num_segments, max_segment_size, max_k| {
            let demand = demand(num_segments, max_segment_size, max_k, max_k <= 2048);
            let Launch { shape, params, .. } = Family::HeldWorkspace.launch(&Planner::H200, &demand)?;
            assert!(shape.blocks <= DeviceLimits::H200.multiprocessors);
            assert!(shape.shared_bytes <= DeviceLimits::H200.smem_per_block_optin_bytes);
            Some(params.members)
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
