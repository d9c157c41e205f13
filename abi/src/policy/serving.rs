//! The shared memory of a block of the serving kernel.

use super::{BucketSortLayout, BucketSortPolicy};

/// Where its parts start, in bytes. The kernel lays out what lies before the [histogram](Self::HISTOGRAM_OFFSET).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct ServingMemory {
    /// The selected items.
    pub list: u32,
    /// The keys, and later the memory in which the items are put in order.
    pub slots: u32,
    /// All of it.
    pub bytes: u32,
}

/// How a block of so many threads puts its items in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingOutputOrder {
    /// It does not.
    Unsorted,
    /// It sorts them by key, on the general path.
    Sorted(u32),
    /// It sorts them on the fast path, too. Its list then has the key of each item beside its index, and
    /// [more items](ServingMemory::MAX_EXTRA_SORTED_ITEMS).
    SortedWithKeys(u32),
    /// It is of the ascending form.
    Ascending(u32),
}

impl ServingMemory {
    /// The slots begin at a multiple of so many bytes, and so do the rings in them: `cp.async` is fastest
    /// then.
    pub const SLOTS_ALIGN: u32 = 128;
    /// The most blocks of a cluster.
    pub const MAX_MEMBERS: u32 = 16;
    /// The most rows that are assigned to a block by their length.
    pub const MAX_ROWS: u32 = 256;
    /// The buckets that one coarse count of the general path adds up.
    pub const FINE_BUCKETS_PER_COARSE: u32 = 128;
    /// The most slots that a block which holds its keys needs beyond its share of them.
    pub const PADDING_SLOTS: u32 = 24;
    /// The most items that the fast path sorts besides those that it selects: the splitter's others.
    pub const MAX_EXTRA_SORTED_ITEMS: u32 = Self::max_ranked_keys(1024);
    /// Where the buckets start. The regions of a fixed size lie before them.
    pub const HISTOGRAM_OFFSET: u32 = 7184;

    /// The most items of a splitter that a block of `threads` threads ranks. More take longer than another
    /// pass.
    #[must_use]
    pub const fn max_ranked_keys(threads: u32) -> u32 {
        if threads < 1024 { 128 } else { 256 }
    }

    /// The buckets of indices in a block of the ascending form.
    #[must_use]
    pub const fn ascending_buckets(threads: u32) -> u32 {
        4 * threads
    }

    /// The bytes in which such a block orders so many `items`: a count for each warp and for each bucket, and
    /// two words for each item.
    #[must_use]
    pub const fn ascending_bytes(threads: u32, items: u32) -> u32 {
        4 * (32 + Self::ascending_buckets(threads) + 2 * items.next_multiple_of(4))
    }

    /// The memory for so many `buckets`, selected `items` and kept keys.
    #[must_use]
    pub fn new(buckets: u32, items: u32, capacity: u32, order: ServingOutputOrder) -> Self {
        let list = Self::HISTOGRAM_OFFSET + 4 * buckets;
        let (items, item_bytes) = match order {
            ServingOutputOrder::SortedWithKeys(_) => (items + Self::MAX_EXTRA_SORTED_ITEMS, 8),
            _ => (items, 4),
        };
        let slots = (list + item_bytes * items).next_multiple_of(Self::SLOTS_ALIGN);
        let ordering = match order {
            ServingOutputOrder::Unsorted => 0,
            ServingOutputOrder::Sorted(threads) | ServingOutputOrder::SortedWithKeys(threads) => {
                BucketSortLayout::new(BucketSortPolicy { threads, items_per_thread: 4 }, 4, items).bytes
            }
            ServingOutputOrder::Ascending(threads) => Self::ascending_bytes(threads, items),
        };
        Self { list, slots, bytes: slots + ordering.max(8 * capacity) }
    }
}
