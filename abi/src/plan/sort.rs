//! Plans the separate launch that sorts the items, for calls in which the selection kernel cannot sort them.
//!
//! There are two kernels. The *block sort* gives each segment one block, which runs the interpolation sort.
//! The *grid sort* is the grid sample sort, which can spread a segment over several blocks.

use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, LaunchWork, Model, SmLoad, UniformRows};
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{KernelName, LaunchShape};
use crate::plan::problem::Problem;
use crate::policy::{
    GridPolicy, GridSortLayout, GridWorkspace, InterpolationSortLayout, SortWorkspace, word_bytes,
};

/// The grid sort adds blocks to a segment only as long as each block gets at least this many items.
const MIN_ITEMS_PER_BLOCK: u32 = 512;

/// Up to this many items per block, the grid sort uses its *small kernel*, whose threads hold fewer items.
const MAX_SMALL_KERNEL_ITEMS: u32 = 3500;

/// The fixed cost of the grid sort's key sample and barriers, expressed as the number of items that one block
/// sorts in the same time.
const GRID_OVERHEAD_IN_ITEMS: u32 = 9500;

/// The cost of an additional launch, expressed as the number of items that one block sorts in the same time.
const LAUNCH_OVERHEAD_IN_ITEMS: u64 = 16_000;

/// The offset of the interpolation sort's shared memory in the block sort, which has no other regions.
const BLOCK_SORT_OFFSET: u32 = 0;

/// A launch that sorts the selected items. It reads their indices from the start of the workspace, where the
/// selection kernel has left them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortLaunch {
    /// The sort kernel to launch.
    pub kernel: KernelName,
    /// The shape of the launch.
    pub shape: LaunchShape,
    /// The number of blocks that sort a segment together.
    pub members: u32,
    /// The maximum number of items that a block sorts at a time.
    pub capacity: u32,
    /// The layout of the workspace rows that hold the indices, one row per segment. For the grid sort, a row
    /// has two halves, each large enough for the segment's items.
    pub index_rows: SortWorkspace,
    /// The byte offset of the exchange areas, through which the blocks of a segment communicate. They follow
    /// the index rows, and must be zero when the kernel starts.
    pub exchange_offset: u64,
    /// The bytes of workspace that the sort needs, which is also where the exchange areas end.
    pub workspace_bytes: u64,
    /// A second launch for the last segments, if this launch does not sort them all.
    pub tail_launch: Option<SortTailLaunch>,
}

/// A second launch of the grid sort. If the first launch gives each of its segments so many blocks that no
/// SMs remain for the last segments, this launch sorts those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortTailLaunch {
    /// The index of the first segment that this launch sorts.
    pub first_segment: u32,
    /// The shape of the launch.
    pub shape: LaunchShape,
    /// The number of blocks that sort a segment together.
    pub members: u32,
    /// The byte offset of this launch's exchange areas in the workspace.
    pub exchange_offset: u64,
}

impl SortLaunch {
    /// Returns the kernel's launch parameters.
    #[must_use]
    pub const fn params(&self) -> LaunchParams {
        LaunchParams { members: self.members, ..params(self.shape, self.capacity) }
    }
}

/// Returns the launch parameters of a sort kernel whose blocks each hold up to `capacity` items.
pub(super) const fn params(shape: LaunchShape, capacity: u32) -> LaunchParams {
    LaunchParams { threads: shape.threads, list_capacity: capacity, ..LaunchParams::NONE }
}

/// A launch of the block sort, which gives each segment one block. `Family::Sort` uses it too, and counts all
/// keys of a segment as its items.
pub(super) struct BlockSortShape {
    pub(super) shape: LaunchShape,
    /// The maximum number of items that a block can sort.
    pub(super) capacity: u32,
}

