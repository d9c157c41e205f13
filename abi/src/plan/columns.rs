//! The launches of the column kernel. It is chosen by a rule, not by the cost model, so it is not a
//! [family](super::Family).

use super::launch::{KernelName, LaunchShape};
use crate::key_order::KeyWidth;
use crate::params::{AxisStrides, BooleanMask, ColumnBlock, ColumnOrder, ColumnParams, ColumnPass, Divisor, KernelParams, SegmentStarts};

const THREADS: u32 = ColumnParams::THREADS;
const WARP_SIZE: u32 = 32;
/// The unit in which memory is read.
const SECTOR_BYTES: u32 = 32;
const MAX_SMALL_K: u32 = 4;
/// A second launch takes about as long as a thread needs for this many keys.
const MAX_KEYS_WITHOUT_SPLIT: u32 = 64;

/// The segments of a call, as far as they determine the launches of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Columns {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// The number of segments, at least 1.
    pub count: u32,
    /// How many consecutive segments start at consecutive elements. It is 1 for rows.
    pub adjacent: u32,
    /// The maximum number of keys in a segment.
    pub len: u32,
    /// The maximum number of items that a segment yields, up to [`ColumnParams::MAX_K`].
    pub items: u32,
}

/// One or two launches of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnPlan {
    /// The segments that were planned for.
    pub columns: Columns,
    /// The number of blocks that share a segment. If it is more than 1, a second launch merges their items.
    pub parts: u32,
    /// The maximum number of keys in a part.
    pub keys_per_part: u32,
    /// The arrangement of the threads that read the keys.
    block: ColumnBlock,
    /// The arrangement of the threads in the second launch.
    merge_block: ColumnBlock,
}

impl Columns {
    /// Plans the launches for a GPU with `sm_count` SMs. Returns `None` if the segments are too long for the
    /// kernel.
    pub fn plan(self, sm_count: u32) -> Option<ColumnPlan> {
        let threads_per_sm = if self.items <= MAX_SMALL_K { 1024 } else { 512 };
        let target_threads = threads_per_sm * u64::from(sm_count);
        let block = self.arrange(target_threads, self.adjacent.min(self.keys_per_sector()));
        let blocks = self.count.div_ceil(block.segments());
        let keys_per_thread = self.len.div_ceil(block.slices.get());
        let mut parts = 1;
        if keys_per_thread > MAX_KEYS_WITHOUT_SPLIT {
            let to_fill_gpu = (target_threads / (u64::from(blocks) * u64::from(THREADS))) as u32;
            parts = to_fill_gpu.min(keys_per_thread / (2 * self.min_keys_per_thread())).max(1);
        }
        self.split(block, parts.max(self.len.div_ceil(self.max_keys_per_block())), target_threads)
    }

    /// Completes a plan in which each segment has up to `parts` parts.
    pub fn split(self, block: ColumnBlock, parts: u32, target_threads: u64) -> Option<ColumnPlan> {
        let keys_per_part = self.len.div_ceil(parts).max(1);
        let parts = self.len.div_ceil(keys_per_part).max(1);
        let partial_items = Self { adjacent: self.count, len: parts * self.items, ..self };
        let merge_block = partial_items.arrange(target_threads, 1);
        let blocks = u64::from(self.count.div_ceil(block.segments())) * u64::from(parts);
        let fits = partial_items.len <= self.max_keys_per_block() && blocks <= crate::MAX_GRID_BLOCKS;
        fits.then_some(ColumnPlan { columns: self, parts, keys_per_part, block, merge_block })
    }

    /// The length of a thread's list.
    const fn list_len(self) -> u32 {
        self.items.next_power_of_two()
    }

    /// With fewer keys, a thread would spend more time on merging lists than on its keys.
    fn min_keys_per_thread(self) -> u32 {
        ColumnParams::KEYS_PER_BATCH.max(self.list_len())
    }

    const fn keys_per_sector(self) -> u32 {
        SECTOR_BYTES / self.key_width.bytes()
    }

    const fn max_keys_per_block(self) -> u32 {
        if self.key_width.bytes() <= 2 { ColumnParams::MAX_NARROW_KEYS } else { u32::MAX }
    }

