//! One thread block as a [`Group`]. Larger groups are made of such blocks.

use super::Group;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque};
use crate::primitives::extremes::extremes_scratch_len;
use crate::primitives::{HistogramBucket, clear_shared, find_bucket, find_bucket_scratch_words};
use cluster_topk_abi::policy::GridMemory;

/// A block of `THREADS` threads, whose histogram has `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct BlockGroup<const THREADS: u32, const BUCKETS: u32> {
    /// Words through which its threads share results.
    pub(crate) broadcast_words: Shared<u32>,
    /// For scans and reductions, in turn.
    pub(crate) scratch: Shared<u32>,
    pub(crate) histogram: Shared<u32>,
    /// Where the scratch starts, in bytes.
    scratch_start: u32,
}

impl<const THREADS: u32, const BUCKETS: u32> BlockGroup<THREADS, BUCKETS> {
    /// This block.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`.
    #[inline(always)]
    pub unsafe fn new(memory: &GridMemory) -> Self {
        Self::from_offsets(memory.scratch, memory.histogram)
    }

    /// This block, with its scratch and its histogram from these bytes on.
    ///
    /// # Safety
    ///
    /// The launch provides them.
    #[inline(always)]
    pub unsafe fn from_offsets(scratch_start: u32, histogram: u32) -> Self {
        const { assert!(THREADS.is_power_of_two() && BUCKETS.is_power_of_two()) };
        let broadcast_words = Shared::carve(0, GridMemory::BROADCAST_WORDS);
        let scratch = Shared::carve(scratch_start, const { find_bucket_scratch_words(THREADS) });
        let histogram = Shared::carve(histogram, BUCKETS);
        Self { broadcast_words, scratch, histogram, scratch_start }
    }

    /// The scratch, for a step that rarely runs: the compiler does not compute its addresses in advance.
    #[inline(always)]
    pub(crate) fn rematerialized_scratch(&self) -> Shared<u32> {
        // SAFETY: the promise made with the memory.
        unsafe { Shared::carve(opaque(self.scratch_start), self.scratch.len()) }
    }

    /// The scratch, for [`block_extremes`](crate::primitives::extremes::block_extremes) of the keys that the
    /// memory is for.
    #[inline(always)]
    pub(crate) fn extremes_scratch<W: Scalar>(&self) -> Shared<W> {
        // SAFETY: the promise made with the memory.
        unsafe { Shared::carve(self.scratch_start, const { extremes_scratch_len(THREADS) }) }
    }
}

impl<const THREADS: u32, const BUCKETS: u32> Group for BlockGroup<THREADS, BUCKETS> {
    #[inline(always)]
    fn rank(&self) -> u32 {
        0
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        1
    }

    #[inline(always)]
    fn bucket_count(&self) -> u32 {
        BUCKETS
    }

    #[inline(always)]
    fn count_in_bucket(&self, bucket: u32) {
        self.histogram.add(bucket, 1);
    }

    #[inline(always)]
    unsafe fn clear_histogram(&self) {
        clear_shared::<THREADS, BUCKETS>(self.histogram);
        block::sync();
    }

    #[inline(always)]
    unsafe fn sum_histograms(&mut self) {}

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket {
        block::sync();
        // SAFETY: the histogram is complete, and nobody uses the scratch.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.histogram, self.scratch, k) }
    }

    #[inline(always)]
    unsafe fn is_known_true_for_all(&self, test: impl FnOnce() -> bool) -> bool {
        block::sync_all(test())
    }

    #[inline(always)]
    unsafe fn reserve(&mut self, _: u32) -> u32 {
        0
    }
}
