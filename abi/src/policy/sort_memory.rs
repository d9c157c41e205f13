//! Shared memory of the kernels that sort many items.

use super::{GridMemory, GridPolicy};

/// Shared memory of a block's interpolation sort; offsets in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SortMemory {
    /// The most items that it sorts.
    pub capacity: u32,
    /// Where the least and the greatest key of each warp start.
    pub extremes: u32,
    /// Where the sums of the warps start.
    pub sums: u32,
    /// Where the number of listed items lies.
    pub kept: u32,
    /// Where the coarse histogram starts.
    pub coarse: u32,
    /// Where the fine histogram starts. Behind it lies a spare bucket for each lane.
    pub fine: u32,
    /// Where the fine buckets of the listed items start, two bytes each.
    pub buckets: u32,
    /// Where the list starts: an ordered key of four bytes above its index, or an ordered key of eight.
    pub list: u32,
    /// Where the indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// Where it ends; a multiple of 16.
    pub end: u32,
}

impl SortMemory {
    /// The most threads of a block.
    pub const MAX_THREADS: u32 = 1024;
    /// Coarse buckets for each thread that holds items.
    pub const COARSE_PER_THREAD: u32 = 4;
    /// The mean number of items in a fine bucket.
    pub const ITEMS_PER_BUCKET: u32 = 2;
    /// The items that are compared at a time. The list has room for so many more than the capacity.
    pub const COMPARED: u32 = 4;

    /// The items that a thread of the kernel `sort_grid_*_small` holds. A thread works on its items in turn, so a
    /// block with a small share is done sooner if all of its threads hold a few.
    pub const FEW_ITEMS: u32 = 4;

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
    pub const fn greatest_capacity(word_bytes: u32, start: u32, bytes: u32) -> u32 {
        let of_warp = Self::capacity_for(word_bytes, 1);
        let empty = Self::of(word_bytes, start, 0).end;
        let warps = bytes.saturating_sub(empty) / (Self::of(word_bytes, start, of_warp).end - empty);
        of_warp * if warps < Self::MAX_THREADS / 32 { warps } else { Self::MAX_THREADS / 32 }
    }

    /// The memory from byte `start` on, a multiple of 16, with a [capacity](Self::capacity_for).
    #[must_use]
    #[inline(always)]
    pub const fn of(word_bytes: u32, start: u32, capacity: u32) -> Self {
        let warps = Self::MAX_THREADS / 32;
        let sums = start + 2 * warps * word_bytes;
        let kept = sums + 4 * warps;
        let coarse = kept + 16;
        let fine = coarse + 4 * Self::COARSE_PER_THREAD * (capacity / Self::items_per_thread(word_bytes));
        let buckets = fine + 4 * (capacity / Self::ITEMS_PER_BUCKET + 32);
        let list = buckets + 2 * capacity;
        let indices = list + 8 * (capacity + Self::COMPARED);
        let end = indices + if word_bytes > 4 { 4 * (capacity + Self::COMPARED) } else { 0 };
        Self { capacity, extremes: start, sums, kept, coarse, fine, buckets, list, indices, end }
    }
}

/// Shared memory of a block of a group that distributes the selected items of a segment; offsets in bytes.
/// Its [`SortMemory`] follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GroupOrderMemory {
    /// What the group needs.
    pub group: GridMemory,
    /// Where the next free place of each bucket lies.
    pub next: u32,
    /// Where the splitters start, as the list of a sort holds items.
    pub splitters: u32,
    /// Where their indices start, if ordered keys take eight bytes.
    pub indices: u32,
    /// Where the memory of the sort starts; a multiple of 16.
    pub sort: u32,
}

impl GroupOrderMemory {
    /// The memory for ordered keys of `word_bytes`, 4 or 8.
    #[must_use]
    #[inline(always)]
    pub const fn of(policy: GridPolicy, word_bytes: u32) -> Self {
        let group = GridMemory::of(policy, word_bytes, 0, 0);
        let next = group.bytes.next_multiple_of(16);
        let splitters = next + 4 * policy.buckets;
        let indices = splitters + 8 * policy.buckets;
        let sort = indices + if word_bytes > 4 { 4 * policy.buckets } else { 0 };
        Self { group, next, splitters, indices, sort }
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
            let behind_group = GroupOrderMemory::of(GridPolicy::DEFAULT, word).sort;
            for (start, expected) in [(0, alone), (behind_group, in_group)] {
                assert_eq!(SortMemory::greatest_capacity(word, start, bytes), expected);
                let memory = SortMemory::of(word, start, expected);
                assert!(memory.end <= bytes);
                assert_eq!([memory.coarse, memory.fine, memory.list, memory.end].map(|at| at % 16), [0; 4]);
            }
        }
    }
}
