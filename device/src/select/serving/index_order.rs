//! Putting the items of a block in the order of their indices, however long the row is.
//!
//! ```text
//! count the items in buckets of adjacent indices
//! sum the counts, which gives each bucket its first place
//! group the items by bucket
//! rank each item within its bucket
//! ```
//!
//! Indexers select long runs of adjacent keys, so a bucket may be full. A bucket is *dense* if it has an item
//! for every 32 of its keys. Its items then set bits in a bitmap, and count the bits below their own. The
//! items of any other bucket compare their indices. Either way an item reads at most a word for every 32 keys
//! of a bucket, and all bitmaps together take at most a word for each item.

use super::{lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, block, opaque, warp};
use crate::primitives::region::SharedRegion;
use crate::primitives::{strided, warp_exclusive_sum};
use cluster_topk_abi::policy::ServingMemory;

/// What is known of a bucket once the counts are summed. It is one word, so that the atomic addition that
/// gives an item its place in the bucket also tells it the rest.
#[derive(Clone, Copy)]
struct IndexBucket(u32);

impl IndexBucket {
    const DENSE_FLAG: u32 = 1 << 15;

    /// A bucket that has got no item yet.
    #[inline(always)]
    fn new(first: u32, is_dense: bool) -> Self {
        Self(first << 16 | if is_dense { Self::DENSE_FLAG } else { 0 })
    }

    /// The number of items in the buckets before it.
    #[inline(always)]
    fn start(self) -> u32 {
        self.0 >> 16
    }

    #[inline(always)]
    fn is_dense(self) -> bool {
        self.0 & Self::DENSE_FLAG != 0
    }

    /// The items that it has got.
    #[inline(always)]
    fn len(self) -> u32 {
        self.0 % Self::DENSE_FLAG
    }
}

/// The memory in which a block puts distinct indices in order.
#[derive(Clone, Copy)]
pub(super) struct IndexSorter<const THREADS: u32> {
    /// For each warp, the items in its threads' buckets.
    warp_counts: Shared<u32>,
    /// Four for each thread: first a count, then a [`IndexBucket`].
    buckets: Shared<u32>,
    /// The bitmap of a dense bucket begins at its first place.
    bitmaps: Shared<u32>,
    /// The indices, bucket by bucket.
    pub(super) grouped_indices: Shared<u32>,
    /// A bucket has two to this power of keys, and at least 32.
    bucket_shift: u32,
    /// The words of its bitmap, less one.
    bitmap_word_mask: u32,
}

impl<const THREADS: u32> IndexSorter<THREADS> {
    const BUCKETS: u32 = ServingMemory::ascending_buckets(THREADS);

    /// Those for `items` indices of at most `last`. The `memory` has
    /// [`ascending_bytes`](ServingMemory::ascending_bytes).
    #[inline(always)]
    pub(super) fn new(memory: &mut SharedRegion<u32>, items: u32, last: u32) -> Self {
        let words = memory.get_mut();
        let warp_counts = words.slice(0, WARP_SIZE);
        let buckets = words.slice(WARP_SIZE, Self::BUCKETS);
        let bitmaps = words.slice(WARP_SIZE + Self::BUCKETS, items.next_multiple_of(4));
        let grouped_indices = words.slice(WARP_SIZE + Self::BUCKETS + bitmaps.len(), items);
        let bucket_shift = (32 - Self::BUCKETS.ilog2()).saturating_sub(last.leading_zeros()).max(5);
        // Opaque, so that it is computed once.
        let bitmap_word_mask = opaque(!u32::MAX.wrapping_shl(bucket_shift - 5));
        Self { warp_counts, buckets, bitmaps, grouped_indices, bucket_shift, bitmap_word_mask }
    }

    /// Clears the counts and the bitmaps. A barrier follows.
    #[inline(always)]
    pub(super) fn clear(self) {
        let index = thread_index();
        let zeros = Vec16([0; 4]);
        self.buckets.store16(4 * index, zeros);
        if index < WARP_SIZE {
            self.warp_counts.store(index, 0);
        }
        strided(4 * index, self.bitmaps.len(), 4 * THREADS).for_each(|at| self.bitmaps.store16(at, zeros));
    }

    #[inline(always)]
    fn bucket_of(self, index: u32) -> u32 {
        index.wrapping_shr(self.bucket_shift)
    }

    /// The word with the bit of `index`, which lies in that dense `bucket`.
    #[inline(always)]
    fn bitmap_word_of(self, bucket: IndexBucket, index: u32) -> u32 {
        bucket.start() + ((index / 32) & self.bitmap_word_mask)
    }

    /// Groups the items, whose indices `index_of` gives.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, behind the barrier that follows [`clear`](Self::clear).
    #[inline(always)]
    pub(super) unsafe fn group_by_bucket(self, index_of: impl Fn(u32) -> u32) {
        let own_items = || strided(thread_index(), self.grouped_indices.len(), THREADS);
        for at in own_items() {
            let bucket = self.bucket_of(index_of(at));
            self.buckets.add(bucket, 1);
            self.warp_counts.add(bucket / (4 * WARP_SIZE), 1);
        }
        block::sync();
        self.scan_counts();
        block::sync();
        for at in own_items() {
            let index = index_of(at);
            let bucket = IndexBucket(self.buckets.fetch_add(self.bucket_of(index), 1));
            self.grouped_indices.store(bucket.start() + bucket.len(), index);
            if bucket.is_dense() {
                // The indices are distinct, so adding a bit sets it.
                self.bitmaps.add(self.bitmap_word_of(bucket, index), 1 << (index % 32));
            }
        }
        block::sync();
    }

    /// Turns this thread's counts into [`IndexBucket`]s.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers.
    #[inline(always)]
    unsafe fn scan_counts(self) {
        let index = thread_index();
        let counts = self.buckets.load16(4 * index).0;
        let of_earlier_warp = self.warp_counts.load_if_below(lane(), lane(), index / WARP_SIZE, 0);
        let mut first =
            warp::reduce_add(warp::FULL_MASK, of_earlier_warp) + warp_exclusive_sum(counts.iter().sum());
        let buckets = counts.map(|count| {
            let bucket = IndexBucket::new(first, count > self.bitmap_word_mask);
            first += count;
            bucket.0
        });
        self.buckets.store16(4 * index, Vec16(buckets));
    }

    /// How many of the grouped indices are less than this one. Even if keys have changed, and some index is
    /// there twice, that is fewer than all.
    #[inline(always)]
    pub(super) fn rank(self, index: u32) -> u32 {
        let bucket = IndexBucket(self.buckets.load(self.bucket_of(index)));
        let first = bucket.start();
        if bucket.is_dense() {
            let word = self.bitmap_word_of(bucket, index);
            let in_word = self.bitmaps.load(word) & !(u32::MAX << (index % 32));
            strided(first, word, 1)
                .fold(first + in_word.count_ones(), |rank, at| rank + self.bitmaps.load(at).count_ones())
        } else {
            strided(first, first + bucket.len(), 1)
                .fold(first, |rank, at| rank + u32::from(self.grouped_indices.load(at) < index))
        }
    }
}