impl BlockSortShape {
    /// Plans a launch for up to `items` items per segment. Returns `None` if they do not fit in a block.
    pub(super) fn new(problem: &Problem, limits: &DeviceLimits, items: u32) -> Option<Self> {
        let ordered_key_bytes = word_bytes(problem.key_width);
        let smem_bytes = limits.smem_per_block_optin_bytes;
        if items > InterpolationSortLayout::max_capacity(ordered_key_bytes, BLOCK_SORT_OFFSET, smem_bytes) {
            return None;
        }
        let capacity = InterpolationSortLayout::capacity_for(ordered_key_bytes, items.max(1));
        let shared_bytes = InterpolationSortLayout::new(ordered_key_bytes, BLOCK_SORT_OFFSET, capacity).end;
        let segments = u32::try_from(problem.num_segments).unwrap_or(u32::MAX);
        // Only shared memory limits the blocks per SM here, because their thread count is yet to be chosen.
        let max_blocks_per_sm = limits.resident_blocks(u32::MAX, shared_bytes);
        let blocks_per_sm = segments.div_ceil(limits.sm_count).clamp(1, max_blocks_per_sm);
        // Even threads that hold no items help to rank and write them. Each block therefore takes an equal
        // part of the SM's threads, in whole warps, but no more than one thread per item. It always gets
        // enough threads to hold all items in registers.
        let useful_threads = (DeviceLimits::RESIDENT_THREADS_PER_SM / blocks_per_sm / 32 * 32).min(capacity);
        let threads =
            useful_threads.max(capacity / InterpolationSortLayout::items_per_thread(ordered_key_bytes));
        Some(Self { shape: LaunchShape::new(segments, threads, shared_bytes), capacity })
    }
}

