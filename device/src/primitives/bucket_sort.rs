//! A block-wide bucket sort in shared memory, for as many items as the block can hold in registers.
//!
//! 1. *Distribute.* The range of the ordered keys is divided into buckets, of which there are one to four per
//!    item. If the range has fewer values than there are buckets, items with equal keys are spread over
//!    several buckets by index. A histogram and one scan give the start of each bucket, and every item moves
//!    to its bucket.
//! 2. *Rank.* Each item counts the items in its bucket that precede it by key and index. Its *rank*, which is
//!    its position in the sorted order, is that count plus the start of the bucket.
//!
//! This takes five to seven barriers, whereas a sorting network takes O(log² n). If the keys are very
//! unevenly distributed, a bucket can get so many items that counting, which takes quadratic time, would be
//! too slow. In that case the caller's [`FallbackSort`] sorts all items instead.

use super::distribution::{BucketMap, UniformBucketMap};
use super::extremes::{block_extremes, extremes_scratch_len};
use super::items::SharedItems;
use super::ordered_key::OrderedKey;
use super::sort::bitonic_sort;
use super::{block_exclusive_sum, block_scan_scratch_words, strided};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, thread};
use cluster_topk_abi::policy::{BucketSortLayout, BucketSortPolicy, SelectMemory};

/// A bucket with up to this many items is cheap enough to rank by counting, so it never triggers the fallback
/// sort.
const MAX_RANKED_BY_COUNTING: u32 = SelectMemory::MAX_RANKED_CANDIDATES;

/// The shared memory that a bucket sort needs in addition to the items.
#[derive(Clone, Copy, Debug)]
pub struct BucketSortScratch<W> {
    /// Scratch for finding the minimum and the maximum: [`extremes_scratch_len`] elements.
    pub extremes: Shared<W>,
    /// Scratch for the scan: [`block_scan_scratch_words`] words.
    pub scan_scratch: Shared<u32>,
    /// The start of each bucket, followed by the end of the last one. [`BucketSortPolicy::buckets`] gives the
    /// number of buckets.
    pub bucket_starts: Shared<u32>,
}

impl<W: OrderedKey> BucketSortScratch<W> {
    /// Returns the scratch for sorting `count` items. The offsets in `layout` are relative to byte `start` of
    /// shared memory.
    ///
    /// # Safety
    ///
    /// The launch must provide this memory, and nothing else may use it during a sort.
    #[inline(always)]
    pub unsafe fn carve(policy: BucketSortPolicy, layout: &BucketSortLayout, start: u32, count: u32) -> Self {
        // SAFETY: the caller provides the memory, and the layout's regions do not overlap.
        let extremes = unsafe {
            Shared::carve(start + BucketSortLayout::WARP_MIN_MAX_OFFSET, extremes_scratch_len(policy.threads))
        };
        let scan_scratch = Shared::carve(start + layout.scratch, block_scan_scratch_words(policy.threads));
        let bucket_starts = Shared::carve(start + layout.bucket_starts, policy.buckets(count) + 1);
        Self { extremes, scan_scratch, bucket_starts }
    }
}

/// The result of [`bucket_sort`]. The items are either fully sorted or only grouped by bucket, so
/// [`ranked_item`](Self::ranked_item) must be used to get each item's rank.
#[derive(Clone, Copy, Debug)]
pub struct BucketSortResult<W, I> {
    items: SharedItems<W, I>,
    bucket_starts: Shared<u32>,
    bucket_map: UniformBucketMap<W>,
    /// Whether the fallback sort has run, so that each item's position is its rank.
    is_sorted: bool,
}

impl<W: OrderedKey, I: Scalar> BucketSortResult<W, I> {
    /// Returns the rank, the ordered key and the index of the item at `position`.
    #[inline(always)]
    pub fn ranked_item(self, position: u32) -> (u32, W, u32) {
        let (ordered, index) = (self.items.ordered(position), self.items.index(position));
        if self.is_sorted {
            return (position, ordered, index);
        }
        let bucket = self.bucket_map.bucket(ordered, index);
        let (start, end) = (self.bucket_starts.load(bucket), self.bucket_starts.load(bucket + 1));
        (start + self.items.rank_within(position, start, end), ordered, index)
    }
}

