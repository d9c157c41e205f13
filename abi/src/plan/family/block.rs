//! A thread block for each segment of up to 16,384 keys. With few threads many segments share a
//! multiprocessor, and some load while others select. More threads finish a segment sooner.

use super::tiles::Tile;
use crate::params::LaunchParams;
use crate::plan::cost::{Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};
use crate::plan::variant::Family;
use crate::policy::{BlockMemory, word_bytes};

pub(super) fn launch(family: Family, demand: &Demand) -> Option<Launch> {
    let (tile, kernel) = Tile::smallest(family, demand, demand.max_segment_size)?;
    let memory = memory(demand, tile.threads, tile.capacity());
    let items = demand.items().min(tile.capacity());
    let shared_bytes = if demand.sorts { memory.sorted_bytes(items) } else { memory.bytes(items) };
    let shape = LaunchShape::of(u32::try_from(demand.num_segments).ok()?, tile.threads, shared_bytes);
    Some(Launch::of(family, kernel.name, shape, LaunchParams::NONE, tile.capacity()))
}

const fn memory(demand: &Demand, threads: u32, capacity: u32) -> BlockMemory {
    BlockMemory::of(word_bytes(demand.key_width), threads, capacity / threads)
}

pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let (mut block, load) = Tile::work(launch, rows, demand, limits);
    // Items that do not fit the bucket sort take a bitonic one.
    let by_buckets = memory(demand, launch.shape.threads, launch.block_keys).sorted_capacity();
    // So do over a thousand keys of 16 bits from both sides of zero, which crowd into a few buckets.
    let are_crowded = demand.key_width.bytes() == 2 && rows.items > 1024 && 2 * rows.items >= rows.len;
    if demand.sorts && demand.len() > 1024 && (rows.items > by_buckets || are_crowded) {
        let places = rows.items.next_power_of_two();
        block.comparisons = (places * places.ilog2() * (places.ilog2() + 1) / 4).into();
    }
    // The bound mostly leaves so few candidates that no radix pass is needed: up to 256 for 128 items, and up to 512
    // for somewhat more.
    let model = match rows.items {
        ..=128 => Model::Block,
        129..=350 => Model::BlockOfMore,
        _ => Model::BlockOfMany,
    };
    if model != Model::BlockOfMany {
        block.comparisons = block.items * block.items;
    }
    Work::of(model, (block, load), rows, demand, limits)
}
