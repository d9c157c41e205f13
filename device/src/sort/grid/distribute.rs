//! Moves the items of a group to their buckets.

use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::group::{Grid, Group};
use crate::primitives::distribution::{BucketMap, Distribution};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::radix_sort::Records;
use crate::primitives::sort::sort;
use crate::primitives::{block_exclusive_sum, block_scan_scratch, strided};
use crate::stages::sort::ITEMS;
use cluster_topk_abi::policy::{GroupOrderMemory, OrderMemory, OrderPolicy};

/// A bucket of a sample sort rarely has more than this many times the mean size. Equal widths are kept up to
/// that size.
const SKEW: u32 = 8;

/// The map of a sample sort (Frazer and McKellar, 1970): each bucket starts at an item of a sorted sample.
/// The buckets have similar sizes for any keys, but the sample must be sorted, and finding a bucket takes a
/// binary search.
#[derive(Clone, Copy)]
struct Splitters<W> {
    items: Items<W, u32>,
    /// Their number, a power of two.
    len: u32,
}

impl<W: OrderedKey> Splitters<W> {
    /// Up to `BUCKETS` splitters of `count` records. Every block of the group gets the same.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together. A barrier of the group has followed the last write to the
    /// records. Nobody else uses the items of the sort's memory.
    #[inline(always)]
    unsafe fn of<const THREADS: u32, const BUCKETS: u32>(
        memory: &GroupOrderMemory,
        records: Records<W>,
        count: u32,
    ) -> Self {
        const { assert!(BUCKETS <= THREADS * ITEMS as u32) };
        let policy = const { OrderPolicy { threads: THREADS, items_per_thread: ITEMS as u32 } };
        let (of_sort, start) = (OrderMemory::of(policy, W::BYTES, BUCKETS), memory.order);
        // SAFETY: the launch provides the memory for as many items as a block sorts.
        let items =
            unsafe { Items::<W, u32>::carve(start + of_sort.items, start + of_sort.indices, BUCKETS) };
        // Few splitters are sorted sooner. With this many, the largest bucket is about half of what a block
        // sorts.
        let len = (count / const { THREADS * ITEMS as u32 / (2 * SKEW) }).next_power_of_two().min(BUCKETS);
        for nth in strided(thread::index(), len, THREADS) {
            let (ordered, index) = records.get(nth * (count >> len.trailing_zeros()));
            items.set(nth, ordered, index);
        }
        block::sync();
        sort::<THREADS>(len, |low, high| items.exchange(low, high));
        Self { items, len }
    }
}

impl<W: OrderedKey> BucketMap<W> for Splitters<W> {
    #[inline(always)]
    fn bucket(self, ordered: W, index: u32) -> u32 {
        let (mut bucket, mut step) = (0, self.len / 2);
        while step > 0 {
            let (key, its_index) = (self.items.ordered(bucket + step), self.items.index(bucket + step));
            if key < ordered || (key == ordered && its_index <= index) {
                bucket += step;
            }
            step /= 2;
        }
        bucket
    }
}

/// Moves the `count` records of the group from `from` to `to`, each to its bucket. Returns the start of each
/// bucket, and the end of the last. Two barriers of the group, and a third if `distribution` gives a bucket
/// too many items.
///
/// # Safety
///
/// All threads of the group call it together. A barrier of the group has followed the last write to `from`.
#[inline(always)]
pub(super) unsafe fn distribute<W: OrderedKey, const THREADS: u32, const BUCKETS: u32>(
    grid: &mut Grid<THREADS, BUCKETS>,
    memory: &GroupOrderMemory,
    from: Records<W>,
    to: Records<W>,
    count: u32,
    distribution: Distribution<W>,
) -> Shared<u32> {
    // SAFETY: behind the group's own memory.
    let starts = unsafe { Shared::<u32>::carve(memory.starts, BUCKETS + 1) };
    // SAFETY: behind the starts.
    let next = unsafe { Shared::<u32>::carve(memory.next, BUCKETS) };
    // SAFETY: what is branched on is the same in the whole group.
    if unsafe { count_items(grid, starts, next, memory.order, from, count, distribution) } {
        move_items(grid, starts, next, from, to, count, distribution);
    } else {
        let splitters = Splitters::of::<THREADS, BUCKETS>(memory, from, count);
        count_items(grid, starts, next, memory.order, from, count, splitters);
        move_items(grid, starts, next, from, to, count, splitters);
    }
    starts
}

