//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::tiles::Tile;
use crate::params::LaunchParams;
use crate::plan::cost::{Model, Rows, Work};
use crate::plan::demand::{Demand, Loads};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};
use crate::plan::variant::Family;
use crate::policy::Subwarps;

pub(super) fn launch(demand: &Demand) -> Option<Launch> {
    if demand.loads != Loads::Bulk || demand.items() > Subwarps::MAX_K {
        return None;
    }
    // There is no tile for 64-bit keys: their sorting network takes three times as many instructions.
    let (tile, kernel) = Tile::smallest(Family::Subwarp, demand, demand.max_segment_size)?;
    let segments_of_block = Subwarps::THREADS / tile.threads;
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(segments_of_block);
    let shape = LaunchShape::of(blocks, Subwarps::THREADS, segments_of_block * Subwarps::SEGMENT_BYTES);
    Some(Launch::of(Family::Subwarp, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    Work::of(Model::Subwarp, Tile::work(launch, rows, demand, limits), rows, demand, limits)
}
