//! A warp for each segment of up to 1,024 keys.

use super::tiles::Tile;
use crate::key_order::KeyWidth;
use crate::params::{LaunchParams, ServingPlan};
use crate::plan::cost::{Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};
use crate::plan::variant::Family;
use crate::policy::{WarpMemory, word_bytes};

const LANES: u32 = 32;

pub(super) fn launch(demand: &Demand) -> Option<Launch> {
    let (tile, kernel) = Tile::smallest(Family::Warp, demand, demand.max_segment_size)?;
    let warps = WarpMemory::WARPS_PER_BLOCK;
    let warp_bytes = shared_bytes(demand, tile);
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(warps);
    let shape = LaunchShape::of(blocks, LANES * warps, warps * warp_bytes);
    let params = LaunchParams { warp_bytes, ..LaunchParams::NONE };
    Some(Launch::of(Family::Warp, kernel.name, shape, params, tile.capacity()))
}

/// Warps that take the rows of up to 1,024 keys, each by the method for its length, and leave the others.
pub(super) fn by_length(demand: &Demand) -> Option<Launch> {
    let short_rows = Demand { max_segment_size: ServingPlan::WARP_LEN.into(), ..*demand };
    Some(Launch { kernel: kernel_of!(demand, "warp", "_by_length"), ..launch(&short_rows)? })
}

/// The kernel finds its bound in one way for up to 16 items, in others for up to 32 and up to 128, and has
/// none for more.
/// A lane with few keys has too few delegates for more than 64.
pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let (mut block, load) = Tile::work(launch, rows, demand, limits);
    // Each candidate is compared with all others.
    block.comparisons = block.items * f64::from(rows.items);
    // Keys of up to 16 bits often tie with the bound, and all these become candidates.
    block.candidates = if demand.key_width.bytes() <= 2 { block.comparisons } else { 0.0 };
    // With a mask the items are looked at again.
    block.reread = if demand.has_absent_keys { block.items } else { 0.0 };
    // The bound of 64-bit keys comes from a bisection, whose range a lane without a key stretches to all integers.
    // It stops early only if the whole row is within its slack of k.
    let has_wide_integers = demand.key_width == KeyWidth::W64 && !demand.has_float_keys;
    let lacks_bound = has_wide_integers && (rows.items + rows.items / 8 + 3..LANES).contains(&rows.len);
    let model = match rows.items {
        129.. => Model::WarpOfMany,
        2.. if lacks_bound => Model::WarpOfMany,
        65.. if launch.block_keys <= 256 => Model::WarpOfMany,
        33.. => Model::WarpOfMore,
        17.. => Model::Warp,
        _ => Model::WarpOfFew,
    };
    Work::of(model, (block, load), rows, demand, limits)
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
