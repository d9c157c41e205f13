//! Plans the block kernel, which gives each segment of up to 16,384 keys one thread block.
//!
//! With few threads per block, many segments share an SM, so that some load while others select. With more
//! threads, each segment finishes sooner.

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

const fn block_memory(problem: &Problem, threads: u32, capacity: u32) -> BlockMemory {
    BlockMemory::new(word_bytes(problem.key_width), threads, capacity / threads)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    // The bound usually leaves so few candidates that they are ranked without a radix pass. The kernel ranks
    // up to 256 candidates for up to 128 items, and up to 512 candidates for more items.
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
    // If half of a row is selected, the items include keys of both signs. Many such 16-bit keys overfill a
    // few buckets.
    let overfills_buckets = problem.key_width.bytes() == 2 && rows.items > 1024 && 2 * rows.items >= rows.len;
    problem.is_sorted && problem.max_len() > 1024 && (rows.items > bucket_sort_capacity || overfills_buckets)
}
