//! The shared memory layouts of the interpolation sort and of the grid sample sort.
//!
//! The interpolation sort estimates each item's position from a *coarse* histogram. It then groups the items
//! in a *list*, by the buckets of a *fine* histogram, and ranks them within each fine bucket.

use super::{GridMemory, GridPolicy};

/// The byte offsets of the shared memory regions of a block's interpolation sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InterpolationSortLayout {
    /// Maximum number of items that the block can sort.
    pub capacity: u32,
    /// Offset of the minimum and maximum key of each warp.
    pub warp_min_max: u32,
    /// Offset of the scratch memory for prefix sums: one `u32` per warp.
    pub warp_sums: u32,
    /// Offset of the `u32` that holds the number of items in the list.
    pub list_count: u32,
    /// Offset of the coarse histogram.
    pub coarse_histogram: u32,
    /// Offset of the fine histogram. It is followed by one extra bucket per lane, which counts the items that
    /// the sort discards because they cannot be among the `k` best.
    pub fine_histogram: u32,
    /// Offset of the array that holds the fine bucket of each listed item, as a `u16`.
    pub item_buckets: u32,
    /// Offset of the list of 8-byte items. An item is either a 4-byte ordered key in the high half with its
    /// index in the low half, or an 8-byte ordered key.
    pub list: u32,
    /// Offset of the items' indices, which is used only for 8-byte ordered keys.
    pub indices: u32,
    /// Offset just past the last region; a multiple of 16.
    pub end: u32,
}

impl InterpolationSortLayout {
    /// Maximum number of threads per block.
    pub const MAX_THREADS: u32 = 1024;
    /// Number of coarse buckets for each thread that holds items.
    pub const COARSE_BUCKETS_PER_THREAD: u32 = 4;
    /// The mean number of items in a fine bucket.
    pub const ITEMS_PER_BUCKET: u32 = 2;
    /// Number of list entries with which an item is compared in one step of the ranking. The list is padded
    /// by this many entries.
    pub const ITEMS_PER_COMPARE_STEP: u32 = 4;

    /// Number of items per thread in the kernels `sort_grid_*_small`. A thread processes its items one after
    /// another, so a block with few items finishes sooner if they are spread over all of its threads.
    pub const SMALL_KERNEL_ITEMS_PER_THREAD: u32 = 4;

    /// Returns the number of items that a thread holds in registers, for ordered keys of `ordered_key_bytes`
    /// bytes (4 or 8). The kernels `sort_grid_*_small` use [fewer](Self::SMALL_KERNEL_ITEMS_PER_THREAD).
    #[must_use]
    #[inline(always)]
    pub const fn items_per_thread(ordered_key_bytes: u32) -> u32 {
        64 / ordered_key_bytes
    }

    /// Returns the smallest valid capacity for `items` items. A capacity is a multiple of what one warp
    /// holds.
    #[must_use]
    pub const fn capacity_for(ordered_key_bytes: u32, items: u32) -> u32 {
        items.next_multiple_of(32 * Self::items_per_thread(ordered_key_bytes))
    }

    /// Returns the largest capacity whose layout starts at offset `start` and ends within the first `bytes`
    /// bytes of shared memory. The result may be 0.
    #[must_use]
    pub const fn max_capacity(ordered_key_bytes: u32, start: u32, bytes: u32) -> u32 {
        let items_per_warp = Self::capacity_for(ordered_key_bytes, 1);
        let empty_end = Self::new(ordered_key_bytes, start, 0).end;
        // Each further warp's items take the same number of bytes.
        let warps = bytes.saturating_sub(empty_end)
            / (Self::new(ordered_key_bytes, start, items_per_warp).end - empty_end);
        items_per_warp * if warps < Self::MAX_THREADS / 32 { warps } else { Self::MAX_THREADS / 32 }
    }

