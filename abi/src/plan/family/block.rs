//! A thread block for each segment of up to 16,384 keys: two families.

use super::{Demand, Family, GUESSED, Launch, LaunchShape, Planner, Tile, WaveCosts, selects_by_sorting};
use crate::params::LaunchParams;
use crate::policy::{BlockMemory, word_bytes};

/// Few threads, so that many segments share a multiprocessor, and some load while others select.
pub(super) fn of_few_threads(planner: &Planner, demand: &Demand) -> Option<Launch> {
    block_for_each_segment(Family::Block, GUESSED.block_wave, planner, demand)
}

/// More threads, which finish a segment sooner.
pub(super) fn of_more_threads(planner: &Planner, demand: &Demand) -> Option<Launch> {
    block_for_each_segment(Family::BlockOfMoreThreads, GUESSED.more_threads_wave, planner, demand)
}

fn block_for_each_segment(family: Family, wave: u64, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (tile, kernel) = Tile::smallest(family, demand, demand.max_segment_size)?;
    let blocks = u32::try_from(demand.num_segments).ok()?;
    let shape = LaunchShape::of(blocks, tile.threads, shared_bytes(demand, tile));
    let waves = WaveCosts { wave, sorting: network_time(demand, tile) };
    let time = waves.time(demand, &planner.limits, tile.threads);
    Some(Launch::of(family, kernel.name, shape, LaunchParams::NONE, tile.capacity(), time))
}

/// The shared memory in which a block selects.
fn shared_bytes(demand: &Demand, tile: Tile) -> u32 {
    let memory = memory(demand, tile);
    let items = demand.items().min(tile.capacity());
    if demand.sorts { memory.sorted_bytes(items) } else { memory.bytes(items) }
}

const fn memory(demand: &Demand, tile: Tile) -> BlockMemory {
    BlockMemory::of(word_bytes(demand.key_width), tile.threads, tile.keys_per_thread)
}

/// What a bitonic network adds to a wave, if it sorts the items.
fn network_time(demand: &Demand, tile: Tile) -> u64 {
    if !overflows_buckets(demand, tile) {
        return 0;
    }
    u64::from(demand.items().div_ceil(1024)) * GUESSED.network_kilo_item
}

/// Whether the items do not fit the bucket sort of a tile, so that a bitonic network sorts them.
fn overflows_buckets(demand: &Demand, tile: Tile) -> bool {
    demand.len() > 1024 && demand.sorted() > memory(demand, tile).sorted_capacity()
}

/// Whether that is so for some block that holds the segments.
pub(super) fn overflows_some_tile(demand: &Demand) -> bool {
    let plain = Demand { has_options: false, ..*demand };
    [Family::Block, Family::BlockOfMoreThreads]
        .into_iter()
        .filter_map(|family| Tile::smallest(family, &plain, demand.max_segment_size))
        .any(|(tile, _)| overflows_buckets(demand, tile))
}

/// Whether the baseline would sort the items by a network.
pub(in crate::plan) fn sorts_by_network(planner: &Planner, demand: &Demand) -> bool {
    overflows_some_tile(demand) && !selects_by_sorting(planner, &Demand { has_options: false, ..*demand })
}
