//! Several segments in a warp: for up to 8 of up to 256 adjacent keys.

use super::network;
use super::{Demand, DeviceLimits, Family, GUESSED, Launch, LaunchShape, Loads, Planner, Tile, WaveCosts};
use crate::params::LaunchParams;
use crate::plan::cost::short_rows;
use crate::policy::Subwarps;

pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    if demand.loads != Loads::Bulk || demand.items() > Subwarps::MAX_K {
        return None;
    }
    // There is no tile for 64-bit keys: their sorting network takes three times as many instructions.
    let (tile, kernel) = Tile::smallest(Family::Subwarp, demand, demand.max_segment_size)?;
    let segments_of_block = Subwarps::THREADS / tile.threads;
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(segments_of_block);
    let shape = LaunchShape::of(blocks, Subwarps::THREADS, segments_of_block * Subwarps::SEGMENT_BYTES);
    let (time, has_sound_estimate) = if network::sets_the_costs(demand) {
        (short_rows::subwarp(demand, tile.capacity()).time(demand, &planner.limits), true)
    } else {
        let guess = WaveCosts::each(GUESSED.subwarp_wave).time(demand, &planner.limits, tile.threads);
        (guess, is_guess_sound(demand, &planner.limits))
    };
    let launch = Launch::of(Family::Subwarp, kernel.name, shape, LaunchParams::NONE, tile.capacity(), time);
    Some(Launch { has_sound_estimate, ..launch })
}

/// The guess holds if the segments are so many that fewer instructions count more than the time of one.
fn is_guess_sound(demand: &Demand, limits: &DeviceLimits) -> bool {
    let least_segments =
        u64::from(Subwarps::MIN_SEGMENTS_PER_MULTIPROCESSOR) * u64::from(limits.multiprocessors);
    let saves_instructions = demand.max_segment_size <= 128 || demand.max_k >= Subwarps::MIN_K_OF_LONG;
    demand.num_segments >= least_segments && saves_instructions
}
