//! A warp for each segment of up to 1,024 keys.

use super::tiles::TileSpec;
use crate::key_order::KeyWidth;
use crate::params::{LaunchParams, ServingPlan};
use crate::plan::cost::{LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::{WarpMemory, word_bytes};

const LANES: u32 = 32;

pub(super) fn launch(demand: &Problem) -> Option<SelectionLaunch> {
    let (tile, kernel) = TileSpec::smallest_fitting(Family::Warp, demand, demand.max_segment_size)?;
    let warps = WarpMemory::WARPS_PER_BLOCK;
    let smem_bytes_per_warp = shared_bytes(demand, tile);
    let blocks = u32::try_from(demand.num_segments).ok()?.div_ceil(warps);
    let shape = LaunchShape::new(blocks, LANES * warps, warps * smem_bytes_per_warp);
    let params = LaunchParams { smem_bytes_per_warp, ..LaunchParams::NONE };
    Some(SelectionLaunch::new(Family::Warp, kernel.name, shape, params, tile.capacity()))
}

/// Warps that take the rows of up to 1,024 keys, each by the method for its length, and leave the others.
pub(super) fn short_row_launch(demand: &Problem) -> Option<SelectionLaunch> {
    let short_rows = Problem { max_segment_size: ServingPlan::MAX_WARP_ROW_LEN.into(), ..*demand };
    Some(SelectionLaunch {
        kernel: kernel_for_problem!(demand, "warp", "_by_length"),
        ..launch(&short_rows)?
    })
}

/// The kernel finds its bound in one way for up to 16 items, in others for up to 32 and up to 128, and has
/// none for more.
/// A lane with few keys has too few delegates for more than 64.
pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let (mut block, load) = TileSpec::work(launch, rows, demand, limits);
    // Each candidate is compared with all others.
    block.comparisons = block.items * f64::from(rows.items);
    // Keys of up to 16 bits often tie with the bound, and all these become candidates.
    block.candidates = if demand.key_width.bytes() <= 2 { block.comparisons } else { 0.0 };
    // With a mask the items are looked at again.
    block.reread_keys = if demand.has_absent_keys { block.items } else { 0.0 };
    // The bound of 64-bit keys comes from a bisection, whose range a lane without a key stretches to all integers.
    // It stops early only if the whole row is within its slack of k.
    let has_wide_integers = demand.key_width == KeyWidth::W64 && !demand.has_float_keys;
    let lacks_bound = has_wide_integers && (rows.items + rows.items / 8 + 3..LANES).contains(&rows.len);
    let model = match rows.items {
        129.. => Model::WarpLargeK,
        2.. if lacks_bound => Model::WarpLargeK,
        65.. if launch.key_capacity <= 256 => Model::WarpLargeK,
        33.. => Model::WarpMediumK,
        17.. => Model::WarpSmallK,
        _ => Model::WarpTinyK,
    };
    LaunchWork::new(model, (block, load), rows, demand, limits)
}

/// The shared memory of a warp.
fn shared_bytes(demand: &Problem, tile: TileSpec) -> u32 {
    let memory = WarpMemory::new(word_bytes(demand.key_width), tile.keys_per_thread);
    let items = demand.max_items().min(tile.capacity());
    if demand.has_options {
        memory.list_offset() + (4 * items).next_multiple_of(16)
    } else {
        memory.bytes(items, demand.is_sorted)
    }
}
