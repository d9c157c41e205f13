//! One radix pass of a thread block, which builds a histogram in shared memory and finds the bucket that
//! holds the k-th key. All threads call `clear`, wait at a block barrier, count their keys with `count_key`,
//! and then call `find_kth_bucket`.

use crate::arch::shared::Shared;
use crate::arch::{block, thread};
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{HistogramBucket, clear_shared, find_bucket};
use cluster_topk_abi::policy::BlockMemory;

/// The number of buckets in the histogram of a radix pass.
pub(super) const BUCKETS: u32 = BlockMemory::BUCKETS;

/// The shared memory of a radix pass: the histogram, and the scratch memory for finding a bucket in it.
pub(super) struct BlockRadixPass<const THREADS: u32> {
    pub(super) histogram: Shared<u32>,
    pub(super) scratch: Shared<u32>,
}

impl<const THREADS: u32> BlockRadixPass<THREADS> {
    /// Clears the histogram. All threads of the block must call this function. One block barrier must
    /// separate the call from the histogram's previous use, and another must follow it.
    #[inline(always)]
    pub(super) fn clear(&self) {
        clear_shared::<THREADS, BUCKETS>(self.histogram);
    }

    /// Counts `ordered` in the histogram if it is within `interval`. Each bucket is `2^shift` wide. A block
    /// barrier must separate this call from [`Self::clear`].
    #[inline(always)]
    pub(super) fn count_key<W: OrderedKey>(&self, ordered: W, interval: KeyInterval<W>, shift: u32) {
        // For a key below the interval the subtraction wraps around, so one comparison tests both ends.
        let distance = ordered.wrapping_sub(interval.min);
        if distance <= interval.max.wrapping_sub(interval.min) {
            self.histogram.add(distance.shr(shift).low_u32(), 1);
        }
    }

    /// Like [`count_key`](Self::count_key), but without a branch. `ordered` must be at least `min`, the start
    /// of the first bucket. A key past the last bucket is counted in a *discard bucket*, whose count is
    /// ignored. The histogram must be followed by 32 discard buckets. Keys far past the end go to the discard
    /// bucket of the lane, so that the lanes do not contend.
    #[inline(always)]
    pub(super) fn count_key_branchless<W: OrderedKey>(&self, ordered: W, min: W, shift: u32) {
        // With a shift of 0, `from_shifted` only converts the number to the type `W`.
        let discard_bucket = W::from_shifted(BUCKETS + thread::lane(), 0);
        self.histogram.add(ordered.wrapping_sub(min).shr(shift).min(discard_bucket).low_u32(), 1);
    }

    /// Waits for the block to finish counting, and returns the bucket that holds the `k`-th counted key.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, with the same `k`, after they have counted
    /// at least `k` keys.
    #[inline(always)]
    pub(super) unsafe fn find_kth_bucket(&self, k: u32) -> HistogramBucket {
        block::sync();
        // SAFETY: the barrier above completes the histogram, and follows the last use of the scratch memory.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.histogram, self.scratch, k) }
    }
}
