//! Sorting up to as many items as a block's registers hold: a bucket sort in shared memory that ranks the
//! items of a bucket by counting.
//!
//! 1. *Distribute.* The interval of the ordered keys is divided into about as many buckets as there are
//!    items. If there are fewer values than buckets, items with equal keys are distributed over the interval
//!    of the indices. A histogram and one scan give the start of each bucket, and every item moves to its
//!    bucket.
//! 2. *Rank.* An item counts the items of its bucket that precede it by key and index. With the start of the
//!    bucket that is its place.
//!
//! This takes five to seven barriers, where a sorting network takes O(log² n). If a bucket has many items,
//! because the keys are far from evenly distributed, counting would take quadratic time, and the caller's
//! [`FallbackSort`] sorts all items.

use super::distribution::{BucketMap, UniformBucketMap};
use super::extremes::{block_extremes, extremes_scratch_len};
use super::items::SharedItems;
use super::ordered_key::OrderedKey;
use super::sort::bitonic_sort;
use super::{block_exclusive_sum, block_scan_scratch_words, strided};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use cluster_topk_abi::policy::{BucketSortLayout, BucketSortPolicy, SelectMemory};

/// A bucket with up to so many items is always ranked by counting.
const MAX_RANKED_BY_COUNTING: u32 = SelectMemory::MAX_RANKED_CANDIDATES;

/// The shared memory of a sort beside the items.
#[derive(Clone, Copy, Debug)]
pub struct BucketSortScratch<W> {
    /// [`extremes_scratch_len`] elements.
    pub extremes: Shared<W>,
    /// [`block_scan_scratch_words`] words.
    pub scan_scratch: Shared<u32>,
    /// The start of each of [`BucketSortPolicy::buckets`], and the end of the last.
    pub bucket_starts: Shared<u32>,
}

impl<W: OrderedKey> BucketSortScratch<W> {
    /// Scratch for `count` items, in the memory that `memory` describes, `start` bytes into shared memory.
    ///
    /// # Safety
    ///
    /// The launch provides the bytes, and nobody else uses them while a sort does.
    #[inline(always)]
    pub unsafe fn carve(policy: BucketSortPolicy, memory: &BucketSortLayout, start: u32, count: u32) -> Self {
        // SAFETY: the parts lie apart.
        let extremes = unsafe {
            Shared::carve(start + BucketSortLayout::WARP_MIN_MAX_OFFSET, extremes_scratch_len(policy.threads))
        };
        let scan_scratch = Shared::carve(start + memory.scratch, block_scan_scratch_words(policy.threads));
        let bucket_starts = Shared::carve(start + memory.bucket_starts, policy.buckets(count) + 1);
        Self { extremes, scan_scratch, bucket_starts }
    }
}

/// The result of a sort: items in order, or in buckets of which each is yet to be ranked.
#[derive(Clone, Copy, Debug)]
pub struct BucketSortResult<W, I> {
    items: SharedItems<W, I>,
    bucket_starts: Shared<u32>,
    bucket_map: UniformBucketMap<W>,
    /// Whether the items are in order.
    is_sorted: bool,
}

impl<W: OrderedKey, I: Scalar> BucketSortResult<W, I> {
    /// The item at `own`: its place in the sorted order, its ordered key and its index. Any thread.
    #[inline(always)]
    pub fn ranked_item(self, own: u32) -> (u32, W, u32) {
        let (ordered, index) = (self.items.ordered(own), self.items.index(own));
        if self.is_sorted {
            return (own, ordered, index);
        }
        let bucket = self.bucket_map.bucket(ordered, index);
        let (from, to) = (self.bucket_starts.load(bucket), self.bucket_starts.load(bucket + 1));
        (from + self.items.rank_within(own, from, to), ordered, index)
    }
}

/// The method for keys that buckets do not spread.
pub trait FallbackSort<W, I> {
    /// Whether it is fast enough to be chosen before the buckets have been tried.
    const MAY_SKIP_BUCKETS: bool = false;

    /// Whether it is so chosen for keys with these extremes. All threads must agree.
    #[inline(always)]
    fn should_skip_buckets(&self, _least: W, _greatest: W) -> bool {
        false
    }

    /// Sorts the first `count` items in place, and ends with a barrier.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block call it together, behind a barrier.
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<W, I>, count: u32);
}

/// The [sorting network](super::sort), which needs no further memory.
#[derive(Clone, Copy, Debug)]
pub struct BitonicFallback;

impl<W: OrderedKey, I: Scalar> FallbackSort<W, I> for BitonicFallback {
    #[inline(always)]
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<W, I>, count: u32) {
        bitonic_sort::<THREADS>(count, |low, high| items.compare_and_swap(low, high));
    }
}

/// An item in registers.
#[derive(Clone, Copy)]
struct RegisterItem<W> {
    ordered: W,
    index: u32,
    /// Its place in its bucket, in the order of arrival.
    slot_in_bucket: u32,
}

/// Sorts `count` items, 1 to `THREADS × ITEMS`, into `items`. `index(at)` is the index of item `at`, and
/// `ordered(at, index)` its ordered key; both may read `items`, which the sort writes only after it has
/// called them for all items. Indices are distinct and have `index_bits` bits, at most 31. `ITEMS` and
/// `THREADS` are powers of two.
///
/// Afterwards all threads may read the result, and nobody may write the items or the scratch before the next
/// block barrier.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together with the same `count`; nobody else uses the items and
/// the scratch, whose buckets are [`BucketSortPolicy::buckets`] of `count`, and a barrier has followed the last
/// write to what the closures read.
#[inline(always)]
pub unsafe fn bucket_sort<
    W: OrderedKey,
    I: Scalar,
    const THREADS: u32,
    const ITEMS: usize,
    F: FallbackSort<W, I>,
