//! A thread block for each segment of up to 16,384 keys, in three forms.

use super::{Demand, Family, GUESSED, Launch, LaunchShape, Loads, Planner, Tile, Variant};
use crate::params::LaunchParams;
use crate::policy::{BlockMemory, StageMemory, word_bytes};

/// Few threads, so that many segments share a multiprocessor, and some load while others select.
pub(super) fn launch(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    Some(of(Family::Block, [GUESSED.block_wave; 2], planner, demand)?.0)
}

/// More threads, which finish a segment sooner.
pub(super) fn of_more_threads(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    Some(of(Family::BlockOfMoreThreads, [GUESSED.more_threads_wave; 2], planner, demand)?.0)
}

/// Blocks that read their next segment by a bulk copy while they select. Shared memory must have room for as
/// many of them as registers allow.
///
/// A thread holds 64 keys: for one segment after another that takes less time than twice as many threads.
/// Segments that fill at most half of the smallest tile have enough plain blocks for some to read while
/// others select.
pub(super) fn pipelined(_: Variant, planner: &Planner, demand: &Demand) -> Option<Launch> {
    let (mut launch, resident) = of(Family::BlockPipelined, GUESSED.pipelined_waves, planner, demand)
        .filter(|(launch, _)| demand.len() > launch.block_keys / 2)?;
    launch.params.selecting_bytes = launch.shape.shared_bytes.next_multiple_of(16);
    let shared_bytes =
        launch.params.selecting_bytes + StageMemory::of(demand.key_width.bytes(), launch.block_keys).bytes;
    launch.shape =
        LaunchShape::of(resident * planner.limits.multiprocessors, launch.shape.threads, shared_bytes);
    // Bulk copies came with clusters. To copy all keys as they are, blocks need not hold them.
    let copies = planner.capability.cluster_capable() && demand.is_known && demand.loads == Loads::Bulk;
    let selects = demand.max_k < demand.max_segment_size || demand.sorts;
    (copies && selects && planner.limits.have_room(resident, shared_bytes)).then_some(launch)
}

/// A block for each segment, and how many of them share a multiprocessor.
fn of(family: Family, waves: [u64; 2], planner: &Planner, demand: &Demand) -> Option<(Launch, u32)> {
    let (tile, kernel, resident) = Tile::of(family, demand, demand.max_segment_size)?;
    let (keys, threads) = (tile.capacity(), tile.threads);
    let shape = LaunchShape::of(demand.num_segments.try_into().ok()?, threads, bytes(demand, keys, threads));
    let sorted = if overflows_buckets(tile, demand) { demand.items() } else { 0 };
    let of_network = u64::from(sorted.div_ceil(1024)) * GUESSED.network_kilo_item;
    // As many blocks that read ahead share a multiprocessor as plain ones do, although they have half the
    // threads.
    let taken = if family == Family::BlockPipelined { 2 * threads } else { threads };
    let time = GUESSED.time(demand, &planner.limits, taken, waves, of_network);
    Some((Launch::of(family, kernel, shape, LaunchParams::NONE, keys, time), resident))
}

/// The shared memory of a block of `threads` threads that holds `keys` keys.
fn bytes(demand: &Demand, keys: u32, threads: u32) -> u32 {
    let (memory, items) = (memory(demand, keys, threads), demand.items().min(keys));
    if demand.sorts { memory.sorted_bytes(items) } else { memory.bytes(items) }
}

const fn memory(demand: &Demand, keys: u32, threads: u32) -> BlockMemory {
    BlockMemory::of(word_bytes(demand.key_width), threads, keys / threads)
}

/// Whether the items do not fit the bucket sort of a tile, so that a bitonic network sorts them.
fn overflows_buckets(tile: Tile, demand: &Demand) -> bool {
    demand.len() > 1024 && demand.sorted() > memory(demand, tile.capacity(), tile.threads).sorted_capacity()
}

/// Whether that is so for some block that holds the segments.
pub(in crate::plan) fn sorts_by_network(demand: &Demand) -> bool {
    let tile = |family| Tile::of(family, &Demand { has_options: false, ..*demand }, demand.max_segment_size);
    [Family::Block, Family::BlockOfMoreThreads, Family::BlockPipelined]
        .into_iter()
        .filter_map(tile)
        .any(|(tile, ..)| overflows_buckets(tile, demand))
}