    /// Returns the layout that starts at offset `start`, which must be a multiple of 16. `capacity` must be
    /// [valid](Self::capacity_for).
    #[must_use]
    #[inline(always)]
    pub const fn new(ordered_key_bytes: u32, start: u32, capacity: u32) -> Self {
        let warps = Self::MAX_THREADS / 32;
        let warp_sums = start + 2 * warps * ordered_key_bytes;
        let list_count = warp_sums + 4 * warps;
        let coarse_histogram = list_count + 16;
        let fine_histogram = coarse_histogram
            + 4 * Self::COARSE_BUCKETS_PER_THREAD * (capacity / Self::items_per_thread(ordered_key_bytes));
        let item_buckets = fine_histogram + 4 * (capacity / Self::ITEMS_PER_BUCKET + 32);
        let list = item_buckets + 2 * capacity;
        let indices = list + 8 * (capacity + Self::ITEMS_PER_COMPARE_STEP);
        let end =
            indices + if ordered_key_bytes > 4 { 4 * (capacity + Self::ITEMS_PER_COMPARE_STEP) } else { 0 };
        Self {
            capacity,
            warp_min_max: start,
            warp_sums,
            list_count,
            coarse_histogram,
            fine_histogram,
            item_buckets,
            list,
            indices,
            end,
        }
    }
}

/// The byte offsets of the shared memory regions with which a block of the grid sample sort distributes items
/// into buckets. The block's [`InterpolationSortLayout`] follows these regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridSortLayout {
    /// The regions that the block needs to cooperate with the other blocks that sort the same segment.
    pub group: GridMemory,
    /// Offset of the array that holds the next free slot of each bucket.
    pub bucket_cursors: u32,
    /// Offset of the splitters, which are the items that separate the buckets. They have the format of
    /// [`InterpolationSortLayout::list`].
    pub splitters: u32,
    /// Offset of the splitters' indices, which is used only for 8-byte ordered keys.
    pub splitter_indices: u32,
    /// Offset of the interpolation sort's memory; a multiple of 16.
    pub sort_offset: u32,
}

impl GridSortLayout {
    /// Returns the layout for ordered keys of `ordered_key_bytes` bytes (4 or 8).
    #[must_use]
    #[inline(always)]
    pub const fn new(policy: GridPolicy, ordered_key_bytes: u32) -> Self {
        // The sort needs neither a candidate buffer nor a list of selected items.
        let group = GridMemory::new(policy, ordered_key_bytes, 0, 0);
        let bucket_cursors = group.bytes.next_multiple_of(16);
        let splitters = bucket_cursors + 4 * policy.buckets;
        let splitter_indices = splitters + 8 * policy.buckets;
        let sort_offset = splitter_indices + if ordered_key_bytes > 4 { 4 * policy.buckets } else { 0 };
        Self { group, bucket_cursors, splitters, splitter_indices, sort_offset }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With an H200's 227 KiB, the block sort holds as many items as its registers do. With 99 KiB it must
    /// still hold at least 4,096 items, so that only larger sorts need a double-buffered workspace.
    #[test]
    fn max_capacity_matches_recorded_values_and_fits() {
        for (ordered_key_bytes, bytes, block_sort_capacity, grid_sort_capacity) in [
            (4, 227 << 10, 16_384, 14_848),
            (8, 227 << 10, 8192, 8192),
            (4, 99 << 10, 7680, 5120),
            (8, 99 << 10, 5376, 3072),
        ] {
            let grid_sort_start = GridSortLayout::new(GridPolicy::DEFAULT, ordered_key_bytes).sort_offset;
            for (start, expected) in [(0, block_sort_capacity), (grid_sort_start, grid_sort_capacity)] {
                assert_eq!(InterpolationSortLayout::max_capacity(ordered_key_bytes, start, bytes), expected);
                let memory = InterpolationSortLayout::new(ordered_key_bytes, start, expected);
                assert!(memory.end <= bytes);
                assert_eq!(
                    [memory.coarse_histogram, memory.fine_histogram, memory.list, memory.end]
                        .map(|offset| offset % 16),
                    [0; 4]
                );
            }
        }
    }
}
