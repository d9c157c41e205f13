//! A warp for each segment of up to 1,024 keys.

use super::network;
use super::{Demand, Family, GUESSED, Launch, LaunchShape, Planner, Tile, WaveCosts};
use crate::params::{LaunchParams, ServingPlan};
use crate::plan::cost::short_rows;
use crate::policy::{WarpMemory, word_bytes};

/// The largest k that a warp selects fast.
pub(super) const FEW_ITEMS: u32 = 128;
const LANES: u32 = 32;

pub(super) fn launch(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (tile, kernel) = Tile::smallest(Family::Warp, demand, demand.max_segment_size)?;
    let warps = WarpMemory::WARPS_PER_BLOCK;
    let warp_bytes = shared_bytes(demand, tile);
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(warps);
    let shape = LaunchShape::of(blocks, LANES * warps, warps * warp_bytes);
    let params = LaunchParams { warp_bytes, ..LaunchParams::NONE };
    let time = if network::sets_the_costs(demand) {
        short_rows::warp(demand, tile.capacity()).time(demand, &planner.limits)
    } else {
        WaveCosts::each(wave_time(demand, tile)).time(demand, &planner.limits, LANES)
    };
    Some(Launch::of(Family::Warp, kernel.name, shape, params, tile.capacity(), time))
}

/// Warps that take the rows of up to 1,024 keys, each by the method for its length, and leave the others.
pub(super) fn by_length(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let short_rows = Demand { max_segment_size: ServingPlan::WARP_LEN.into(), ..*demand };
    Some(Launch { kernel: kernel_of!(demand, "warp", "_by_length"), ..launch(planner, &short_rows)? })
}

fn wave_time(demand: &Demand, tile: Tile) -> u64 {
    // To copy all keys, a warp does not search.
    let plain = if demand.items() <= FEW_ITEMS || demand.only_copies() {
        GUESSED.warp_wave
    } else {
        let further_items = demand.items() - FEW_ITEMS;
        // Their cost is for rows of 1,024 keys, of which a lane holds 32.
        let of_further_items = u64::from(further_items * tile.keys_per_thread / 32) * GUESSED.warp_item;
        GUESSED.warp_wave_of_many_items + of_further_items
    };
    if demand.has_options { plain * GUESSED.options_percent / 100 } else { plain }
}

/// The shared memory of a warp.
fn shared_bytes(demand: &Demand, tile: Tile) -> u32 {
    let memory = WarpMemory::of(word_bytes(demand.key_width), tile.keys_per_thread);
    let items = demand.items().min(tile.capacity());
    if demand.has_options {
        memory.list() + (4 * items).next_multiple_of(16)
    } else {
        memory.bytes(items, demand.sorts)
    }
}