>(
    items: SharedItems<W, I>,
    scratch: BucketSortScratch<W>,
    count: u32,
    index_bits: u32,
    index: impl Fn(u32) -> u32,
    ordered: impl Fn(u32, u32) -> W,
    fallback: F,
) -> BucketSortResult<W, I> {
    const { assert!(THREADS.is_power_of_two() && ITEMS.is_power_of_two()) };
    let policy = BucketSortPolicy { threads: THREADS, items_per_thread: ITEMS as u32 };
    let buckets = policy.buckets(count);
    let BucketSortScratch { extremes, scan_scratch, bucket_starts } = scratch;
    // Two loops, so that all loads of indices are in flight together, and then all loads of keys.
    let mut held = [RegisterItem { ordered: W::WORST, index: 0, slot_in_bucket: 0 }; ITEMS];
    for (item, own) in held.iter_mut().enumerate() {
        let at = item as u32 * THREADS + thread::index();
        if at < count {
            own.index = index(at);
        }
    }
    let (mut least, mut greatest) = (W::WORST, W::BEST);
    for (item, own) in held.iter_mut().enumerate() {
        let at = item as u32 * THREADS + thread::index();
        if at < count {
            own.ordered = ordered(at, own.index);
            least = least.min(own.ordered);
            greatest = greatest.max(own.ordered);
        }
    }
    for bucket in strided(thread::index(), buckets, THREADS) {
        bucket_starts.store(bucket, 0);
    }
    let (least, greatest) = block_extremes::<W, THREADS>(extremes, least, greatest);

    let mut bucket_map = UniformBucketMap::new(least, greatest, index_bits, buckets);
    let is_sorted = if F::MAY_SKIP_BUCKETS && fallback.should_skip_buckets(least, greatest) {
        for (item, own) in held.iter().enumerate() {
            let at = item as u32 * THREADS + thread::index();
            if at < count {
                items.set(at, own.ordered, own.index);
            }
        }
        block::sync();
        true
    } else {
        // Ties that are selected by index, and the best keys of a sorted segment, lie in a small part of the
        // segment.
        if bucket_map.uses_indices() && count > MAX_RANKED_BY_COUNTING {
            let (mut first, mut last) = (u32::MAX, 0);
            for (item, own) in held.iter().enumerate() {
                if item as u32 * THREADS + thread::index() < count {
                    (first, last) = (first.min(own.index), last.max(own.index));
                }
            }
            // SAFETY: the branch is the same in all threads. Others may still read the extremes of the keys.
            unsafe { block::sync() };
            let (first, last) =
                block_extremes::<W, THREADS>(extremes, W::from_shifted(first, 0), W::from_shifted(last, 0));
            bucket_map = UniformBucketMap::with_index_range(
                least,
                greatest,
                (first.low_u32(), last.low_u32()),
                buckets,
            );
        }
        for (item, own) in held.iter_mut().enumerate() {
            if item as u32 * THREADS + thread::index() < count {
                own.slot_in_bucket = bucket_starts.fetch_add(bucket_map.bucket(own.ordered, own.index), 1);
            }
        }
        // SAFETY: the branches above have ended.
        unsafe { block::sync() };
        let (first, behind) =
            (thread::index() * buckets / THREADS, (thread::index() + 1) * buckets / THREADS);
        // A thread has at most as many buckets as items.
        let mut sizes = [0u32; ITEMS];
        for (nth, size) in sizes.iter_mut().enumerate() {
            let bucket = first + nth as u32;
            if bucket < behind {
                *size = bucket_starts.load(bucket);
            }
        }
        // For 4,096 items the network takes about as many instructions as counting in buckets of 256.
        let counted = (count / 16).clamp(MAX_RANKED_BY_COUNTING, 2 * MAX_RANKED_BY_COUNTING);
        let (mut sum, mut has_large) = (0u32, 0u32);
        for &size in &sizes {
            sum += size;
            has_large |= u32::from(size > counted);
        }
        // One scan serves two sums in one word: of the items, and of the threads that have a large bucket.
        const { assert!(THREADS * ITEMS as u32 <= 0xffff) };
        let (before, total) = block_exclusive_sum::<THREADS>(scan_scratch, sum + (has_large << 16));
        let mut start = before & 0xffff;
        for (nth, &size) in sizes.iter().enumerate() {
            let bucket = first + nth as u32;
            if bucket < behind {
                bucket_starts.store(bucket, start);
            }
            start += size;
        }
        if thread::index() == 0 {
            bucket_starts.store(buckets, count);
        }
        block::sync();
        for (item, own) in held.iter().enumerate() {
            if item as u32 * THREADS + thread::index() < count {
                let start = bucket_starts.load(bucket_map.bucket(own.ordered, own.index));
                items.set(start + own.slot_in_bucket, own.ordered, own.index);
            }
        }
        block::sync();
        total > 0xffff
    };
    if is_sorted {
        // SAFETY: the extremes and the sum, and so the branch, are the same in all threads.
        unsafe { fallback.sort::<THREADS>(items, count) };
    }
    BucketSortResult { items, bucket_starts, bucket_map, is_sorted }
}
