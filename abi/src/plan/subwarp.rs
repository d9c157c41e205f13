//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::{Demand, Family, Launch, LaunchShape, Loads, Planner, Tile};
use crate::params::LaunchParams;
use crate::policy::Subwarps;

pub(super) fn launch(_: &Planner, demand: &Demand) -> Option<Launch> {
    // There is no tile for 64-bit keys: their sorting network takes three times as many instructions.
    let (tile, kernel, _) = Tile::of(Family::Subwarp, demand, demand.max_segment_size)
        .filter(|_| demand.loads == Loads::Bulk && demand.items() <= Subwarps::MAX_K)?;
    let segments = Subwarps::THREADS / tile.threads;
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(segments);
    let shape = LaunchShape::of(blocks, Subwarps::THREADS, segments * Subwarps::SEGMENT_BYTES);
    Some(Launch::of(Family::Subwarp, kernel, shape, LaunchParams::NONE, tile.capacity()))
}
