//! Sorts a block's selected items by index, for rows of any length.
//!
//! ```text
//! count the items in buckets of adjacent indices
//! scan the counts, which gives each bucket its start offset
//! group the items by bucket
//! rank each item within its bucket
//! ```
//!
//! With sparse attention, the selected keys often form long runs of adjacent indices, so a bucket may have an
//! item for each of its indices. A bucket is *dense* if it has at least one item per 32 indices. An item of a
//! dense bucket sets its bit in the bucket's bitmap, and finds its rank by counting the lower bits. The items
//! of any other bucket compare their indices with each other. Either way, an item reads at most one word per
//! 32 indices of its bucket, and all bitmaps together take at most one word per item.

use super::{lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, block, opaque, warp};
use crate::primitives::region::SharedRegion;
use crate::primitives::{strided, warp_exclusive_sum};
use cluster_topk_abi::policy::ServingMemory;

/// A bucket's start offset, dense flag and current length. They are packed into one word, so that the atomic
/// addition that reserves an item's slot in the bucket also returns the other two fields.
///
/// Bits 16 to 31 hold the start offset, bit 15 the flag, and bits 0 to 14 the length.
#[derive(Clone, Copy)]
struct IndexBucket(u32);

impl IndexBucket {
    const DENSE_FLAG: u32 = 1 << 15;

    /// Returns an empty bucket that begins at offset `start`.
    #[inline(always)]
    fn new(start: u32, is_dense: bool) -> Self {
        Self(start << 16 | if is_dense { Self::DENSE_FLAG } else { 0 })
    }

    /// Returns the number of items in all earlier buckets.
    #[inline(always)]
    fn start(self) -> u32 {
        self.0 >> 16
    }

    #[inline(always)]
    fn is_dense(self) -> bool {
        self.0 & Self::DENSE_FLAG != 0
    }

    /// Returns the number of items that have been added to the bucket so far.
    #[inline(always)]
    fn len(self) -> u32 {
        self.0 % Self::DENSE_FLAG
    }
}

/// Sorts distinct indices in shared memory. Call [`clear`](Self::clear), then
/// [`group_by_bucket`](Self::group_by_bucket), and then [`rank`](Self::rank) for each index.
#[derive(Clone, Copy)]
pub(super) struct IndexSorter<const THREADS: u32> {
    /// For each warp, the number of items in the buckets that its threads scan.
    warp_counts: Shared<u32>,
    /// Four buckets per thread. Each word holds a count before the scan, and an [`IndexBucket`] after it.
    buckets: Shared<u32>,
    /// The bitmaps of the dense buckets. Each bitmap begins at word [`IndexBucket::start`]. The bitmaps
    /// cannot overlap, because a dense bucket has at least as many items as its bitmap has words.
    bitmaps: Shared<u32>,
    /// The indices, grouped by bucket but unsorted within each bucket.
    pub(super) grouped_indices: Shared<u32>,
    /// A bucket covers `1 << bucket_shift` indices, which is at least 32.
    bucket_shift: u32,
    /// The number of words in a bucket's bitmap, minus one.
    bitmap_word_mask: u32,
}

impl<const THREADS: u32> IndexSorter<THREADS> {
    const BUCKETS: u32 = ServingMemory::ascending_buckets(THREADS);

    /// Lays out a sorter for `item_count` indices, none of which exceeds `max_index`. `memory` must have at
    /// least [`ascending_bytes`](ServingMemory::ascending_bytes) bytes.
    #[inline(always)]
    pub(super) fn new(memory: &mut SharedRegion<u32>, item_count: u32, max_index: u32) -> Self {
        let words = memory.get_mut();
        let warp_counts = words.slice(0, WARP_SIZE);
        let buckets = words.slice(WARP_SIZE, Self::BUCKETS);
        let bitmaps = words.slice(WARP_SIZE + Self::BUCKETS, item_count.next_multiple_of(4));
        let grouped_indices = words.slice(WARP_SIZE + Self::BUCKETS + bitmaps.len(), item_count);
        // Use the narrowest buckets that cover `max_index`: the shift is the bit length of `max_index` minus
        // the bits of a bucket's number. It is at least 5, so that a bucket's bitmap consists of whole words.
        let bucket_shift = (32 - Self::BUCKETS.ilog2()).saturating_sub(max_index.leading_zeros()).max(5);
        // `opaque` keeps the compiler from recomputing the mask at each use.
        let bitmap_word_mask = opaque(!u32::MAX.wrapping_shl(bucket_shift - 5));
        Self { warp_counts, buckets, bitmaps, grouped_indices, bucket_shift, bitmap_word_mask }
    }

