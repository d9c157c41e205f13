//! A radix pass of one thread block: a histogram in shared memory, and the search for the bucket that holds
//! the k-th key.

use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{HistogramBucket, clear_shared, find_bucket};
use cluster_topk_abi::policy::BlockMemory;

/// Buckets of the histogram.
pub(super) const BUCKETS: u32 = BlockMemory::BUCKETS;

/// The shared memory of a pass: a histogram, and scratch to find a bucket in it.
pub(super) struct BlockRadixPass<const THREADS: u32> {
    pub(super) histogram: Shared<u32>,
    pub(super) scratch: Shared<u32>,
}

impl<const THREADS: u32> BlockRadixPass<THREADS> {
    /// Clears the histogram. A barrier of the block is to follow, as one has followed its last use.
    #[inline(always)]
    pub(super) fn clear(&self) {
        clear_shared::<THREADS, BUCKETS>(self.histogram);
    }

    /// Counts an ordered key in its bucket, of width `2^shift`, if it is within `interval`. Any thread, after
    /// the barrier that follows [`Self::clear`].
    #[inline(always)]
    pub(super) fn count_key<W: OrderedKey>(&self, ordered: W, interval: KeyInterval<W>, shift: u32) {
        // The distance of a better key wraps around, so one comparison tests both ends.
        let distance = ordered.wrapping_sub(interval.min);
        if distance <= interval.max.wrapping_sub(interval.min) {
            self.histogram.add(distance.shr(shift).low_u32(), 1);
        }
    }

    /// [`count_key`](Self::count_key) without a branch, of an ordered key that is not below `least`. One beyond the
    /// last bucket is counted in a word behind the histogram, which each lane has for itself.
    #[inline(always)]
    pub(super) fn count_key_branchless<W: OrderedKey>(&self, ordered: W, least: W, shift: u32) {
        let beyond = W::from_shifted(BUCKETS + thread::lane(), 0);
        self.histogram.add(ordered.wrapping_sub(least).shr(shift).min(beyond).low_u32(), 1);
    }

    /// The bucket that holds the `k`-th of the ordered keys that the block has counted.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together with the same `k`; at least `k` keys have been counted.
    #[inline(always)]
    pub(super) unsafe fn find_kth_bucket(&self, k: u32) -> HistogramBucket {
        block::sync();
        // SAFETY: the histogram is complete, and the scratch was last used before the barriers.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.histogram, self.scratch, k) }
    }
}
