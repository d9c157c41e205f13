//! Several thread blocks sort the selected items of a segment together, by a distribution sort. This is for
//! few segments with more than 4,096 selected items each, where one block per segment would leave most of the
//! GPU idle.
//!
//! As for the [order kernel](super::block), the selecting kernel leaves the indices of the items in the
//! segment's row of the workspace, in any order.
//!
//! 1. *Load.* Each block loads the keys of its part of the items, and stores them with their indices in the
//!    second half of the row.
//! 2. *Distribute.* The interval of all keys is divided into buckets. A histogram, summed over the blocks,
//!    gives the start of each bucket, and every item moves to its bucket, in the first half of the row. If a
//!    bucket would get too many items, a sample of the items gives the limits of the buckets instead.
//! 3. *Sort.* Each block sorts runs of whole buckets in shared memory, and writes them to the output. A run
//!    that does not fit is sorted by [radix passes](crate::primitives::radix_sort) between the halves.

mod distribute;

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use crate::group::{Grid, Group};
use crate::primitives::bucket_sort::{self, Network, bucket_sort};
use crate::primitives::distribution::Distribution;
use crate::primitives::extremes::{block_extremes, extremes_words};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::radix_sort::{self, Range, Records, radix_sort};
use crate::primitives::segment::Segment;
use crate::primitives::strided;
use crate::stages::sort::ITEMS;
use cluster_topk_abi::params::GroupOrderParams;
use cluster_topk_abi::policy::{GridPolicy, GridWorkspace, GroupOrderMemory, OrderMemory, OrderPolicy};
use distribute::{distribute, own_items};

/// Sorts and writes the items of the segments of this block's group.
///
/// # Safety
///
/// `THREADS` and `BUCKETS` make a [`GridPolicy`]. Launched cooperatively with as many blocks of `THREADS`
/// threads as [`GroupOrderParams`] says, and the dynamic shared memory of [`GroupOrderMemory`]; `params`
/// describes live device memory, every row of the workspace has two halves, and the selecting kernel has run
/// with the parameters [`selection`](cluster_topk_abi::params::OrderParams::selection) on the same memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const BUCKETS: u32>(params: &GroupOrderParams) {
    let members = params.members.max(1);
    let (group, rank) = (thread::block_index() / members, thread::block_index() % members);
    let policy = const { GridPolicy { threads: THREADS, buckets: BUCKETS } };
    let memory = GroupOrderMemory::of(policy, <K::Ordered as Scalar>::BYTES);
    let bytes = const { 4 * GridWorkspace::exchange_words(BUCKETS) as u64 };
    let exchange = params.exchange.wrapping_add(u64::from(group).wrapping_mul(bytes));
    let mut grid = Grid::<THREADS, BUCKETS>::new(rank, members, exchange, &memory.group);
    let mut number = group;
    while number < params.order.call.num_segments {
        // SAFETY: the group stays together.
        unsafe { sort::<K, THREADS, BUCKETS>(params, &memory, &mut grid, number) };
        number = number.saturating_add(params.groups.max(1));
    }
}

/// Sorts and writes the items of segment `number`.
///
/// # Safety
///
/// All threads of the group call it together.
#[inline(always)]
unsafe fn sort<K: Key, const THREADS: u32, const BUCKETS: u32>(
    params: &GroupOrderParams,
    memory: &GroupOrderMemory,
    grid: &mut Grid<THREADS, BUCKETS>,
    number: u32,
) {
    let order = &params.order;
    // SAFETY: the promise made with the parameters.
    let segment = unsafe { Segment::<K>::of(&order.call, number.into()) };
    if grid.rank() == 0 {
        segment.fill(thread::index(), THREADS);
    }
    let k = segment.selected().min(order.items);
    if k == 0 {
        return;
    }
    let key_order = KeyOrder::of(&order.call);
    let row = order.workspace.wrapping_add(u64::from(number).wrapping_mul(order.row_bytes));
    // SAFETY: `k` items fit the row.
    let selected = unsafe { Global::<u32>::new(row, k.into()) };
    // SAFETY: the row has two halves, which only this group uses.
    let half = |half| unsafe { Records::<K::Ordered>::half(row, order.items, half) };
    let (first, second) = (half(0), half(1));
    let last = segment.len() - 1;

    let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
    for at in own_items(grid, k) {
        // As for the order kernel: no access leaves the keys, whatever the workspace holds.
        let index = selected.load(at.into()).min(last);
        let ordered = segment.ordered(index, key_order);
        least = least.min(ordered);
        greatest = greatest.max(ordered);
        second.set(at, ordered, index);
    }
    // The extremes of the keys, and if all are equal, those of the indices: ties that are selected by index
    // lie in a small part of the segment.
    let (mut own, mut tie) = ((least, greatest), None);
    let ((least, greatest), indices) = loop {
        // SAFETY: what is branched on is the same in the whole group.
        let (least, greatest) = unsafe { group_extremes(grid, memory, own.0, own.1) };
        match tie {
            Some(tie) => break ((tie, tie), (least.low(), greatest.low())),
            None if least != greatest => break ((least, greatest), (0, last)),
            None => tie = Some(least),
        }
        own = (K::Ordered::WORST, K::Ordered::BEST);
        for at in own_items(grid, k) {
            let index = K::Ordered::shifted(second.get(at).1, 0);
            own = (own.0.min(index), own.1.max(index));
        }
        // SAFETY: others may still read the extremes of the keys.
        unsafe { grid.sync() };
    };
    let distribution = Distribution::of_indices(least, greatest, indices, BUCKETS);
    // SAFETY: finding the extremes took a barrier of the group.
    let starts = unsafe { distribute(grid, memory, second, first, k, distribution) };

    // Runs of about as many items as each block gets, and of whole buckets.
    let policy = const { OrderPolicy { threads: THREADS, items_per_thread: ITEMS as u32 } };
    let length = k.div_ceil(grid.size()).clamp(1, policy.capacity() / 2);
    for run in strided(grid.rank(), k.div_ceil(length), grid.size()) {
        let from = start_from::<BUCKETS>(starts, run * length, k);
        let to = start_from::<BUCKETS>(starts, (run + 1).saturating_mul(length), k);
        let range = Range { least, greatest, last_index: last };
        let halves = (first.slice(from, to - from), second.slice(from, to - from));
        if from < to {
            let write =
                |place, ordered, index| segment.write_ordered(from + place, index, ordered, key_order);
            // SAFETY: as above, for this block.
            unsafe { sort_run::<K::Ordered, THREADS>(halves, memory.order, to - from, range, write) };
            // SAFETY: the next run, or segment, takes the same shared memory.
            unsafe { block::sync() };
        }
    }
}

