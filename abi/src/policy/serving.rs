//! The shared memory layout of the serving kernel.

use super::{BucketSortLayout, BucketSortPolicy};

/// The byte offsets of the regions in the shared memory of a serving block. The kernel itself lays out the
/// fixed-size regions before the [histogram](Self::HISTOGRAM_OFFSET).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingMemory {
    /// Offset of the list of selected items. An item takes 4 bytes, or 8 with
    /// [`ServingOutputOrder::SortedWithKeys`].
    pub list: u32,
    /// Offset of the [slots](crate::params::ServingPlan::slot_capacity), which hold the keys or the
    /// candidates. Their memory is later reused to sort the items.
    pub slots: u32,
    /// Total size in bytes.
    pub bytes: u32,
}

/// How a serving block orders its output, which determines the memory that it needs. The `u32` in a variant
/// is the number of threads per block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingOutputOrder {
    /// The items are written in any order.
    Unsorted,
    /// The items are sorted by key, and the launch uses only the general path.
    Sorted(u32),
    /// The items are sorted by key, and the launch also uses the fast path. The list then stores each item's
    /// key as well as its index, and has space for [a few unselected
    /// items](ServingMemory::MAX_EXTRA_SORTED_ITEMS).
    SortedWithKeys(u32),
    /// The items are written in ascending index order, by a version of the kernel that is compiled for this
    /// order.
    Ascending(u32),
}

impl ServingMemory {
    /// Alignment of the slots in bytes. It also applies to the buffers within the slots through which warps
    /// read a long row, because `cp.async` is fastest with this alignment.
    pub const SLOTS_ALIGN: u32 = 128;
    /// Maximum number of blocks in a cluster.
    pub const MAX_MEMBERS: u32 = 16;
    /// Maximum number of rows that one block can be assigned when rows are assigned by length.
    pub const MAX_ROWS_PER_BLOCK: u32 = 256;
    /// Number of histogram buckets that the general path sums into one bucket of a second, coarser histogram.
    pub const FINE_BUCKETS_PER_COARSE: u32 = 128;
    /// Maximum padding, in 4-byte words, that a block needs when it keeps all of its keys in shared memory.
    /// Each key takes one word, and the unaligned keys at both ends of a row are padded to whole vectors.
    pub const PADDING_WORDS: u32 = 24;
    /// Maximum number of items that the fast path sorts in addition to the selected ones. The extra items are
    /// the unselected keys of the splitter (the bucket that contains the k-th key).
    pub const MAX_EXTRA_SORTED_ITEMS: u32 = Self::max_ranked_keys(1024);
    /// Offset of the histogram, in bytes. The kernel allocates its regions of a fixed size from the bytes
    /// before this offset.
    pub const HISTOGRAM_OFFSET: u32 = 7184;

    /// Returns the maximum number of keys in the splitter (the bucket that contains the k-th key) that a
    /// block of `threads` threads *ranks*, by comparing each with all others. Ranking more keys would take
    /// longer than another pass.
    #[must_use]
    pub const fn max_ranked_keys(threads: u32) -> u32 {
        if threads < 1024 { 128 } else { 256 }
    }

    /// Returns the number of buckets with which a block of `threads` threads sorts its items by index.
    #[must_use]
    pub const fn ascending_buckets(threads: u32) -> u32 {
        4 * threads
    }

    /// Returns the bytes that a block of `threads` threads needs to sort `items` items by index: one `u32`
    /// for each of up to 32 warps, one per bucket, and two per item.
    #[must_use]
    pub const fn ascending_bytes(threads: u32, items: u32) -> u32 {
        4 * (32 + Self::ascending_buckets(threads) + 2 * items.next_multiple_of(4))
    }

    /// Returns the layout for a histogram of `buckets` buckets, up to `items` selected items, and
    /// `slot_capacity` 8-byte slots.
    #[must_use]
    pub fn new(buckets: u32, items: u32, slot_capacity: u32, order: ServingOutputOrder) -> Self {
        let list = Self::HISTOGRAM_OFFSET + 4 * buckets;
        let (items, item_bytes) = match order {
            ServingOutputOrder::SortedWithKeys(_) => (items + Self::MAX_EXTRA_SORTED_ITEMS, 8),
            _ => (items, 4),
        };
        let slots = (list + item_bytes * items).next_multiple_of(Self::SLOTS_ALIGN);
        let sort_bytes = match order {
            ServingOutputOrder::Unsorted => 0,
            ServingOutputOrder::Sorted(threads) | ServingOutputOrder::SortedWithKeys(threads) => {
                // The serving kernel has no 64-bit keys, so an ordered key takes 4 bytes.
                BucketSortLayout::new(BucketSortPolicy { threads, items_per_thread: 4 }, 4, items).bytes
            }
            ServingOutputOrder::Ascending(threads) => Self::ascending_bytes(threads, items),
        };
        Self { list, slots, bytes: slots + sort_bytes.max(8 * slot_capacity) }
    }
}
