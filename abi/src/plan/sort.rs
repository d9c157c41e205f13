//! The launch that sorts more items than the selecting kernel does.

use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape};
use crate::plan::problem::Problem;
use crate::policy::{
    GridPolicy, GridSortLayout, GridWorkspace, InterpolationSortLayout, SortWorkspace, word_bytes,
};

/// Items that make it worth while to have another block.
const MIN_ITEMS_PER_BLOCK: u32 = 512;

/// Up to this share of a block, the kernel whose threads hold few items is the faster one.
const MAX_SMALL_KERNEL_ITEMS: u32 = 3500;

/// A grid has a fixed cost for its sample and its barriers. In that time one block sorts so many items.
const GRID_OVERHEAD_IN_ITEMS: u32 = 9500;

/// A further launch takes as long as a block does for so many items.
const LAUNCH_OVERHEAD_IN_ITEMS: u64 = 16_000;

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
    pub index_rows: SortWorkspace,
    /// Where the exchange of the blocks starts, behind the rows. It must be zero when the kernel starts.
    pub exchange_offset: u64,
    /// Where it ends.
    pub workspace_bytes: u64,
    /// A second launch, if this one leaves it the last segments.
    pub tail_launch: Option<SortTailLaunch>,
}

/// The segments that a first launch of a sort has no blocks left for. They get a second launch of the
/// same kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortTailLaunch {
    /// The number of the first.
    pub first_segment: u32,
    /// The shape of their launch.
    pub shape: LaunchShape,
    /// Blocks that sort one of them together.
    pub members: u32,
    /// Where the exchange of these blocks starts in the workspace.
    pub exchange_offset: u64,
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
    LaunchParams { threads: shape.threads, list_capacity: capacity, ..LaunchParams::NONE }
}

/// The launch in which a block holds up to `items` items of each segment, and its capacity. None if the
/// device has no room for them.
pub(super) fn block_per_segment_shape(
    demand: &Problem,
    limits: &DeviceLimits,
    items: u32,
) -> Option<(LaunchShape, u32)> {
    let word = word_bytes(demand.key_width);
    if items > InterpolationSortLayout::max_capacity(word, 0, limits.smem_per_block_optin_bytes) {
        return None;
    }
    let capacity = InterpolationSortLayout::capacity_for(word, items.max(1));
    let bytes = InterpolationSortLayout::new(word, 0, capacity).end;
    // Threads that hold no items still help to rank and write them. So the blocks of a multiprocessor share
    // all its threads, up to one for each item.
    let segments = u32::try_from(demand.num_segments).unwrap_or(u32::MAX);
    let by_memory = limits.resident_blocks(u32::MAX, bytes);
    let blocks = segments.div_ceil(limits.sm_count).clamp(1, by_memory);
    let share = (DeviceLimits::RESIDENT_THREADS_PER_SM / blocks / 32 * 32).min(capacity);
    let threads = share.max(capacity / InterpolationSortLayout::items_per_thread(word));
    Some((LaunchShape::new(segments, threads, bytes), capacity))
}

