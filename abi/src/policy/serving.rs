//! The shared memory of a block of the serving kernel.

use super::{OrderMemory, OrderPolicy};

/// Where its parts start, in bytes. Those of a fixed size come first.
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
pub enum ServingOrder {
    /// It does not.
    Any,
    /// It sorts them by key, on the general path.
    Sorted(u32),
    /// It sorts them on the usual paths, too. Its list then has the key of each item beside its index, and
    /// [more items](ServingMemory::BEYOND_SELECTED).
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
    /// The buckets that one count of [`COARSE`](Self::COARSE) adds up.
    pub const FINE: u32 = 128;
    /// The most slots that a block which holds its keys needs beyond its share of them.
    pub const PADDING: u32 = 24;
    /// The most items that a usual path sorts besides those that it selects: the splitter's others.
    pub const BEYOND_SELECTED: u32 = Self::ranked(1024);

    /// For scans and reductions of the block.
    pub const SCRATCH: u32 = 0;
    /// The four words that the block tells its cluster about its keys.
    pub const RECORD: u32 = 512;
    /// Eight words for the present job, if that depends on the lengths.
    pub const JOB: u32 = Self::RECORD + 16;
    /// 24 words that say where a row of the general path lies.
    pub const ROW: u32 = Self::JOB + 32;
    /// Eight words that say what becomes of its indices. The usual paths have their splitter here.
    pub const MAP: u32 = Self::ROW + 96;
    /// Four words for the block's part of a split row. The blocks of a cluster tell of a plateau here.
    pub const SPLIT: u32 = Self::MAP + 32;
    /// The last of these: a count of the threads that have found the block's first row.
    pub const CLAIMS: u32 = Self::SPLIT + 12;
    /// Twelve words that say which keys of a streamed row are candidates, on either path.
    pub const CUTOFF: u32 = Self::SPLIT + 16;
    /// Eight words for the buckets of these.
    pub const BUCKETS: u32 = Self::CUTOFF + 48;
    /// Twelve words for what one warp has found in a histogram. The usual paths note their row here, and what
    /// is to be sorted.
    pub const FOUND: u32 = Self::BUCKETS + 32;
    /// 16 words for the keys before and behind the vectors of a streamed row.
    pub const EDGES: u32 = Self::FOUND + 48;
    /// Four arrays of `FINE` sums over the blocks of a cluster. Before that, the sums of the lengths, and the
    /// histogram of a sample.
    pub const SUMS: u32 = Self::EDGES + 64;
    /// The rows that are assigned by length.
    pub const ROWS: u32 = Self::SUMS + 16 * Self::FINE;
    /// The items of the splitter.
    pub const UNDECIDED: u32 = Self::ROWS + 4 * Self::MAX_ROWS;
    /// A word for each of these if the row is in registers: its translated index, or in the ascending form
    /// whether it is selected. The usual path for long rows counts in the last four what it does not need.
    pub const OF_UNDECIDED: u32 = Self::UNDECIDED + 8 * Self::ranked(1024);
    /// Four counters. They are cleared together with the next two parts.
    pub const COUNTERS: u32 = Self::OF_UNDECIDED + 4 * Self::ranked(1024);
    /// A count for each lane of a warp.
    pub const COARSE: u32 = Self::COUNTERS + 16;
    /// The buckets.
    pub const HISTOGRAM: u32 = Self::COARSE + 128;

    /// The counter of the keys that the block has kept.
    pub const KEPT: u32 = 0;
    /// The counter of the items that it has listed.
    pub const LISTED: u32 = 1;
    /// The counter of the items that it has sent to the leader.
    pub const SENT: u32 = 2;
    /// The counter of the values that have no bucket, on the general path.
    pub const IGNORED: u32 = 3;
    /// The same counter on the path for long rows: not 0 if the block has met keys that this path cannot
    /// take.
    pub const OBSTACLES: u32 = 3;
    /// Later, in its ascending form: the selected items of the splitter that blocks of a lower rank have.
    pub const WON_AHEAD: u32 = 3;

    /// The most items of a splitter that a block of `threads` threads ranks. More take longer than another
    /// pass.
    #[must_use]
    pub const fn ranked(threads: u32) -> u32 {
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
    pub fn of(buckets: u32, items: u32, capacity: u32, order: ServingOrder) -> Self {
        let list = Self::HISTOGRAM + 4 * buckets;
        let (items, item_bytes) = match order {
            ServingOrder::SortedWithKeys(_) => (items + Self::BEYOND_SELECTED, 8),
            _ => (items, 4),
        };
        let slots = (list + item_bytes * items).next_multiple_of(Self::SLOTS_ALIGN);
        let ordering = match order {
            ServingOrder::Any => 0,
            ServingOrder::Sorted(threads) | ServingOrder::SortedWithKeys(threads) => {
                OrderMemory::of(OrderPolicy { threads, items_per_thread: 4 }, 4, items).bytes
            }
            ServingOrder::Ascending(threads) => Self::ascending_bytes(threads, items),
        };
        Self { list, slots, bytes: slots + ordering.max(8 * capacity) }
    }
}
