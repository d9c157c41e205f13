//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::{Demand, Family, GUESSED, Launch, LaunchShape, Loads, Planner, Tile, Variant};
use crate::params::LaunchParams;
use crate::policy::Subwarps;

pub(super) fn launch(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    // There is no tile for 64-bit keys: their sorting network takes three times as many instructions.
    let (tile, kernel, _) = Tile::of(Family::Subwarp, demand, demand.max_segment_size)
        .filter(|_| demand.loads == Loads::Bulk && demand.items() <= Subwarps::MAX_K)?;
    let segments = Subwarps::THREADS / tile.threads;
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(segments);
    let shape = LaunchShape::of(blocks, Subwarps::THREADS, segments * Subwarps::SEGMENT_BYTES);
    let time = GUESSED.time(demand, &planner.limits, tile.threads, [GUESSED.subwarp_wave; 2], 0);
    // The estimate holds if the segments are so many that fewer instructions count more than the time of one.
    let is_trusted = demand.num_segments / u64::from(Subwarps::MIN_SEGMENTS_PER_MULTIPROCESSOR)
        >= planner.limits.multiprocessors.into()
        && (demand.max_segment_size <= 128 || demand.max_k >= Subwarps::MIN_K_OF_LONG);
    let launch = Launch::of(Family::Subwarp, kernel, shape, LaunchParams::NONE, tile.capacity(), time);
    Some(Launch { is_trusted, ..launch })
}