/// Plans the sort. The grid sort, which divides the SMs among the segments, runs in two cases: if a block
/// cannot hold a segment's items, or if spreading them over idle SMs saves more than the grid sort's overhead
/// and leaves few enough items per block for its small kernel. Otherwise the block sort runs.
pub(super) fn launch(problem: &Problem, limits: &DeviceLimits) -> SortLaunch {
    let items = problem.max_items();
    // A call with more than `u32::MAX` segments is rejected when its selection launch is planned.
    let segments = problem.num_segments.min(u32::MAX.into()) as u32;
    let block_items = |segments| items_per_block(segments, items, limits);
    // The grid sort moves each item twice and sorts it once, so an item costs three times as much.
    let is_grid_faster = block_items(segments) <= MAX_SMALL_KERNEL_ITEMS
        && GRID_OVERHEAD_IN_ITEMS + 3 * block_items(segments) < items;
    if !is_grid_faster
        && let Some(BlockSortShape { shape, capacity }) = BlockSortShape::new(problem, limits, items)
    {
        let kernel = kernel_for!(problem.key_width, "sort_block");
        let index_rows = SortWorkspace::for_indices(items);
        let bytes = index_rows.bytes(problem.num_segments);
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
    let (policy, ordered_key_bytes) = (GridPolicy::DEFAULT, word_bytes(problem.key_width));
    // The first launch sorts `main_segments` segments, and the tail launch sorts any others.
    let main_segments = segments_in_first_launch(segments, items, limits);
    let main_blocks_per_segment = blocks_per_segment(main_segments, items, limits);
    // In the grid sort, the interpolation sort's shared memory starts at this offset.
    let sort_offset = GridSortLayout::new(policy, ordered_key_bytes).sort_offset;
    let (kernel, items_per_thread) = if block_items(main_segments) <= MAX_SMALL_KERNEL_ITEMS {
        (
            kernel_for!(problem.key_width, "sort_grid", "_small"),
            InterpolationSortLayout::SMALL_KERNEL_ITEMS_PER_THREAD,
        )
    } else {
        (
            kernel_for!(problem.key_width, "sort_grid"),
            InterpolationSortLayout::items_per_thread(ordered_key_bytes),
        )
    };
    let register_capacity = policy.threads * items_per_thread;
    let smem_capacity = InterpolationSortLayout::max_capacity(
        ordered_key_bytes,
        sort_offset,
        limits.smem_per_block_optin_bytes,
    );
    // The capacity is at least one warp's items. If not even those fit, the driver rejects the launch.
    let capacity =
        smem_capacity.clamp(InterpolationSortLayout::capacity_for(ordered_key_bytes, 1), register_capacity);
    let shape_for = |blocks| {
        LaunchShape::new(
            blocks,
            policy.threads,
            InterpolationSortLayout::new(ordered_key_bytes, sort_offset, capacity).end,
        )
    };
    let index_rows = SortWorkspace::double_buffered(ordered_key_bytes, items.into());
    let exchange_offset = index_rows.bytes(problem.num_segments);
    // Each segment has one exchange area of 4-byte words, unless a single block sorts it.
    let offset_after_exchanges = |segments: u32| {
        exchange_offset + u64::from(4 * GridWorkspace::exchange_words(policy.buckets) * segments)
    };
    let workspace_bytes = offset_after_exchanges(if main_blocks_per_segment > 1 { segments } else { 0 });
    let tail_launch = (main_segments < segments).then(|| {
        let tail_segments = segments - main_segments;
        let tail_blocks_per_segment = blocks_per_segment(tail_segments, items, limits);
        SortTailLaunch {
            first_segment: main_segments,
            shape: shape_for(tail_segments * tail_blocks_per_segment),
            members: tail_blocks_per_segment,
            exchange_offset: offset_after_exchanges(main_segments),
        }
    });
    SortLaunch {
        kernel,
        shape: shape_for(main_segments * main_blocks_per_segment),
        members: main_blocks_per_segment,
        capacity,
        index_rows,
        exchange_offset,
        workspace_bytes,
        tail_launch,
    }
}

/// Returns the number of blocks per segment in a grid sort of `segments` segments with `items` items each.
fn blocks_per_segment(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    const MIN_BUCKETS_PER_BLOCK: u32 = 4;
    let max_useful = (items / MIN_ITEMS_PER_BLOCK).min(GridPolicy::DEFAULT.buckets / MIN_BUCKETS_PER_BLOCK);
    limits.max_group_blocks(segments.into()).min(max_useful).max(1)
}

/// Returns the number of items per block in a grid sort of `segments` segments with `items` items each.
fn items_per_block(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    items / blocks_per_segment(segments, items, limits)
}

/// Returns how many segments the first launch of a grid sort handles.
///
/// Giving all segments the same number of blocks can leave nearly half of the SMs idle. If it is faster, the
/// first launch therefore gives one more block to as many segments as fit, and a tail launch sorts the rest.
fn segments_in_first_launch(segments: u32, items: u32, limits: &DeviceLimits) -> u32 {
    let sms = limits.grid_kernel_sms();
    let fitting_segments = sms / (blocks_per_segment(segments, items, limits) + 1);
    if fitting_segments == 0 || fitting_segments >= segments || segments > sms {
        return segments;
    }
    // The time of a launch is proportional to the items per block.
    let cost = |segments| u64::from(items_per_block(segments, items, limits));
    let two_launch_cost =
        cost(fitting_segments) + cost(segments - fitting_segments) + LAUNCH_OVERHEAD_IN_ITEMS;
    if two_launch_cost < cost(segments) { fitting_segments } else { segments }
}

/// Returns the quantities that the time of the sort depends on, including the time of its tail launch.
pub(super) fn work(
    sort: &SortLaunch,
    rows: UniformRows,
    problem: &Problem,
    limits: &DeviceLimits,
) -> LaunchWork {
    let items_per_block = |blocks_per_segment: u32| f64::from(rows.items) / f64::from(blocks_per_segment);
    let block_items =
        items_per_block(sort.members) + sort.tail_launch.map_or(0.0, |tail| items_per_block(tail.members));
    let block = BlockWork {
        threads: sort.shape.threads.into(),
        row_peers: (sort.members - 1).into(),
        key_slots: sort.capacity.into(),
        items: block_items,
        ..BlockWork::default()
    };
    let max_items = sort.index_rows.row_capacity;
    let model = if max_items <= sort.capacity {
        Model::ItemSort
    } else if max_items / sort.members <= MAX_SMALL_KERNEL_ITEMS {
        Model::SmallGridSort
    } else {
        Model::GridSort
    };
    let load = sm_load(sort.shape, sort.shape.blocks.into(), limits);
    // The sort reads only the selected items, so its rows are only that long.
    LaunchWork::new(model, block, load, UniformRows { len: rows.items, ..rows }, problem, limits)
}

/// Returns the load on the busiest SM when a sort kernel runs `blocks` blocks of this shape.
pub(super) fn sm_load(shape: LaunchShape, blocks: u64, limits: &DeviceLimits) -> SmLoad {
    let blocks_per_sm =
        limits.resident_blocks(DeviceLimits::RESIDENT_THREADS_PER_SM / shape.threads, shape.shared_bytes);
    SmLoad::without_clusters(blocks, blocks_per_sm, limits)
}
