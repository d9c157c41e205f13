//! A thread block for each segment of up to 16,384 keys: two families.

use super::warp::FEW_ITEMS;
use super::{Demand, Family, GUESSED, Launch, LaunchShape, Planner, Tile, WaveCosts};
use crate::params::LaunchParams;
use crate::plan::sort;
use crate::policy::{BlockMemory, word_bytes};

/// Few threads, so that many segments share a multiprocessor, and some load while others select. A large
/// sorted share goes to the sorting kernel.
pub(super) fn of_few_threads(planner: &Planner, demand: &Demand) -> Option<Launch> {
    sort_of_segments(planner, demand)
        .or_else(|| block_for_each_segment(Family::Block, GUESSED.block_wave, planner, demand))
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

/// The launch of the kernel that selects by sorting, if that is faster than selecting first.
fn sort_of_segments(planner: &Planner, demand: &Demand) -> Option<Launch> {
    if demand.has_options || !is_large_sorted_share(demand) {
        return None;
    }
    u32::try_from(demand.num_segments).ok()?;
    let (shape, capacity) = sort::block_for_each_segment(demand, &planner.limits, demand.len())?;
    let of_keys = u64::from(capacity) * GUESSED.sorted_kilo_key;
    let of_items = u64::from(demand.items()) * GUESSED.sorted_kilo_item;
    let of_segment = (of_keys + of_items) * u64::from(word_bytes(demand.key_width) / 4) / 1024;
    let in_turn = demand.num_segments.div_ceil(planner.limits.multiprocessors.into());
    let time = GUESSED.launch + in_turn * of_segment;
    let kernel = kernel_for!(demand.key_width, "sort_block", "_segment");
    Some(Launch::of(Family::Block, kernel, shape, sort::params(shape, capacity), capacity, time))
}

/// Whether so many items are sorted that the sort may as well take all keys.
fn is_large_sorted_share(demand: &Demand) -> bool {
    /// Segments that fill no more than half of a warp.
    const SHORT: u32 = 256;
    /// At this share both ways take about as long, unless an outlier crowds the buckets of the other.
    const KEYS_PER_ITEM: u32 = 8;
    if demand.len() <= SHORT || demand.sorted() <= FEW_ITEMS {
        return false;
    }
    if !demand.is_known {
        // The numbers are only bounds, and the sort is slow for small ones. But a network is slower still.
        return demand.lengths_vary && overflows_some_tile(demand);
    }
    demand.sorted() >= demand.len() / KEYS_PER_ITEM
}

/// Whether [`Family::Block`] selects by sorting. It then beats the other families of the baseline, whose
/// guesses leave out the sort.
pub(in crate::plan) fn selects_by_sorting(planner: &Planner, demand: &Demand) -> bool {
    sort_of_segments(planner, demand).is_some()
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
fn overflows_some_tile(demand: &Demand) -> bool {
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