/// The sort that [`bucket_sort`] falls back to if the keys are too unevenly distributed for its buckets.
pub trait FallbackSort<W, I> {
    /// Whether this sort is fast enough to be used right away for some ranges of keys. Only then is
    /// [`should_skip_buckets`](Self::should_skip_buckets) called.
    const MAY_SKIP_BUCKETS: bool = false;

    /// Returns whether to use this sort without trying the buckets, given the range of the ordered keys. It
    /// must return the same result in all threads.
    #[inline(always)]
    fn should_skip_buckets(&self, _min_key: W, _max_key: W) -> bool {
        false
    }

    /// Sorts the first `count` items in place, and ends with a block barrier.
    ///
    /// # Safety
    ///
    /// All `THREADS` threads of the block must call this function together. A barrier must have followed the
    /// last write to the items.
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<W, I>, count: u32);
}

/// Falls back to the [bitonic sort](super::sort), which needs no additional memory.
#[derive(Clone, Copy, Debug)]
pub struct BitonicFallback;

impl<W: OrderedKey, I: Scalar> FallbackSort<W, I> for BitonicFallback {
    #[inline(always)]
    unsafe fn sort<const THREADS: u32>(self, items: SharedItems<W, I>, count: u32) {
        bitonic_sort::<THREADS>(count, |low, high| items.compare_and_swap(low, high));
    }
}

/// An item that a thread holds in registers during the sort.
#[derive(Clone, Copy)]
struct RegisterItem<W> {
    ordered: W,
    index: u32,
    /// The item's offset within its bucket, which is assigned in order of arrival.
    slot_in_bucket: u32,
}

