//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::{Demand, Family, Launch, LaunchShape, Loads, Planner};
use crate::params::LaunchParams;
use crate::policy::SubwarpTile;

pub(super) fn launch(_: &Planner, demand: &Demand) -> Option<Launch> {
    let tile = SubwarpTile::of(demand.key_width, demand.max_segment_size, demand.max_k)
        .filter(|_| demand.loads == Loads::Bulk)?;
    let kernel = kernel_among!(demand, "subwarp", tile.capacity, 64, 128, 256);
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(tile.segments());
    let shape = LaunchShape::of(blocks, SubwarpTile::THREADS, tile.shared_bytes());
    Some(Launch::of(Family::Subwarp, kernel, shape, LaunchParams::NONE, tile.capacity))
}
