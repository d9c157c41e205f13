//! Decides which calls use the column kernel, and plans its launches.
//!
//! In this kernel, each thread walks down one segment and keeps a sorted *list* of its best items in
//! registers. The threads of a block that share a segment are its *slices* (see [`ColumnBlock`]). If there
//! are too few segments to fill the GPU, each is split into *parts* for different blocks. The blocks then
//! write *partial items* to the workspace, and a second launch merges them.
//!
//! The kernel is chosen by a rule instead of the cost model, so it is not a [family](super::Family).

use super::launch::{KernelName, LaunchShape};
use crate::key_order::KeyWidth;
use crate::params::{
    AxisStrides, BooleanMask, ColumnBlock, ColumnOrder, ColumnParams, ColumnPass, Divisor, KernelParams,
    SegmentStarts,
};

const THREADS: u32 = ColumnParams::THREADS;
const WARP_SIZE: u32 = 32;
/// The size of a *sector*, the unit in which a GPU reads memory.
const SECTOR_BYTES: u32 = 32;
/// Segments are split to fill the GPU only if a thread would otherwise read more keys than this. Splitting
/// needs a second launch, which takes about as long as a thread needs for this many keys.
const MAX_KEYS_WITHOUT_SPLIT: u32 = 64;
/// From about this many segments per SM, a warp for each segment would fill the GPU, so throughput matters
/// more than latency.
const MANY_SEGMENTS_PER_SM: u32 = 60;

/// The segments of a call, as far as they determine the launches of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Columns {
    /// The width of a key.
    pub key_width: KeyWidth,
    /// The number of segments, at least 1.
    pub count: u32,
    /// The number of consecutive segments that start at consecutive elements. For example, it is the number
    /// of columns when a call selects down the columns of a row-major matrix. It is 1 for ordinary rows.
    pub adjacent: u32,
    /// The maximum number of keys in a segment, at least 1.
    pub len: u32,
    /// The maximum number of items that a segment yields, from 1 to [`ColumnParams::MAX_K`].
    pub items: u32,
}

/// One or two launches of the column kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColumnPlan {
    /// The segments that were planned for.
    pub columns: Columns,
    /// The number of *parts* into which a segment is split, each for a different block. If it is more than 1,
    /// a second launch merges the items of the parts.
    pub parts: u32,
    /// The maximum number of keys in a part.
    pub keys_per_part: u32,
    /// The arrangement of the threads that read the keys.
    block: ColumnBlock,
    /// The arrangement of the threads in the second launch.
    merge_block: ColumnBlock,
}

impl Columns {
    /// The maximum length of ordinary rows for which the column kernel [is faster](Self::is_faster).
    pub const MAX_ROW_LEN: u32 = 1024;
    /// The maximum distance in bytes between consecutive keys of a segment, or between their booleans in a
    /// mask. The kernel multiplies it as a signed 32-bit number.
    pub const MAX_STRIDE_BYTES: u64 = i32::MAX as u64;

    /// Returns whether the column kernel is faster than the kernels that the planner would choose, on a GPU
    /// with `sm_count` SMs. If it is, then it is also faster with fewer SMs.
    pub const fn is_faster(self, has_mask: bool, sm_count: u32) -> bool {
        if self.adjacent > 1 {
            return self.is_faster_than_transposing(has_mask, sm_count);
        }
        // The segments are ordinary rows. The sorting network kernel is faster on short rows, but takes
        // neither masks nor 64-bit keys. A whole warp per row has the lower latency, and wins for few rows.
        let has_many_rows = self.count / sm_count >= MANY_SEGMENTS_PER_SM;
        match (has_mask, self.key_width.bytes() == 8) {
            (false, false) => false,
            _ if !self.has_short_lists() => has_many_rows && self.len <= 48,
            (true, _) => self.len <= Self::MAX_ROW_LEN,
            (false, true) => has_many_rows && self.len <= 64,
        }
    }