    /// Chooses how many threads of a block share a segment.
    fn arrange(self, target_threads: u64, min_width: u32) -> ColumnBlock {
        let keys_per_sector = self.keys_per_sector();
        let max_useful = self.len.div_ceil(self.min_keys_per_thread());
        let to_fill_gpu = (target_threads / u64::from(self.count)).min(THREADS.into()) as u32;
        // If there are few adjacent segments, it takes several slices to read whole sectors.
        let to_fill_sectors = (keys_per_sector / self.adjacent).min(self.len.div_ceil(self.min_keys_per_thread().max(4 * self.list_len())));
        let max_slices = THREADS / min_width;
        self.block_with(to_fill_gpu.max(to_fill_sectors).min(max_useful).min(max_slices).max(1))
    }

    /// Arranges a block with about this many slices.
    pub fn block_with(self, slices: u32) -> ColumnBlock {
        if slices > 1 && self.adjacent < WARP_SIZE && self.adjacent * slices <= THREADS {
            let strips = THREADS / (self.adjacent * slices);
            // More slices take up the threads that no further strip can.
            let slices = Divisor::new(THREADS / (self.adjacent * strips));
            return ColumnBlock { strips, slices, width: Divisor::new(self.adjacent) };
        }
        let slices = 1 << slices.ilog2();
        ColumnBlock { strips: 1, slices: Divisor::new(slices), width: Divisor::new(THREADS / slices) }
    }
}

impl ColumnPlan {
    /// Returns the launches in order.
    pub const fn passes(&self) -> &'static [ColumnPass] {
        if self.parts == 1 { &[ColumnPass::Whole] } else { &[ColumnPass::Parts, ColumnPass::Merge] }
    }

    /// Returns the kernel of all launches.
    pub const fn kernel(&self) -> KernelName {
        let width = self.columns.key_width;
        match self.columns.list_len() {
            1 => crate::kernel_for!(width, "columns", "_k1"),
            2 => crate::kernel_for!(width, "columns", "_k2"),
            4 => crate::kernel_for!(width, "columns", "_k4"),
            8 => crate::kernel_for!(width, "columns", "_k8"),
            _ => crate::kernel_for!(width, "columns", "_k16"),
        }
    }

    /// Returns the arrangement of the threads in a launch.
    pub const fn block(&self, pass: ColumnPass) -> ColumnBlock {
        if matches!(pass, ColumnPass::Merge) { self.merge_block } else { self.block }
    }

    /// Returns the shape of a launch.
    pub const fn shape(&self, pass: ColumnPass) -> LaunchShape {
        let parts = if matches!(pass, ColumnPass::Parts) { self.parts } else { 1 };
        let blocks = self.columns.count.div_ceil(self.block(pass).segments()) * parts;
        let shared_bytes = ColumnParams::shared_bytes(self.columns.key_width.bytes(), self.columns.list_len());
        LaunchShape::new(blocks, THREADS, shared_bytes)
    }

    /// Returns the parameters of a launch. `workspace` is the device address of the workspace.
    pub fn params(&self, pass: ColumnPass, mut call: KernelParams, axis: AxisStrides, mut booleans: BooleanMask, workspace: u64) -> ColumnParams {
        let Columns { count, items, .. } = self.columns;
        let (block, partial_indices) = (self.block(pass), workspace + self.partial_indices_offset());
        let mut keys_per_block = self.keys_per_part;
        if pass == ColumnPass::Merge {
            // The first launch has applied the call's mask. What remains is to skip the unused slots.
            call.options.eligibility.mask = 0;
            let starts = SegmentStarts::new(AxisStrides { outer_stride: 4, ..AxisStrides::NONE });
            booleans = BooleanMask { address: partial_indices + 3, starts, stride: 4 * u64::from(count) };
            keys_per_block = self.parts * items;
        }
        ColumnParams {
            call,
            order: ColumnOrder::from_call(&call),
            axis: SegmentStarts::new(axis),
            booleans,
            partial_keys: workspace,
            partial_indices,
            block,
            blocks_per_part: Divisor::new(count.div_ceil(block.segments())),
            pass,
            keys_per_block,
            items_per_part: items,
            reserved: 0,
        }
    }

    /// Returns the offset of the partial indices in the workspace. The partial keys come first.
    const fn partial_indices_offset(&self) -> u64 {
        (self.partial_items() * self.columns.key_width.bytes() as u64).next_multiple_of(16)
    }

    /// Returns the size of the workspace in bytes.
    pub const fn workspace_bytes(&self) -> u64 {
        self.partial_indices_offset() + 4 * self.partial_items()
    }

    const fn partial_items(&self) -> u64 {
        if self.parts == 1 { 0 } else { self.columns.count as u64 * self.parts as u64 * self.columns.items as u64 }
    }
}