/// Counts this block's records of each bucket in `own`, and finds the `starts` of the group's buckets.
/// Returns whether all buckets are small. One barrier of the group.
///
/// # Safety
///
/// As for [`distribute`]. Nobody else uses the scratch `scratch` bytes into shared memory.
#[inline(always)]
unsafe fn count_items<W: OrderedKey, const THREADS: u32, const BUCKETS: u32>(
    grid: &mut Grid<THREADS, BUCKETS>,
    starts: Shared<u32>,
    own: Shared<u32>,
    scratch: u32,
    records: Records<W>,
    count: u32,
    map: impl BucketMap<W>,
) -> bool {
    grid.clear();
    for at in own_items(grid, count) {
        let (ordered, index) = records.get(at);
        grid.count(map.bucket(ordered, index));
    }
    block::sync();
    for bucket in strided(thread::index(), BUCKETS, THREADS) {
        own.store(bucket, grid.block.histogram.load(bucket));
    }
    grid.sum();
    // A run with a larger bucket may not fit shared memory, and one block would sort it while the others
    // wait.
    let limit = (const { THREADS * ITEMS as u32 / 2 }).max((count / BUCKETS).saturating_mul(SKEW));
    find_starts::<THREADS, BUCKETS>(grid.block.histogram, starts, scratch, limit)
}

/// Moves the records to their buckets. One barrier of the group.
///
/// # Safety
///
/// As for [`distribute`]. [`count_items`] has counted by the same map, into `starts` and `next`.
#[inline(always)]
unsafe fn move_items<W: OrderedKey, const THREADS: u32, const BUCKETS: u32>(
    grid: &mut Grid<THREADS, BUCKETS>,
    starts: Shared<u32>,
    next: Shared<u32>,
    from: Records<W>,
    to: Records<W>,
    count: u32,
    map: impl BucketMap<W>,
) {
    for bucket in strided(thread::index(), BUCKETS, THREADS) {
        let own = next.load(bucket);
        if own > 0 {
            next.store(bucket, starts.load(bucket).wrapping_add(grid.claim_in_bucket(bucket, own)));
        }
    }
    block::sync();
    for at in own_items(grid, count) {
        let (ordered, index) = from.get(at);
        let place = next.fetch_add(map.bucket(ordered, index), 1);
        // There are as many places as items.
        if place < count {
            to.set(place, ordered, index);
        }
    }
    grid.sync();
}

/// The items of this thread among `count` items of the group.
#[inline(always)]
pub(super) fn own_items<const THREADS: u32, const BUCKETS: u32>(
    grid: &Grid<THREADS, BUCKETS>,
    count: u32,
) -> impl Iterator<Item = u32> + use<THREADS, BUCKETS> {
    strided(grid.rank() * THREADS + thread::index(), count, grid.size() * THREADS)
}

/// Turns the sizes of all buckets into their starts, and the end of the last. Returns whether no size is
/// above `limit`.
///
/// # Safety
///
/// All threads of the block call it together; nobody else uses the starts, and the scratch `scratch` bytes
/// into shared memory.
#[inline(always)]
unsafe fn find_starts<const THREADS: u32, const BUCKETS: u32>(
    sizes: Shared<u32>,
    starts: Shared<u32>,
    scratch: u32,
    limit: u32,
) -> bool {
    let per_thread = const { BUCKETS.div_ceil(THREADS) };
    let first = thread::index() * per_thread;
    let (mut sum, mut largest) = (0u32, 0);
    if first < BUCKETS {
        for bucket in first..first + per_thread {
            let size = sizes.load(bucket);
            (sum, largest) = (sum.wrapping_add(size), largest.max(size));
        }
    }
    let scratch = Shared::carve(scratch, const { block_scan_scratch(THREADS) });
    let (mut start, all) = block_exclusive_sum::<THREADS>(scratch, sum);
    if first < BUCKETS {
        for bucket in first..first + per_thread {
            starts.store(bucket, start);
            start = start.wrapping_add(sizes.load(bucket));
        }
    }
    if thread::index() == 0 {
        starts.store(BUCKETS, all);
    }
    block::sync_all(largest <= limit)
}