/// The least and the greatest value of all threads of the group. A barrier of the group.
///
/// # Safety
///
/// All threads of the group call it together.
#[inline(always)]
unsafe fn group_extremes<W: OrderedKey, const THREADS: u32, const BUCKETS: u32>(
    grid: &mut Grid<THREADS, BUCKETS>,
    memory: &GroupOrderMemory,
    least: W,
    greatest: W,
) -> (W, W) {
    // SAFETY: behind the group's own memory.
    let extremes = unsafe { Shared::carve(memory.order, const { extremes_words(THREADS) }) };
    let (least, greatest) = block_extremes::<W, THREADS>(extremes, least, greatest);
    if thread::index() == 0 {
        let publish = |place, value: u64| {
            grid.publish(4 * grid.rank() + place, value as u32);
            grid.publish(4 * grid.rank() + place + 1, (value >> 32) as u32);
        };
        publish(0, least.widen());
        publish(2, greatest.widen());
    }
    grid.sync();
    let (mut least, mut greatest) = (W::WORST, W::BEST);
    for member in strided(thread::index(), grid.size(), THREADS) {
        let published = |place: u32| {
            let (low, high) = (grid.published(4 * member + place), grid.published(4 * member + place + 1));
            W::truncate(u64::from(low) | u64::from(high) << 32)
        };
        least = least.min(published(0));
        greatest = greatest.max(published(2));
    }
    block_extremes::<W, THREADS>(extremes, least, greatest)
}

/// The least start of a bucket that is at least `place`; `k`, the end of the last one, if there is none. Any
/// thread.
#[inline(always)]
fn start_from<const BUCKETS: u32>(starts: Shared<u32>, place: u32, k: u32) -> u32 {
    // All buckets up to `below` start before the place.
    let (mut below, mut step) = (0u32, BUCKETS);
    if place == 0 {
        return 0;
    }
    while step > 1 {
        step /= 2;
        if starts.load(below + step) < place {
            below += step;
        }
    }
    starts.load(below + 1).min(k)
}

/// Sorts the `count` records in the first of `halves`, and calls `write` with each: with its place, its
/// ordered key and its index.
///
/// # Safety
///
/// All threads of the block call it together; nobody else uses the halves and the memory of a sort `start`
/// bytes into shared memory.
#[inline(always)]
unsafe fn sort_run<W: OrderedKey, const THREADS: u32>(
    halves: (Records<W>, Records<W>),
    start: u32,
    count: u32,
    range: Range<W>,
    write: impl Fn(u32, W, u32),
) {
    let policy = const { OrderPolicy { threads: THREADS, items_per_thread: ITEMS as u32 } };
    let memory = OrderMemory::of(policy, W::BYTES, count);
    if count <= policy.capacity() {
        // SAFETY: the launch provides the memory for as many items as a block sorts.
        let items = unsafe { Items::<W, u32>::carve(start + memory.items, start + memory.indices, count) };
        let scratch = bucket_sort::Scratch::of(policy, &memory, start, count);
        let records = halves.0;
        // SAFETY: nothing is written that the closures read.
        let sorted = unsafe {
            bucket_sort::<W, u32, THREADS, ITEMS, _>(
                items,
                scratch,
                count,
                range.last_index.bit_length(),
                |at| records.get(at).1,
                |at, _| records.get(at).0,
                Network,
            )
        };
        for own in strided(thread::index(), count, THREADS) {
            let (place, ordered, index) = sorted.item(own);
            write(place, ordered, index);
        }
        return;
    }
    let scratch = radix_sort::Scratch::of(THREADS, &memory, start);
    let sorted = radix_sort::<W, THREADS>(halves, scratch, count, range);
    for own in strided(thread::index(), count, THREADS) {
        let (ordered, index) = sorted.get(own);
        write(own, ordered, index);
    }
}