/// Stores `count` items in `items`, grouped by bucket or fully sorted, and returns a result that gives the
/// rank of each. `count` must be from 1 to `THREADS × ITEMS`, and both `THREADS` and `ITEMS` must be powers
/// of two.
///
/// `load_index(position)` returns the index of an input item, and `load_ordered(position, index)` returns its
/// ordered key. Both closures may read `items`, because the sort writes to it only after all of their calls.
/// The indices must be distinct and must fit in `index_bits` bits, which is at most 31.
///
/// Afterwards, all threads may read the result. No thread may write to the items or the scratch before the
/// next block barrier.
///
/// # Safety
///
/// * All `THREADS` threads of the block must call this function together, with the same `count`.
/// * Nothing else may use `items` or `scratch` during the sort.
/// * `scratch` must have the number of buckets that [`BucketSortPolicy::buckets`] gives for `count`.
/// * A barrier must have followed the last write to any memory that the closures read.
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
    load_index: impl Fn(u32) -> u32,
    load_ordered: impl Fn(u32, u32) -> W,
    fallback: F,
) -> BucketSortResult<W, I> {
    const { assert!(THREADS.is_power_of_two() && ITEMS.is_power_of_two()) };
    let policy = BucketSortPolicy { threads: THREADS, items_per_thread: ITEMS as u32 };
    let buckets = policy.buckets(count);
    let BucketSortScratch { extremes, scan_scratch, bucket_starts } = scratch;
    // Separate loops keep all loads of indices in flight at the same time, and then all loads of keys.
    let mut thread_items = [RegisterItem { ordered: W::WORST, index: 0, slot_in_bucket: 0 }; ITEMS];
    for (i, item) in thread_items.iter_mut().enumerate() {
        let position = i as u32 * THREADS + thread::index();
        if position < count {
            item.index = load_index(position);
        }
    }
    let (mut min_key, mut max_key) = (W::WORST, W::BEST);
    for (i, item) in thread_items.iter_mut().enumerate() {
        let position = i as u32 * THREADS + thread::index();
        if position < count {
            item.ordered = load_ordered(position, item.index);
            min_key = min_key.min(item.ordered);
            max_key = max_key.max(item.ordered);
        }
    }
    // Until the scan below, `bucket_starts` serves as the histogram.
    for bucket in strided(thread::index(), buckets, THREADS) {
        bucket_starts.store(bucket, 0);
    }
    let (min_key, max_key) = block_extremes::<W, THREADS>(extremes, min_key, max_key);

    let mut bucket_map = UniformBucketMap::new(min_key, max_key, index_bits, buckets);
    let uses_fallback = if F::MAY_SKIP_BUCKETS && fallback.should_skip_buckets(min_key, max_key) {
        for (i, item) in thread_items.iter().enumerate() {
            let position = i as u32 * THREADS + thread::index();
            if position < count {
                items.set(position, item.ordered, item.index);
            }
        }
        block::sync();
        true
    } else {
        // Fit the buckets to the actual range of the indices. That range can be a small part of the segment,
        // for example if ties were selected by index, or if the segment is sorted.
        if bucket_map.uses_indices() && count > MAX_RANKED_BY_COUNTING {
            let (mut min_index, mut max_index) = (u32::MAX, 0);
            for (i, item) in thread_items.iter().enumerate() {
                if i as u32 * THREADS + thread::index() < count {
                    (min_index, max_index) = (min_index.min(item.index), max_index.max(item.index));
                }
            }
            // Other threads may still be reading the extremes of the keys from the scratch.
            // SAFETY: the branch is the same in all threads.
            unsafe { block::sync() };
            // `from_shifted(x, 0)` converts an index to `W`, so that it can use the scratch for keys.
            let (min_index, max_index) = block_extremes::<W, THREADS>(
                extremes,
                W::from_shifted(min_index, 0),
                W::from_shifted(max_index, 0),
            );
            bucket_map = UniformBucketMap::with_index_range(
                min_key,
                max_key,
                (min_index.low_u32(), max_index.low_u32()),
                buckets,
            );
        }
        for (i, item) in thread_items.iter_mut().enumerate() {
            if i as u32 * THREADS + thread::index() < count {
                item.slot_in_bucket = bucket_starts.fetch_add(bucket_map.bucket(item.ordered, item.index), 1);
            }
        }
        // SAFETY: the branches that differ between threads have ended.
        unsafe { block::sync() };
        let (first_bucket, end_bucket) =
            (thread::index() * buckets / THREADS, (thread::index() + 1) * buckets / THREADS);
        // Each thread scans at most `ITEMS` buckets.
        let mut bucket_sizes = [0u32; ITEMS];
        for (i, size) in bucket_sizes.iter_mut().enumerate() {
            let bucket = first_bucket + i as u32;
            if bucket < end_bucket {
                *size = bucket_starts.load(bucket);
            }
        }
        // A bucket with more than `max_bucket_size` items is *overfull*, and triggers the fallback sort. The
        // limit is 256 for 4,096 items, where ranking in buckets of that size takes about as many
        // instructions as the bitonic sort.
        let max_bucket_size = (count / 16).clamp(MAX_RANKED_BY_COUNTING, 2 * MAX_RANKED_BY_COUNTING);
        let (mut thread_sum, mut has_overfull) = (0u32, 0u32);
        for &size in &bucket_sizes {
            thread_sum += size;
            has_overfull |= u32::from(size > max_bucket_size);
        }
        // One scan computes two sums. The low 16 bits count the items, and the high 16 bits count the threads
        // that have an overfull bucket.
        const { assert!(THREADS * ITEMS as u32 <= 0xffff) };
        let (packed_prefix, packed_total) =
            block_exclusive_sum::<THREADS>(scan_scratch, thread_sum + (has_overfull << 16));
        let mut start = packed_prefix & 0xffff;
        for (i, &size) in bucket_sizes.iter().enumerate() {
            let bucket = first_bucket + i as u32;
            if bucket < end_bucket {
                bucket_starts.store(bucket, start);
            }
            start += size;
        }
        if thread::index() == 0 {
            bucket_starts.store(buckets, count);
        }
        block::sync();
        for (i, item) in thread_items.iter().enumerate() {
            if i as u32 * THREADS + thread::index() < count {
                let start = bucket_starts.load(bucket_map.bucket(item.ordered, item.index));
                items.set(start + item.slot_in_bucket, item.ordered, item.index);
            }
        }
        block::sync();
        // The high 16 bits are nonzero if any bucket is overfull.
        packed_total > 0xffff
    };
    if uses_fallback {
        // SAFETY: the branch depends only on block-wide extremes and sums, so it is the same in all threads.
        unsafe { fallback.sort::<THREADS>(items, count) };
    }
    BucketSortResult { items, bucket_starts, bucket_map, is_sorted: uses_fallback }
}
