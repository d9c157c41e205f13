//! The launch that sorts more items than the selecting kernel does.

use super::{Demand, DeviceLimits, KernelName, LaunchShape};
use crate::policy::{
    GridPolicy, GridWorkspace, GroupOrderMemory, OrderMemory, OrderPolicy, Workspace, word_bytes,
};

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
    /// The rows of indices.
    pub rows: Workspace,
    /// Where the exchange of the blocks starts, behind the rows. It must be zero when the kernel starts.
    pub exchange: u64,
    /// Where it ends.
    pub workspace_bytes: u64,
}

/// Groups of blocks for few segments of many items each, otherwise a block for each segment.
pub(super) fn launch(demand: &Demand, limits: &DeviceLimits) -> SortLaunch {
    let policy = OrderPolicy::DEFAULT;
    let group = GridPolicy::DEFAULT;
    let word = word_bytes(demand.key_width);
    // More segments than that are refused with the selecting launch.
    let segments = demand.num_segments.min(u32::MAX.into()) as u32;
    let items = demand.items();
    let rows = Workspace::of(policy, word, items.into());
    let bytes = rows.bytes(demand.num_segments);
    // Each member has four buckets for its words.
    let members =
        limits.cooperating_blocks(segments.into()).min(items / ITEMS_PER_BLOCK).min(group.buckets / 4);
    if items <= policy.capacity() || segments == 0 || members <= 1 {
        let shape = LaunchShape::of(segments, policy.threads, OrderMemory::of(policy, word, items).bytes);
        let kernel = kernel_for!(demand.key_width, "sort_block");
        return SortLaunch { kernel, shape, members: 1, rows, exchange: bytes, workspace_bytes: bytes };
    }
    let shape = LaunchShape::of(segments * members, group.threads, GroupOrderMemory::of(group, word).bytes);
    let exchange = bytes.next_multiple_of(16);
    let workspace_bytes = exchange + u64::from(4 * GridWorkspace::exchange_words(group.buckets) * segments);
    SortLaunch {
        kernel: kernel_for!(demand.key_width, "sort_grid"),
        shape,
        members,
        rows,
        exchange,
        workspace_bytes,
    }
}