    /// Returns whether the column kernel is faster than copying the segments into rows and selecting from
    /// those.
    ///
    /// Inserting keys and merging lists both cost more if a list takes more registers. An item with a key of
    /// up to 16 bits takes one register, and wider keys need two or three. Long lists of wide keys therefore
    /// win mainly in two cases. With many segments per SM, few threads share each segment, so few lists have to
    /// be merged. With many keys per SM, the saved copy outweighs the merging.
    const fn is_faster_than_transposing(self, has_mask: bool, sm_count: u32) -> bool {
        let segments_per_sm = self.count / sm_count;
        let keys_per_sm = self.count as u64 * self.len as u64 / sm_count as u64;
        match (self.list_len(), self.key_width) {
            (..=4, _) | (_, KeyWidth::W8 | KeyWidth::W16) => true,
            // A mask makes the copy much slower.
            (8, _) | (_, KeyWidth::W32) if has_mask => true,
            (8, _) => segments_per_sm >= 4 || keys_per_sm >= 60_000,
            (_, KeyWidth::W32) => segments_per_sm >= MANY_SEGMENTS_PER_SM || keys_per_sm >= 120_000,
            // These lists are slower per key than the other kernels, unless the rows are very short.
            (_, KeyWidth::W64) => segments_per_sm >= MANY_SEGMENTS_PER_SM && self.len <= 64,
        }
    }

    /// Returns whether each thread keeps at most four items in its sorted list. Maintaining so short a list
    /// takes little time compared with loading the keys.
    pub const fn has_short_lists(self) -> bool {
        self.items <= 4
    }

    /// Plans the launches for a GPU with `sm_count` SMs. Returns `None` if the segments are too long for the
    /// kernel.
    pub fn plan(self, sm_count: u32) -> Option<ColumnPlan> {
        let threads_per_sm = if self.has_short_lists() { 1024 } else { 512 };
        let target_threads = threads_per_sm * u64::from(sm_count);
        // A block covers enough adjacent segments to read whole sectors, if there are that many.
        let block = self.arrange_block(target_threads, self.adjacent.min(self.keys_per_sector()));
        let blocks_per_part = u64::from(self.count.div_ceil(block.segments()));

        let keys_per_thread = self.len.div_ceil(block.slices.get());
        let mut parts = self.len.div_ceil(self.max_keys_per_block());
        if keys_per_thread > MAX_KEYS_WITHOUT_SPLIT {
            let parts_to_fill_gpu = (target_threads / (blocks_per_part * u64::from(THREADS))) as u32;
            // Split no further than leaves each thread twice its minimum number of keys.
            parts = parts.max(parts_to_fill_gpu.min(keys_per_thread / (2 * self.min_keys_per_thread())));
        }
        let keys_per_part = self.len.div_ceil(parts);
        // `keys_per_part` was rounded up, which may have left the last parts without keys.
        let parts = self.len.div_ceil(keys_per_part);

        // The second launch selects from the partial items, which are stored like the columns of a matrix.
        let partial_items = Self { adjacent: self.count, len: parts * self.items, ..self };
        let merge_block = partial_items.arrange_block(target_threads, 1);
        // Consecutive partial items of a segment are `count` elements of up to 8 bytes apart. The limit of
        // 2^28 keeps that stride within `MAX_STRIDE_BYTES`.
        let can_merge = partial_items.len <= self.max_keys_per_block() && self.count < 1 << 28;
        let fits = (parts == 1 || can_merge) && blocks_per_part * u64::from(parts) <= crate::MAX_GRID_BLOCKS;
        fits.then_some(ColumnPlan { columns: self, parts, keys_per_part, block, merge_block })
    }

    /// Returns the length of the sorted list in which a thread keeps its best items.
    const fn list_len(self) -> u32 {
        self.items.next_power_of_two()
    }

    /// Returns the number of keys below which a thread would spend more time on merging lists than on its
    /// keys.
    fn min_keys_per_thread(self) -> u32 {
        ColumnParams::KEYS_PER_BATCH.max(self.list_len())
    }

    const fn keys_per_sector(self) -> u32 {
        SECTOR_BYTES / self.key_width.bytes()
    }

