//! A [`Group`] that consists of a single thread block. The groups of several blocks each contain a
//! [`BlockGroup`] too, for the steps that a block takes alone.

use super::Group;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, opaque};
use crate::primitives::extremes::extremes_scratch_len;
use crate::primitives::{HistogramBucket, clear_shared, find_bucket, find_bucket_scratch_words};
use cluster_topk_abi::policy::GridMemory;

/// A group of one block of `THREADS` threads, with a histogram of `BUCKETS` buckets in shared memory.
#[derive(Clone, Copy, Debug)]
pub struct BlockGroup<const THREADS: u32, const BUCKETS: u32> {
    /// Shared memory through which one thread passes a result to the block's other threads, or to the other
    /// blocks of a cluster.
    pub(crate) broadcast_words: Shared<u32>,
    /// Scratch memory that scans and reductions use, one at a time.
    pub(crate) scratch: Shared<u32>,
    pub(crate) histogram: Shared<u32>,
    /// Byte offset of `scratch` in shared memory.
    scratch_start: u32,
}

impl<const THREADS: u32, const BUCKETS: u32> BlockGroup<THREADS, BUCKETS> {
    /// Creates a group that consists of the calling block.
    ///
    /// # Safety
    ///
    /// The launch must provide the dynamic shared memory that `memory` describes.
    #[inline(always)]
    pub unsafe fn new(memory: &GridMemory) -> Self {
        Self::from_offsets(memory.scratch, memory.histogram)
    }

    /// Creates a group that consists of the calling block, given the byte offsets of its scratch memory and
    /// of its histogram in shared memory.
    ///
    /// # Safety
    ///
    /// The launch's dynamic shared memory must start with [`GridMemory::BROADCAST_WORDS`] words for this
    /// group, and must have regions at both offsets that are as large as those of a [`GridMemory`].
    #[inline(always)]
    pub unsafe fn from_offsets(scratch_start: u32, histogram_start: u32) -> Self {
        const { assert!(THREADS.is_power_of_two() && BUCKETS.is_power_of_two()) };
        let broadcast_words = Shared::carve(0, GridMemory::BROADCAST_WORDS);
        let scratch = Shared::carve(scratch_start, const { find_bucket_scratch_words(THREADS) });
        let histogram = Shared::carve(histogram_start, BUCKETS);
        Self { broadcast_words, scratch, histogram, scratch_start }
    }

    /// Returns [`scratch`](Self::scratch) with its address computed anew, for use in a step that rarely runs.
    /// `opaque` hides the offset from the compiler, which would otherwise compute the step's addresses in
    /// advance and keep them in registers.
    #[inline(always)]
    pub(crate) fn rematerialized_scratch(&self) -> Shared<u32> {
        // SAFETY: the caller of the constructor guarantees that the launch provides the scratch memory.
        unsafe { Shared::carve(opaque(self.scratch_start), self.scratch.len()) }
    }

    /// Returns the scratch memory as an array of `W`, for
    /// [`block_extremes`](crate::primitives::extremes::block_extremes). `W` must not be wider than the
    /// ordered keys for which the shared memory was laid out.
    #[inline(always)]
    pub(crate) fn extremes_scratch<W: Scalar>(&self) -> Shared<W> {
        // SAFETY: the caller of the constructor guarantees that the launch provides the scratch memory.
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
        // SAFETY: after the barrier, the histogram is complete and no thread is using the scratch memory.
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