    /// Clears the counts and the bitmaps. All threads of the block call this, and a barrier must follow.
    #[inline(always)]
    pub(super) fn clear(self) {
        let thread = thread_index();
        let zeros = Vec16([0; 4]);
        self.buckets.store16(4 * thread, zeros);
        if thread < WARP_SIZE {
            self.warp_counts.store(thread, 0);
        }
        strided(4 * thread, self.bitmaps.len(), 4 * THREADS)
            .for_each(|offset| self.bitmaps.store16(offset, zeros));
    }

    #[inline(always)]
    fn bucket_of(self, index: u32) -> u32 {
        index.wrapping_shr(self.bucket_shift)
    }

    /// Returns the offset in `bitmaps` of the word that holds the bit for `index`, whose `bucket` must be
    /// dense.
    #[inline(always)]
    fn bitmap_word_of(self, bucket: IndexBucket, index: u32) -> u32 {
        bucket.start() + ((index / 32) & self.bitmap_word_mask)
    }

    /// Fills `grouped_indices` and the bitmaps. `index_of(i)` returns the index of item `i`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after [`clear`](Self::clear) and a barrier. No index
    /// may exceed the `max_index` that was passed to [`new`](Self::new).
    #[inline(always)]
    pub(super) unsafe fn group_by_bucket(self, index_of: impl Fn(u32) -> u32) {
        let thread_items = || strided(thread_index(), self.grouped_indices.len(), THREADS);
        for i in thread_items() {
            let bucket = self.bucket_of(index_of(i));
            self.buckets.add(bucket, 1);
            // Each thread scans four buckets, so each warp scans `4 * WARP_SIZE`.
            self.warp_counts.add(bucket / (4 * WARP_SIZE), 1);
        }
        block::sync();
        self.scan_counts();
        block::sync();
        for i in thread_items() {
            let index = index_of(i);
            let bucket = IndexBucket(self.buckets.fetch_add(self.bucket_of(index), 1));
            self.grouped_indices.store(bucket.start() + bucket.len(), index);
            if bucket.is_dense() {
                // The indices are distinct, so adding a bit sets it.
                self.bitmaps.add(self.bitmap_word_of(bucket, index), 1 << (index % 32));
            }
        }
        block::sync();
    }

    /// Replaces this thread's four counts with empty [`IndexBucket`]s that have the right start offsets.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, between two barriers.
    #[inline(always)]
    unsafe fn scan_counts(self) {
        let thread = thread_index();
        let counts = self.buckets.load16(4 * thread).0;
        // Lane `i` loads the count of warp `i` if that warp precedes this one, and gets 0 otherwise.
        let earlier_warp_count = self.warp_counts.load_if_below(lane(), lane(), thread / WARP_SIZE, 0);
        let mut start =
            warp::reduce_add(warp::FULL_MASK, earlier_warp_count) + warp_exclusive_sum(counts.iter().sum());
        let buckets = counts.map(|count| {
            // A bucket is dense if it has at least as many items as its bitmap has words.
            let bucket = IndexBucket::new(start, count > self.bitmap_word_mask);
            start += count;
            bucket.0
        });
        self.buckets.store16(4 * thread, Vec16(buckets));
    }

    /// Returns how many of the indices that [`group_by_bucket`](Self::group_by_bucket) has stored are smaller
    /// than `index`, which must be one of them.
    ///
    /// The result is less than the number of items, even if an index occurs twice because the keys have
    /// changed while the kernel runs.
    #[inline(always)]
    pub(super) fn rank(self, index: u32) -> u32 {
        let bucket = IndexBucket(self.buckets.load(self.bucket_of(index)));
        let start = bucket.start();
        if bucket.is_dense() {
            let word = self.bitmap_word_of(bucket, index);
            let lower_bits = self.bitmaps.load(word) & !(u32::MAX << (index % 32));
            strided(start, word, 1)
                .fold(start + lower_bits.count_ones(), |rank, i| rank + self.bitmaps.load(i).count_ones())
        } else {
            strided(start, start + bucket.len(), 1)
                .fold(start, |rank, i| rank + u32::from(self.grouped_indices.load(i) < index))
        }
    }
}
