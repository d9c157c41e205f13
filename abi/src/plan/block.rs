//! A thread block for each segment of up to 16,384 keys, in three forms.

use super::{Demand, Family, KernelName, Launch, LaunchShape, Loads, Planner};
use crate::params::LaunchParams;
use crate::policy::{BlockMemory, StageMemory, baseline_tile_for, word_bytes};

/// Few threads, so that many segments share a multiprocessor.
pub(super) fn launch(_: &Planner, demand: &Demand) -> Option<Launch> {
    let tile = baseline_tile_for(demand.max_segment_size)?;
    let kernel = kernel_among!(demand, "block", tile.capacity, 1024, 2048, 4096, 8192, 16384);
    of(Family::Block, kernel, demand, tile.capacity, tile.threads)
}

/// More threads, which finish a segment sooner.
pub(super) fn of_more_threads(_: &Planner, demand: &Demand) -> Option<Launch> {
    let tile = baseline_tile_for(demand.max_segment_size).filter(|_| demand.has_all_forms())?;
    let kernel = kernel_among!(demand, "block", tile.capacity, 1024 "_t256", 2048 "_t256", 4096 "_t256", 8192 "_t1024", 16384 "_t1024");
    of(Family::BlockOfMoreThreads, kernel, demand, tile.capacity, tile.threads_if_few)
}

/// Blocks that read their next segment by a bulk copy while they select. Shared memory must have room for as many of them as registers allow.
pub(super) fn pipelined(planner: &Planner, demand: &Demand) -> Option<Launch> {
    let tile = baseline_tile_for(demand.max_segment_size)?;
    let (threads, resident) = tile.pipelined(demand.key_width)?;
    let kernel = kernel_among!(demand, "block_pipelined", tile.capacity, 8192, 16384);
    let mut launch = of(Family::BlockPipelined, kernel, demand, tile.capacity, threads)?;
    launch.params.selecting_bytes = launch.shape.shared_bytes.next_multiple_of(16);
    let shared_bytes =
        launch.params.selecting_bytes + StageMemory::of(demand.key_width.bytes(), tile.capacity).bytes;
    launch.shape = LaunchShape::of(resident * planner.limits.multiprocessors, threads, shared_bytes);
    // Bulk copies came with clusters. To copy all keys as they are, blocks need not hold them.
    let copies = planner.capability.cluster_capable() && demand.is_known && demand.loads == Loads::Bulk;
    let selects = demand.max_k < demand.max_segment_size || demand.sorts;
    (copies && selects && planner.limits.have_room(resident, shared_bytes)).then_some(launch)
}

fn of(family: Family, kernel: KernelName, demand: &Demand, keys: u32, threads: u32) -> Option<Launch> {
    let shape = LaunchShape::of(demand.num_segments.try_into().ok()?, threads, bytes(demand, keys, threads));
    Some(Launch::of(family, kernel, shape, LaunchParams::NONE, keys))
}

/// The shared memory of a block of `threads` threads that holds `keys` keys.
fn bytes(demand: &Demand, keys: u32, threads: u32) -> u32 {
    let (memory, items) = (memory(demand, keys, threads), demand.items().min(keys));
    if demand.sorts { memory.sorted_bytes(items) } else { memory.bytes(items) }
}

const fn memory(demand: &Demand, keys: u32, threads: u32) -> BlockMemory {
    BlockMemory::of(word_bytes(demand.key_width), threads, keys / threads)
}

/// Whether the items do not fit the bucket sort of a launch, so that a bitonic network sorts them.
pub(super) fn sorts_by_network(launch: &Launch, demand: &Demand) -> bool {
    demand.sorted() > memory(demand, launch.block_keys, launch.shape.threads).sorted_capacity()
}
