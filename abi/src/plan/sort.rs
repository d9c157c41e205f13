//! The launch that sorts more items than the selecting kernel does.

use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, Load, Model, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape};
use crate::policy::{GridPolicy, GridWorkspace, GroupOrderMemory, SortMemory, Workspace, word_bytes};

/// Items that make it worth while to have another block.
const ITEMS_PER_BLOCK: u32 = 512;

/// Up to this share of a block, the kernel whose threads hold few items is the faster one.
const SMALL_SHARE: u32 = 3500;

/// A grid has a fixed cost for its sample and its barriers. In that time one block sorts so many items.
const ITEMS_PER_GRID: u32 = 9500;

/// A further launch takes as long as a block does for so many items.
const ITEMS_PER_LAUNCH: u64 = 16_000;

/// A launch that sorts. The selecting kernel leaves the indices of the items at the front of the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortLaunch {
    /// Its kernel.
    pub kernel: KernelName,
    /// Its shape.
    pub shape: LaunchShape,
    /// Blocks that sort a segment together.
    pub members: u32,
    /// The most items that a block sorts at a time.
    pub capacity: u32,
    /// The rows of indices.
    pub rows: Workspace,
    /// Where the exchange of the blocks starts, behind the rows. It must be zero when the kernel starts.
    pub exchange: u64,
    /// Where it ends.
    pub workspace_bytes: u64,
    /// A second launch, if this one leaves it the last segments.
    pub rest: Option<SortRest>,
}

/// The segments that a first launch of a sort has no blocks left for. They get a second launch of the
/// same kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortRest {
    /// The number of the first.
    pub first: u32,
    /// The shape of their launch.
    pub shape: LaunchShape,
    /// Blocks that sort one of them together.
    pub members: u32,
    /// Where the exchange of these blocks starts in the workspace.
    pub exchange: u64,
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
    let capacity = SortMemory::capacity_for(word, items.max(1));
    let bytes = SortMemory::of(word, 0, capacity).end;
    // Threads that hold no items still help to rank and write them. So the blocks of a multiprocessor share
    // all its threads, up to one for each item.
    let segments = u32::try_from(demand.num_segments).unwrap_or(u32::MAX);
    let by_memory = limits.resident_blocks(u32::MAX, bytes);
    let blocks = segments.div_ceil(limits.multiprocessors).clamp(1, by_memory);
    let share = (DeviceLimits::THREADS_AT_ONCE / blocks / 32 * 32).min(capacity);
    let threads = share.max(capacity / SortMemory::items_per_thread(word));
    Some((LaunchShape::of(segments, threads, bytes), capacity))
}

/// A block for each segment if it holds the items, unless idle multiprocessors save more than a grid costs.
/// Otherwise the segments share the multiprocessors.
pub(super) fn launch(demand: &Demand, limits: &DeviceLimits) -> SortLaunch {
    let items = demand.items();
    // More segments than that are refused with the selecting launch.
    let segments = demand.num_segments.min(u32::MAX.into()) as u32;
    let share_of = |segments: u32| items / members_of(segments, items, limits);
    // A grid moves each item twice, and sorts it once.
    let is_grid_faster = share_of(segments) <= SMALL_SHARE && ITEMS_PER_GRID + 3 * share_of(segments) < items;
    if !is_grid_faster && let Some((shape, capacity)) = block_for_each_segment(demand, limits, items) {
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
            rest: None,
        };
    }
    let (group, word) = (GridPolicy::DEFAULT, word_bytes(demand.key_width));
    let first = segments_of_first_launch(segments, items, limits);
    let members = members_of(first, items, limits);
    let start = GroupOrderMemory::of(group, word).sort;
    let (kernel, items_of_thread) = if share_of(first) <= SMALL_SHARE {
        (kernel_for!(demand.key_width, "sort_grid", "_small"), SortMemory::FEW_ITEMS)
    } else {
        (kernel_for!(demand.key_width, "sort_grid"), SortMemory::items_per_thread(word))
    };
    let held = group.threads * items_of_thread;
    let fitting = SortMemory::greatest_capacity(word, start, limits.smem_per_block_optin_bytes);
    // If not even a warp's items fit, the driver refuses the launch.
    let capacity = fitting.clamp(SortMemory::capacity_for(word, 1), held);
    let shape_of = |blocks| LaunchShape::of(blocks, group.threads, SortMemory::of(word, start, capacity).end);
    let rows = Workspace::with_halves(word, items.into());
    let exchange = rows.bytes(demand.num_segments);
    let behind_exchanges =
        |count: u32| exchange + u64::from(4 * GridWorkspace::exchange_words(group.buckets) * count);
    let workspace_bytes = behind_exchanges(if members > 1 { segments } else { 0 });
    let rest = (first < segments).then(|| {
        let members = members_of(segments - first, items, limits);
        SortRest {
            first,
            shape: shape_of((segments - first) * members),
            members,
            exchange: behind_exchanges(first),
        }
    });
    SortLaunch {
        kernel,
        shape: shape_of(first * members),
        members,
        capacity,
        rows,
        exchange,
        workspace_bytes,
        rest,
    }
}

/// The blocks that each of the `segments` of a launch gets, for so many `items`. Each has a few buckets.
fn members_of(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    let most = (items / ITEMS_PER_BLOCK).min(GridPolicy::DEFAULT.buckets / 4);
    limits.cooperating_blocks(segments.into()).min(most).max(1)
}

/// Equal shares can leave nearly half of the multiprocessors idle. Then as many segments as fit get one block
/// more, and the others share the GPU afterwards.
fn segments_of_first_launch(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    let multiprocessors = limits.cooperating_multiprocessors();
    let first = multiprocessors / (members_of(segments, items, limits) + 1);
    if first == 0 || first >= segments || segments > multiprocessors {
        return segments;
    }
    let items_of_block = |segments| u64::from(items / members_of(segments, items, limits));
    let in_two_launches = items_of_block(first) + items_of_block(segments - first) + ITEMS_PER_LAUNCH;
    if in_two_launches < items_of_block(segments) { first } else { segments }
}

/// What the time of a launch depends on.
pub(super) fn work(sort: &SortLaunch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let share_of = |members: u32| f64::from(rows.items) / f64::from(members);
    let share = share_of(sort.members) + sort.rest.map_or(0.0, |rest| share_of(rest.members));
    let block = BlockWork {
        threads: sort.shape.threads.into(),
        peers: (sort.members - 1).into(),
        slots: sort.capacity.into(),
        items: share,
        ..BlockWork::default()
    };
    let model = match sort.rows.items <= sort.capacity {
        true => Model::ItemSort,
        false if sort.rows.items / sort.members <= SMALL_SHARE => Model::SmallGridSort,
        false => Model::GridSort,
    };
    let load = load(sort.shape, sort.shape.blocks.into(), limits);
    Work::of(model, (block, load), Rows { len: rows.items, ..rows }, demand, limits)
}

/// How so many `blocks` of a sorting kernel follow each other.
pub(super) fn load(shape: LaunchShape, blocks: u64, limits: &DeviceLimits) -> Load {
    let resident = limits.resident_blocks(DeviceLimits::THREADS_AT_ONCE / shape.threads, shape.shared_bytes);
    Load::of(blocks, 1, resident, limits)
}