    /// Returns the maximum number of keys that a block can read from one segment.
    const fn max_keys_per_block(self) -> u32 {
        if self.key_width.bytes() <= 2 { ColumnParams::MAX_NARROW_KEYS } else { u32::MAX }
    }

    /// Arranges the threads of a block, so that the launch has about `target_threads` threads and each block
    /// covers at least `min_segments` segments.
    fn arrange_block(self, target_threads: u64, min_segments: u32) -> ColumnBlock {
        let slices_to_fill_gpu = (target_threads / u64::from(self.count)).min(THREADS.into()) as u32;
        // If there are few adjacent segments, it takes several slices (threads per segment) to read whole
        // sectors. That pays off only if each slice has several times as many keys as its list has items.
        let slices_to_fill_sectors =
            (self.keys_per_sector() / self.adjacent).min(self.len.div_ceil(8.max(4 * self.list_len())));
        let max_slices = self.len.div_ceil(self.min_keys_per_thread()).min(THREADS / min_segments);
        let slices = slices_to_fill_gpu.max(slices_to_fill_sectors).clamp(1, max_slices);

        // With fewer adjacent segments than a warp has lanes, make each strip exactly one set of adjacent
        // segments, so that consecutive threads read consecutive elements.
        if slices > 1 && self.adjacent < WARP_SIZE && self.adjacent * slices <= THREADS {
            let strips = THREADS / (self.adjacent * slices);
            // The threads that are too few for another strip become additional slices.
            let slices = Divisor::new(THREADS / (self.adjacent * strips));
            return ColumnBlock { strips, slices, width: Divisor::new(self.adjacent) };
        }
        // Round down to a power of two, so that the slices divide the block's threads evenly.
        let slices = 1 << slices.ilog2();
        ColumnBlock { strips: 1, slices: Divisor::new(slices), width: Divisor::new(THREADS / slices) }
    }
}

impl ColumnPlan {
    /// Returns the role of each launch, in the order of the launches.
    pub const fn passes(&self) -> &'static [ColumnPass] {
        if self.parts == 1 { &[ColumnPass::Whole] } else { &[ColumnPass::Parts, ColumnPass::Merge] }
    }

    /// Returns the kernel, which is the same in all launches.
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
        let Columns { key_width, count, .. } = self.columns;
        let parts = if matches!(pass, ColumnPass::Parts) { self.parts } else { 1 };
        let blocks = count.div_ceil(self.block(pass).segments()) * parts;
        let shared_bytes = ColumnParams::shared_bytes(key_width.bytes(), self.columns.list_len());
        LaunchShape::new(blocks, THREADS, shared_bytes)
    }

    /// Returns the parameters of a launch. `workspace` is the device address of the workspace.
    pub fn params(
        &self,
        pass: ColumnPass,
        mut call: KernelParams,
        axis: AxisStrides,
        mut booleans: BooleanMask,
        workspace: u64,
    ) -> ColumnParams {
        let Columns { count, items, .. } = self.columns;
        let (block, partial_indices) = (self.block(pass), workspace + self.partial_indices_offset());
        let mut keys_per_block = self.keys_per_part;
        if pass == ColumnPass::Merge {
            // The first launch has applied the call's mask. The second launch has to skip the unused slots
            // among the partial items. Its mask is therefore byte 3 of each 4-byte partial index, which is
            // nonzero only if `ColumnParams::USED_SLOT` is set.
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

    /// Returns the size of the workspace in bytes. It holds the items that the parts have selected: first all
    /// of their keys, and then their 4-byte indices.
    pub const fn workspace_bytes(&self) -> u64 {
        self.partial_indices_offset() + 4 * self.partial_item_count()
    }

    const fn partial_indices_offset(&self) -> u64 {
        (self.partial_item_count() * self.columns.key_width.bytes() as u64).next_multiple_of(16)
    }

    const fn partial_item_count(&self) -> u64 {
        let Columns { count, items, .. } = self.columns;
        if self.parts == 1 { 0 } else { count as u64 * self.parts as u64 * items as u64 }
    }
}
