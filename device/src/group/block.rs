//! One thread block as a [`Group`]. Larger groups are made of such blocks.

use super::Group;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque};
use crate::primitives::extremes::extremes_words;
use crate::primitives::{Bucket, clear, find_bucket, find_bucket_scratch};
use cluster_topk_abi::policy::GridMemory;

/// A block of `THREADS` threads, whose histogram has `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct Block<const THREADS: u32, const BUCKETS: u32> {
    /// Words through which its threads share results.
    pub(crate) words: Shared<u32>,
    /// For scans and reductions, in turn.
    pub(crate) scratch: Shared<u32>,
    pub(crate) histogram: Shared<u32>,
    /// Where the scratch starts, in bytes.
    scratch_start: u32,
}

impl<const THREADS: u32, const BUCKETS: u32> Block<THREADS, BUCKETS> {
    /// This block.
    ///
    /// # Safety
    ///
    /// The launch provides `memory`.
    #[inline(always)]
    pub unsafe fn new(memory: &GridMemory) -> Self {
        Self::at(memory.scratch, memory.histogram)
    }

    /// This block, with its scratch and its histogram from these bytes on.
    ///
    /// # Safety
    ///
    /// The launch provides them.
    #[inline(always)]
    pub unsafe fn at(scratch_start: u32, histogram: u32) -> Self {
        const { assert!(THREADS.is_power_of_two() && BUCKETS.is_power_of_two()) };
        let words = Shared::carve(0, GridMemory::WORDS);
        let scratch = Shared::carve(scratch_start, const { find_bucket_scratch(THREADS) });
        let histogram = Shared::carve(histogram, BUCKETS);
        Self { words, scratch, histogram, scratch_start }
    }

    /// The scratch, for a step that rarely runs: the compiler does not compute its addresses in advance.
    #[inline(always)]
    pub(crate) fn late_scratch(&self) -> Shared<u32> {
        // SAFETY: the promise made with the memory.
        unsafe { Shared::carve(opaque(self.scratch_start), self.scratch.len()) }
    }

    /// The scratch, for [`block_extremes`](crate::primitives::extremes::block_extremes) of the keys that the
    /// memory is for.
    #[inline(always)]
    pub(crate) fn extremes<W: Scalar>(&self) -> Shared<W> {
        // SAFETY: the promise made with the memory.
        unsafe { Shared::carve(self.scratch_start, const { extremes_words(THREADS) }) }
    }
}

impl<const THREADS: u32, const BUCKETS: u32> Group for Block<THREADS, BUCKETS> {
    #[inline(always)]
    fn rank(&self) -> u32 {
        0
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        1
    }

    #[inline(always)]
    fn buckets(&self) -> u32 {
        BUCKETS
    }

    #[inline(always)]
    fn count(&self, bucket: u32) {
        self.histogram.add(bucket, 1);
    }

    #[inline(always)]
    unsafe fn clear(&self) {
        clear::<THREADS, BUCKETS>(self.histogram);
        block::sync();
    }

    #[inline(always)]
    unsafe fn sum(&mut self) {}

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> Bucket {
        block::sync();
        // SAFETY: the histogram is complete, and nobody uses the scratch.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.histogram, self.scratch, k) }
    }

    #[inline(always)]
    unsafe fn knows_all(&self, test: impl FnOnce() -> bool) -> bool {
        block::sync_all(test())
    }

    #[inline(always)]
    unsafe fn claim(&mut self, _: u32) -> u32 {
        0
    }
}
