//! Writes the selected items of a block in the order of key and index: by a bucket sort from one buffer in shared memory to another.
//!
//! 1. *Distribute.* The interval of the ordered keys is divided into buckets. A histogram and a prefix sum give the start of each bucket, and every
//!    item moves to its bucket.
//! 2. *Rank.* An item counts the items of its bucket that precede it. With the start of the bucket that is its place in the output row.
//!
//! The [`bucket_sort`](crate::primitives::bucket_sort) of other kernels has one buffer, and holds the items in registers while they move. So it takes
//! no more than registers hold.
//!
//! If a bucket has many items, since their keys are far from evenly distributed, ranking would take quadratic time. Then a bitonic network sorts all
//! items.

use super::block_tile::Pass;
use crate::arch::shared::Shared;
use crate::arch::{block, opaque, thread};
use crate::primitives::bucket_sort::Distribution;
use crate::primitives::extremes::block_extremes;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::{Key, KeyOrder, OrderedKey};
use crate::primitives::segment::Segment;
use crate::primitives::sort::sort;
use crate::primitives::strided;
use cluster_topk_abi::policy::BlockMemory;

/// The most items of a bucket that are ranked by counting.
const COUNTED: u32 = 64;

/// Writes the `k` selected items of the segment, whose indices are `selected`, in the order of key and index.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; a barrier has followed the last write of an index, and the last use of `pass` and `of_warps`,
/// which has [`extremes_words`](crate::primitives::extremes::extremes_words) elements. `k` is at most [`BlockMemory::sorted_capacity`], and the
/// launch provides [`BlockMemory::sorted_bytes`].
#[inline(always)]
pub(super) unsafe fn write_selected<K, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    (selected, k): (Shared<u16>, u32),
    memory: BlockMemory,
    (pass, of_warps): (Pass<THREADS>, Shared<K::Ordered>),
) where
    K: Key + core::ops::BitXor<Output = K>,
{
    // SAFETY: the caller's promise. 64-bit ordered keys leave the indices where they are.
    let items = unsafe { Items::<K::Ordered>::carve(memory.sort_start(k), memory.selected, k) };
    // SAFETY: as above.
    let sorted = unsafe { Items::carve(memory.sorted_start(k), memory.sorted_indices(k), k) };
    let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
    for at in strided(opaque(thread::index()), k, THREADS) {
        let index = selected.load(at).into();
        let ordered = segment.ordered(index, key_order);
        items.set(at, ordered, index);
        least = least.min(ordered);
        greatest = greatest.max(ordered);
    }
    // SAFETY: the caller's promise.
    let (least, greatest) = unsafe { block_extremes::<K::Ordered, THREADS>(of_warps, least, greatest) };
    let index_bits = segment.len().wrapping_sub(1).bit_length();
    let distribution = Distribution::of_keys(least, greatest, key_order, index_bits, BlockMemory::BUCKETS);
    // SAFETY: as above.
    unsafe { write_best(segment, key_order, (items, k, k), sorted, distribution, &pass) };
}

/// Writes the `k` best of the first `count` items in the order of key and index. `distribution` maps them to [`BlockMemory::BUCKETS`] buckets.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together; a barrier has followed the last write of an item, and the last use of `pass` and `sorted`,
/// which has room for `count`.
#[inline(always)]
pub(super) unsafe fn write_best<K, const THREADS: u32>(
    segment: &Segment<'_, K>,
    key_order: KeyOrder<K>,
    (items, count, k): (Items<K::Ordered>, u32, u32),
    sorted: Items<K::Ordered>,
    distribution: Distribution<K::Ordered>,
    pass: &Pass<THREADS>,
) where
    K: Key + core::ops::BitXor<Output = K>,
{
    // Keys that have changed meanwhile may lie outside the interval.
    let bucket = |items: Items<K::Ordered>, at| {
        distribution.bucket(items.ordered(at), items.index(at)) % BlockMemory::BUCKETS
    };
    // Opaque, so that no addresses are computed before the keys are selected, when registers are scarce.
    let first = opaque(thread::index());
    let own = || strided(first, count, THREADS);
    pass.clear();
    // SAFETY: the caller's promise, here and below.
    unsafe { block::sync() };
    for at in own() {
        pass.count_in(bucket(items, at));
    }
    // SAFETY: as above.
    let are_counted = unsafe { pass.starts(COUNTED) };
    if are_counted {
        for at in own() {
            sorted.set(pass.claim(bucket(items, at)), items.ordered(at), items.index(at));
        }
        // SAFETY: as above; the branch is the same in all threads.
        unsafe { block::sync() };
    } else {
        // SAFETY: as above.
        unsafe { sort::<THREADS>(count, |low, high| items.exchange(low, high)) };
    }
    let sorted = if are_counted { sorted } else { items };
    for at in own() {
        let mut place = at;
        if are_counted {
            let (from, to) = pass.bucket(bucket(sorted, at));
            place = from + sorted.rank_within(at, from, to);
        }
        if place < k {
            segment.write_ordered(place, sorted.index(at), sorted.ordered(at), key_order);
        }
    }
}
