//! The launch that sorts more items than the selecting kernel does.

use super::{Demand, DeviceLimits, KernelName, LaunchShape, SMEM_RESERVED_PER_BLOCK};
use crate::params::LaunchParams;
use crate::policy::{GridPolicy, GridWorkspace, GroupOrderMemory, SortMemory, Workspace, word_bytes};

/// Items that make it worth while to have another block.
const ITEMS_PER_BLOCK: u32 = 512;

/// A launch that sorts. The selecting kernel leaves the indices of the items at the front of the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortLaunch {
    /// Its kernel.
    pub kernel: KernelName,
    /// Its shape.
    pub shape: LaunchShape,
    /// Blocks that sort a segment together. If there are several, the launch is cooperative.
    pub members: u32,
    /// The most items that a block sorts at a time.
    pub capacity: u32,
    /// The rows of indices.
    pub rows: Workspace,
    /// Where the exchange of the blocks starts, behind the rows. It must be zero when the kernel starts.
    pub exchange: u64,
    /// Where it ends.
    pub workspace_bytes: u64,
}

impl SortLaunch {
    /// What the kernel is told.
    #[must_use]
    pub const fn params(&self) -> LaunchParams {
        LaunchParams { members: self.members, ..params(self.shape, self.capacity) }
    }
}

/// What a sorting kernel is told of its blocks.
pub(super) const fn params(shape: LaunchShape, capacity: u32) -> LaunchParams {
    LaunchParams { threads: shape.threads, listed: capacity, ..LaunchParams::NONE }
}

/// The launch in which a block holds up to `items` items of each segment, and its capacity. None if the
/// device has no room for them.
pub(super) fn block_for_each_segment(
    demand: &Demand,
    limits: &DeviceLimits,
    items: u32,
) -> Option<(LaunchShape, u32)> {
    let word = word_bytes(demand.key_width);
    if items > SortMemory::greatest_capacity(word, 0, limits.smem_per_block_optin_bytes) {
        return None;
    }
    let capacity = SortMemory::capacity_for(word, items);
    let bytes = SortMemory::of(word, 0, capacity).end;
    // Threads that hold no items still help to rank and write them. So the blocks of a multiprocessor share
    // all its threads, up to one for each item.
    let segments = u32::try_from(demand.num_segments).unwrap_or(u32::MAX);
    let by_memory =
        (limits.smem_per_block_optin_bytes + SMEM_RESERVED_PER_BLOCK) / (bytes + SMEM_RESERVED_PER_BLOCK);
    let blocks = segments.div_ceil(limits.multiprocessors).clamp(1, by_memory);
    let share = (DeviceLimits::THREADS_AT_ONCE / blocks / 32 * 32).min(capacity);
    let threads = share.max(capacity / SortMemory::items_per_thread(word));
    Some((LaunchShape::of(segments, threads, bytes), capacity))
}

/// A block for each segment if it holds the items. Otherwise the segments share the multiprocessors.
pub(super) fn launch(demand: &Demand, limits: &DeviceLimits) -> SortLaunch {
    let items = demand.items();
    if let Some((shape, capacity)) = block_for_each_segment(demand, limits, items) {
        let kernel = kernel_for!(demand.key_width, "sort_block");
        let rows = Workspace::of_indices(items);
        let bytes = rows.bytes(demand.num_segments);
        return SortLaunch {
            kernel,
            shape,
            members: 1,
            capacity,
            rows,
            exchange: bytes,
            workspace_bytes: bytes,
        };
    }
    let (group, word) = (GridPolicy::DEFAULT, word_bytes(demand.key_width));
    // More segments than that are refused with the selecting launch.
    let segments = demand.num_segments.min(u32::MAX.into()) as u32;
    // Each member gets a few buckets.
    let members =
        limits.cooperating_blocks(segments.into()).min(items / ITEMS_PER_BLOCK).min(group.buckets / 4).max(1);
    let start = GroupOrderMemory::of(group, word).sort;
    let held = group.threads * SortMemory::items_per_thread(word);
    let fitting = SortMemory::greatest_capacity(word, start, limits.smem_per_block_optin_bytes);
    // If not even a warp's items fit, the driver refuses the launch.
    let capacity = fitting.clamp(SortMemory::capacity_for(word, 1), held);
    let shape = LaunchShape::of(segments * members, group.threads, SortMemory::of(word, start, capacity).end);
    let rows = Workspace::with_halves(word, items.into());
    let exchange = rows.bytes(demand.num_segments);
    let exchanges = if members > 1 { segments } else { 0 };
    let workspace_bytes = exchange + u64::from(4 * GridWorkspace::exchange_words(group.buckets) * exchanges);
    let kernel = kernel_for!(demand.key_width, "sort_grid");
    SortLaunch { kernel, shape, members, capacity, rows, exchange, workspace_bytes }
}
