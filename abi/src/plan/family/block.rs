//! A thread block for each segment of up to 16,384 keys. With few threads many segments share a
//! multiprocessor, and some load while others select. More threads finish a segment sooner.

use super::tiles::TileSpec;
use crate::params::LaunchParams;
use crate::plan::cost::{LaunchWork, Model, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{LaunchShape, SelectionLaunch};
use crate::plan::problem::Problem;
use crate::plan::variant::Family;
use crate::policy::{BlockMemory, word_bytes};

pub(super) fn launch(family: Family, demand: &Problem) -> Option<SelectionLaunch> {
    let (tile, kernel) = TileSpec::smallest_fitting(family, demand, demand.max_segment_size)?;
    let memory = block_memory(demand, tile.threads, tile.capacity());
    let items = demand.max_items().min(tile.capacity());
    let shared_bytes = if demand.is_sorted { memory.sorted_bytes(items) } else { memory.bytes(items) };
    let shape = LaunchShape::new(u32::try_from(demand.num_segments).ok()?, tile.threads, shared_bytes);
    Some(SelectionLaunch::new(family, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

const fn block_memory(demand: &Problem, threads: u32, capacity: u32) -> BlockMemory {
    BlockMemory::new(word_bytes(demand.key_width), threads, capacity / threads)
}

pub(super) fn work(
    launch: &SelectionLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let (mut block, load) = TileSpec::work(launch, rows, demand, limits);
    // Items that do not fit the bucket sort take a bitonic one.
    let by_buckets = block_memory(demand, launch.shape.threads, launch.key_capacity).sorted_capacity();
    // So do over a thousand keys of 16 bits from both sides of zero, which crowd into a few buckets.
    let are_crowded = demand.key_width.bytes() == 2 && rows.items > 1024 && 2 * rows.items >= rows.len;
    if demand.is_sorted && demand.max_len() > 1024 && (rows.items > by_buckets || are_crowded) {
        let places = rows.items.next_power_of_two();
        block.comparisons = (places * places.ilog2() * (places.ilog2() + 1) / 4).into();
    }
    // The bound mostly leaves so few candidates that no radix pass is needed: up to 256 for 128 items, and up to 512
    // for somewhat more.
    let model = match rows.items {
        ..=128 => Model::BlockSmallK,
        129..=350 => Model::BlockMediumK,
        _ => Model::BlockLargeK,
    };
    if model != Model::BlockLargeK {
        block.comparisons = block.items * block.items;
    }
    LaunchWork::new(model, (block, load), rows, demand, limits)
}
