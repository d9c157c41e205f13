//! Shared memory of the kernels that sort many items.

use super::{GridMemory, GridPolicy};

/// Shared memory of a block's interpolation sort; offsets in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InterpolationSortLayout {
    /// The most items that it sorts.
    pub capacity: u32,
    /// Where the least and the greatest key of each warp start.
    pub warp_min_max: u32,
    /// Where the sums of the warps start.
    pub warp_sums: u32,
    /// Where the number of listed items lies.
    pub list_count: u32,
    /// Where the coarse histogram starts.
    pub coarse_histogram: u32,
    /// Where the fine histogram starts. Behind it lies a spare bucket for each lane.
    pub fine_histogram: u32,
    /// Where the fine buckets of the listed items start, two bytes each.
    pub item_buckets: u32,
    /// Where the list starts: an ordered key of four bytes above its index, or an ordered key of eight.
    pub list: u32,
    /// Where the indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// Where it ends; a multiple of 16.
    pub end: u32,
}

impl InterpolationSortLayout {
    /// The most threads of a block.
    pub const MAX_THREADS: u32 = 1024;
    /// Coarse buckets for each thread that holds items.
    pub const COARSE_BUCKETS_PER_THREAD: u32 = 4;
    /// The mean number of items in a fine bucket.
    pub const ITEMS_PER_BUCKET: u32 = 2;
    /// The items that are compared at a time. The list has room for so many more than the capacity.
    pub const ITEMS_PER_COMPARE_STEP: u32 = 4;

    /// The items that a thread of the kernel `sort_grid_*_small` holds. A thread works on its items in turn, so a
    /// block with a small share is done sooner if all of its threads hold a few.
    pub const SMALL_KERNEL_ITEMS_PER_THREAD: u32 = 4;

    /// The items that a thread holds in registers, if ordered keys take `word_bytes`, 4 or 8.
    #[must_use]
    #[inline(always)]
    pub const fn items_per_thread(word_bytes: u32) -> u32 {
        64 / word_bytes
    }

    /// The least capacity for `items` items: what whole warps hold.
    #[must_use]
    pub const fn capacity_for(word_bytes: u32, items: u32) -> u32 {
        items.next_multiple_of(32 * Self::items_per_thread(word_bytes))
    }

    /// The greatest capacity whose memory, from byte `start` on, ends within `bytes`. It may be 0.
    #[must_use]
    pub const fn max_capacity(word_bytes: u32, start: u32, bytes: u32) -> u32 {
        let of_warp = Self::capacity_for(word_bytes, 1);
        let empty = Self::new(word_bytes, start, 0).end;
        let warps = bytes.saturating_sub(empty) / (Self::new(word_bytes, start, of_warp).end - empty);
        of_warp * if warps < Self::MAX_THREADS / 32 { warps } else { Self::MAX_THREADS / 32 }
    }

    /// The memory from byte `start` on, a multiple of 16, with a [capacity](Self::capacity_for).
    #[must_use]
    #[inline(always)]
    pub const fn new(word_bytes: u32, start: u32, capacity: u32) -> Self {
        let warps = Self::MAX_THREADS / 32;
        let warp_sums = start + 2 * warps * word_bytes;
        let list_count = warp_sums + 4 * warps;
        let coarse_histogram = list_count + 16;
        let fine_histogram = coarse_histogram
            + 4 * Self::COARSE_BUCKETS_PER_THREAD * (capacity / Self::items_per_thread(word_bytes));
        let item_buckets = fine_histogram + 4 * (capacity / Self::ITEMS_PER_BUCKET + 32);
        let list = item_buckets + 2 * capacity;
        let indices = list + 8 * (capacity + Self::ITEMS_PER_COMPARE_STEP);
        let end = indices + if word_bytes > 4 { 4 * (capacity + Self::ITEMS_PER_COMPARE_STEP) } else { 0 };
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

/// Shared memory of a block of a group that distributes the selected items of a segment; offsets in bytes.
/// Its [`InterpolationSortLayout`] follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GridSortLayout {
    /// What the group needs.
    pub group: GridMemory,
    /// Where the next free place of each bucket lies.
    pub bucket_cursors: u32,
    /// Where the splitters start, as the list of a sort holds items.
    pub splitters: u32,
    /// Where their indices start, if ordered keys take eight bytes.
    pub splitter_indices: u32,
    /// Where the memory of the sort starts; a multiple of 16.
    pub sort_offset: u32,
}

impl GridSortLayout {
    /// The memory for ordered keys of `word_bytes`, 4 or 8.
    #[must_use]
    #[inline(always)]
    pub const fn new(policy: GridPolicy, word_bytes: u32) -> Self {
        let group = GridMemory::new(policy, word_bytes, 0, 0);
        let bucket_cursors = group.bytes.next_multiple_of(16);
        let splitters = bucket_cursors + 4 * policy.buckets;
        let splitter_indices = splitters + 8 * policy.buckets;
        let sort_offset = splitter_indices + if word_bytes > 4 { 4 * policy.buckets } else { 0 };
        Self { group, bucket_cursors, splitters, splitter_indices, sort_offset }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An H200 sorts a whole tile, and a GPU with 99 KiB at least 4,096 items, beyond which a workspace has
    /// always had halves.
    #[test]
    fn the_greatest_capacity_fits() {
        for (word, bytes, alone, in_group) in [
            (4, 227 << 10, 16_384, 14_848),
            (8, 227 << 10, 8192, 8192),
            (4, 99 << 10, 7680, 5120),
            (8, 99 << 10, 5376, 3072),
        ] {
            let behind_group = GridSortLayout::new(GridPolicy::DEFAULT, word).sort_offset;
            for (start, expected) in [(0, alone), (behind_group, in_group)] {
                assert_eq!(InterpolationSortLayout::max_capacity(word, start, bytes), expected);
                let memory = InterpolationSortLayout::new(word, start, expected);
                assert!(memory.end <= bytes);
                assert_eq!(
                    [memory.coarse_histogram, memory.fine_histogram, memory.list, memory.end]
                        .map(|at| at % 16),
                    [0; 4]
                );
            }
        }
    }
}
