//! A warp for each segment of up to 1,024 keys.

use super::{Demand, Family, GUESSED, Launch, LaunchShape, Planner, Tile, Variant};
use crate::params::{LaunchParams, ServingPlan};
use crate::policy::{WarpMemory, word_bytes};

/// The largest k that a warp selects fast.
pub(super) const FEW_ITEMS: u32 = 128;

pub(super) fn launch(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (Tile { keys_per_thread: keys_of_lane, .. }, kernel, _) =
        Tile::of(Family::Warp, demand, demand.max_segment_size)?;
    let (warps, warp_bytes) = (WarpMemory::WARPS_PER_BLOCK, bytes(demand, keys_of_lane));
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(warps);
    let shape = LaunchShape::of(blocks, 32 * warps, warps * warp_bytes);
    // To copy all keys, a warp does not search.
    let selects_many = demand.items() > FEW_ITEMS && (demand.max_k < demand.max_segment_size || demand.sorts);
    let of_items =
        u64::from(demand.items().saturating_sub(FEW_ITEMS) * keys_of_lane / 32) * GUESSED.warp_item;
    let wave = if selects_many { GUESSED.warp_wave_of_many_items + of_items } else { GUESSED.warp_wave };
    let wave = if demand.has_options { wave * GUESSED.options_percent / 100 } else { wave };
    let time = GUESSED.time(demand, &planner.limits, 32, [wave; 2], 0);
    let params = LaunchParams { warp_bytes, ..LaunchParams::NONE };
    Some(Launch::of(Family::Warp, kernel, shape, params, 32 * keys_of_lane, time))
}

/// Warps that take the rows of up to 1,024 keys, each by the method for its length, and leave the others.
pub(super) fn by_length(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let launch = Family::Warp
        .launch(planner, &Demand { max_segment_size: ServingPlan::WARP_LEN.into(), ..*demand })?;
    Some(Launch { kernel: kernel_of!(demand, "warp", "_by_length"), ..launch })
}

/// The shared memory of a warp.
fn bytes(demand: &Demand, keys_of_lane: u32) -> u32 {
    let (memory, items) =
        (WarpMemory::of(word_bytes(demand.key_width), keys_of_lane), demand.items().min(32 * keys_of_lane));
    if demand.has_options {
        memory.list() + (4 * items).next_multiple_of(16)
    } else {
        memory.bytes(items, demand.sorts)
    }
}