/// A block for each segment if it holds the items, unless idle multiprocessors save more than a grid costs.
/// Otherwise the segments share the multiprocessors.
pub(super) fn launch(demand: &Problem, limits: &DeviceLimits) -> SortLaunch {
    let items = demand.max_items();
    // More segments than that are refused with the selecting launch.
    let segments = demand.num_segments.min(u32::MAX.into()) as u32;
    let share_of = |segments: u32| items / blocks_per_segment(segments, items, limits);
    // A grid moves each item twice, and sorts it once.
    let is_grid_faster = share_of(segments) <= MAX_SMALL_KERNEL_ITEMS
        && GRID_OVERHEAD_IN_ITEMS + 3 * share_of(segments) < items;
    if !is_grid_faster && let Some((shape, capacity)) = block_per_segment_shape(demand, limits, items) {
        let kernel = kernel_for!(demand.key_width, "sort_block");
        let index_rows = SortWorkspace::for_indices(items);
        let bytes = index_rows.bytes(demand.num_segments);
        return SortLaunch {
            kernel,
            shape,
            members: 1,
            capacity,
            index_rows,
            exchange_offset: bytes,
            workspace_bytes: bytes,
            tail_launch: None,
        };
    }
    let (group, word) = (GridPolicy::DEFAULT, word_bytes(demand.key_width));
    let first_segment = segments_in_first_launch(segments, items, limits);
    let members = blocks_per_segment(first_segment, items, limits);
    let start = GridSortLayout::new(group, word).sort_offset;
    let (kernel, items_of_thread) = if share_of(first_segment) <= MAX_SMALL_KERNEL_ITEMS {
        (
            kernel_for!(demand.key_width, "sort_grid", "_small"),
            InterpolationSortLayout::SMALL_KERNEL_ITEMS_PER_THREAD,
        )
    } else {
        (kernel_for!(demand.key_width, "sort_grid"), InterpolationSortLayout::items_per_thread(word))
    };
    let held = group.threads * items_of_thread;
    let fitting = InterpolationSortLayout::max_capacity(word, start, limits.smem_per_block_optin_bytes);
    // If not even a warp's items fit, the driver refuses the launch.
    let capacity = fitting.clamp(InterpolationSortLayout::capacity_for(word, 1), held);
    let shape_of = |blocks| {
        LaunchShape::new(blocks, group.threads, InterpolationSortLayout::new(word, start, capacity).end)
    };
    let index_rows = SortWorkspace::double_buffered(word, items.into());
    let exchange_offset = index_rows.bytes(demand.num_segments);
    let behind_exchanges =
        |count: u32| exchange_offset + u64::from(4 * GridWorkspace::exchange_words(group.buckets) * count);
    let workspace_bytes = behind_exchanges(if members > 1 { segments } else { 0 });
    let tail_launch = (first_segment < segments).then(|| {
        let members = blocks_per_segment(segments - first_segment, items, limits);
        SortTailLaunch {
            first_segment,
            shape: shape_of((segments - first_segment) * members),
            members,
            exchange_offset: behind_exchanges(first_segment),
        }
    });
    SortLaunch {
        kernel,
        shape: shape_of(first_segment * members),
        members,
        capacity,
        index_rows,
        exchange_offset,
        workspace_bytes,
        tail_launch,
    }
}

/// The blocks that each of the `segments` of a launch gets, for so many `items`. Each has a few buckets.
fn blocks_per_segment(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    let most = (items / MIN_ITEMS_PER_BLOCK).min(GridPolicy::DEFAULT.buckets / 4);
    limits.max_group_blocks(segments.into()).min(most).max(1)
}

/// Equal shares can leave nearly half of the multiprocessors idle. Then as many segments as fit get one block
/// more, and the others share the GPU afterwards.
fn segments_in_first_launch(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    let multiprocessors = limits.grid_kernel_sms();
    let first = multiprocessors / (blocks_per_segment(segments, items, limits) + 1);
    if first == 0 || first >= segments || segments > multiprocessors {
        return segments;
    }
    let items_of_block = |segments| u64::from(items / blocks_per_segment(segments, items, limits));
    let in_two_launches = items_of_block(first) + items_of_block(segments - first) + LAUNCH_OVERHEAD_IN_ITEMS;
    if in_two_launches < items_of_block(segments) { first } else { segments }
}

/// What the time of a launch depends on.
pub(super) fn work(
    sort: &SortLaunch,
    rows: UniformRows,
    demand: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let share_of = |members: u32| f64::from(rows.items) / f64::from(members);
    let share = share_of(sort.members) + sort.tail_launch.map_or(0.0, |rest| share_of(rest.members));
    let block = BlockWork {
        threads: sort.shape.threads.into(),
        row_peers: (sort.members - 1).into(),
        key_slots: sort.capacity.into(),
        items: share,
        ..BlockWork::default()
    };
    let model = match sort.index_rows.row_capacity <= sort.capacity {
        true => Model::ItemSort,
        false if sort.index_rows.row_capacity / sort.members <= MAX_SMALL_KERNEL_ITEMS => {
            Model::SmallGridSort
        }
        false => Model::GridSort,
    };
    let load = sm_load(sort.shape, sort.shape.blocks.into(), limits);
    LaunchWork::new(model, (block, load), UniformRows { len: rows.items, ..rows }, demand, limits)
}

/// How so many `blocks` of a sorting kernel follow each other.
pub(super) fn sm_load(shape: LaunchShape, blocks: u64, limits: &DeviceLimits) -> SmLoad {
    let resident =
        limits.resident_blocks(DeviceLimits::RESIDENT_THREADS_PER_SM / shape.threads, shape.shared_bytes);
    SmLoad::new(blocks, 1, resident, limits)
}
