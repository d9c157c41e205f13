//! Plans the block kernel, which gives each segment of up to 16,384 keys one thread block.
//!
//! It has two families. `Family::Block` has few threads per block, so many segments share an SM, and some
//! load while others select. `Family::BlockOfMoreThreads` has two to four times as many threads for the same
//! segment length, so each segment finishes sooner.
//!
//! The keys that a block holds in registers are its [*tile*](super::tiles).

use super::tiles::{FittingTile, TileSpec};
use crate::params::LaunchParams;
use crate::plan::cost::{LaunchWork, Model, UniformRows, bitonic_comparisons};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::{BlockMemory, word_bytes};

pub(super) fn launch(family: Family, problem: &Problem) -> Option<SelectionLaunch> {
    let FittingTile { tile, kernel } = TileSpec::smallest_fitting(family, problem, problem.max_segment_size)?;
    let memory = block_memory(problem, tile.threads, tile.capacity());
    let items = problem.max_items().min(tile.capacity());
    let shared_bytes = if problem.is_sorted { memory.sorted_bytes(items) } else { memory.bytes(items) };
    let shape = LaunchShape::new(u32::try_from(problem.num_segments).ok()?, tile.threads, shared_bytes);
    Some(SelectionLaunch::new(family, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

/// Returns the shared memory layout of a block of `threads` threads that holds up to `tile_keys` keys.
const fn block_memory(problem: &Problem, threads: u32, tile_keys: u32) -> BlockMemory {
    let ordered_key_bytes = word_bytes(problem.key_width);
    BlockMemory::new(ordered_key_bytes, threads, tile_keys / threads)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    // Usually so few keys pass the bound that the kernel takes a shortcut. For k up to 128, one warp selects
    // from up to 256 candidates, or 96 if the tile has few keys per thread. For larger k, the whole block
    // selects from up to 512 candidates, if it has 32 keys per thread and they have at most 32 bits. The
    // model charges both shortcuts one comparison per pair of items. Above 350 items, it assumes that there
    // are too many candidates for a shortcut.
    let model = match rows.items {
        ..=128 => Model::BlockSmallK,
        129..=350 => Model::BlockMediumK,
        _ => Model::BlockLargeK,
    };
    let mut work = TileSpec::work(model, launch, rows, problem, limits);
    if model != Model::BlockLargeK {
        work.block.comparisons = work.block.items * work.block.items;
    } else if uses_bitonic_sort(launch, rows, problem) {
        let slots = rows.items.next_power_of_two();
        work.block.comparisons = bitonic_comparisons(slots, slots.ilog2()).into();
    }
    work
}

/// Returns whether the kernel is expected to fall back from the bucket sort to the bitonic sort.
fn uses_bitonic_sort(launch: &SelectionLaunch, rows: UniformRows, problem: &Problem) -> bool {
    let bucket_sort_capacity =
        block_memory(problem, launch.shape.threads, launch.key_capacity).sorted_capacity();
    // If at least half of a row is selected, the items are expected to include keys of both signs. With many
    // such items of 16 bits, a few buckets of the bucket sort overflow.
    let overfills_buckets = problem.key_width.bytes() == 2 && rows.items > 1024 && 2 * rows.items >= rows.len;
    problem.is_sorted && problem.max_len() > 1024 && (rows.items > bucket_sort_capacity || overfills_buckets)
}
