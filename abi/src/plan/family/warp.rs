//! Plans the warp kernel, which gives each segment of up to 1,024 keys one warp. The keys that a warp holds
//! in registers are its [*tile*](super::tiles).

use super::tiles::{FittingTile, TileSpec};
use crate::key_order::KeyWidth;
use crate::params::{LaunchParams, ServingPlan};
use crate::plan::cost::{LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::{WarpMemory, word_bytes};

const LANES: u32 = 32;

pub(super) fn launch(problem: &Problem) -> Option<SelectionLaunch> {
    let FittingTile { tile, kernel } =
        TileSpec::smallest_fitting(Family::Warp, problem, problem.max_segment_size)?;
    let warps = WarpMemory::WARPS_PER_BLOCK;
    let smem_bytes_per_warp = shared_bytes(problem, tile);
    let blocks = u32::try_from(problem.num_segments).ok()?.div_ceil(warps);
    let shape = LaunchShape::new(blocks, LANES * warps, warps * smem_bytes_per_warp);
    let params = LaunchParams { smem_bytes_per_warp, ..LaunchParams::NONE };
    Some(SelectionLaunch::new(Family::Warp, kernel.name, shape, params, tile.capacity()))
}

/// Plans a launch that handles only the rows of up to 1,024 keys, and skips the longer ones. Each warp picks
/// its method by the actual length of its row.
pub(super) fn short_row_launch(problem: &Problem) -> Option<SelectionLaunch> {
    let short_rows = Problem { max_segment_size: ServingPlan::MAX_WARP_ROW_LEN.into(), ..*problem };
    Some(SelectionLaunch {
        kernel: kernel_for_problem!(problem, "warp", "_by_length"),
        ..launch(&short_rows)?
    })
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    // For 64-bit keys, the kernel finds its bound by bisecting the range of the keys. If a row of integers
    // has fewer keys than the warp has lanes, the lanes without a key widen that range to all integers, and
    // the bound is useless. That does not matter if the row has at most k + `bisection_slack` keys, because
    // the bisection then stops at once.
    let has_64_bit_integers = problem.key_width == KeyWidth::W64 && !problem.has_float_keys;
    let bisection_slack = rows.items / 8 + 2;
    let lacks_bound = has_64_bit_integers && (rows.items + bisection_slack + 1..LANES).contains(&rows.len);
    // The kernel finds its bound in different ways for up to 16, 32 and 128 items. For more than 128 items,
    // it uses no bound.
    let model = match rows.items {
        129.. => Model::WarpLargeK,
        2.. if lacks_bound => Model::WarpLargeK,
        // With at most eight keys per lane, there are too few delegates (the best keys of small groups of
        // keys) to give a bound for more than 64 items.
        65.. if launch.key_capacity <= 8 * LANES => Model::WarpLargeK,
        33.. => Model::WarpMediumK,
        17.. => Model::WarpSmallK,
        _ => Model::WarpTinyK,
    };
    let mut work = TileSpec::work(model, launch, rows, problem, limits);
    let block = &mut work.block;
    // Each row has about k candidates, and each of them is compared with all others.
    block.comparisons = block.items * f64::from(rows.items);
    // Keys of up to 16 bits often equal the bound, and all such keys become candidates. The model assumes
    // that their cost is proportional to the comparisons, and reuses the `candidates` field for it.
    block.candidates = if problem.key_width.bytes() <= 2 { block.comparisons } else { 0.0 };
    // If an option excludes some keys, the kernel examines the selected items a second time.
    block.reread_keys = if problem.excludes_keys { block.items } else { 0.0 };
    work
}

/// Returns the bytes of shared memory that one warp needs.
fn shared_bytes(problem: &Problem, tile: TileSpec) -> u32 {
    let ordered_key_bytes = word_bytes(problem.key_width);
    let memory = WarpMemory::new(ordered_key_bytes, tile.keys_per_thread);
    let items = problem.max_items().min(tile.capacity());
    if problem.has_options {
        // The kernel with options also needs a list of the selected indices, which take 4 bytes each.
        memory.list_offset() + (4 * items).next_multiple_of(16)
    } else {
        memory.bytes(items, problem.is_sorted)
    }
}
