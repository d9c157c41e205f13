//! A [`Group`] that consists of the blocks of a thread-block cluster (sm_90). The blocks exchange results
//! through distributed shared memory.

use super::{BlockGroup, Group};
use crate::arch::{block, cluster, thread};
use crate::primitives::{HistogramBucket, clear_bucket_result, find_bucket, strided};
use cluster_topk_abi::policy::GridMemory;

/// A cluster of blocks of `THREADS` threads, each with a histogram of `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct ClusterGroup<const THREADS: u32, const BUCKETS: u32> {
    /// The calling block as a group of its own, for block-local steps.
    pub block: BlockGroup<THREADS, BUCKETS>,
}

impl<const THREADS: u32, const BUCKETS: u32> ClusterGroup<THREADS, BUCKETS> {
    /// Creates a group that consists of the calling block's cluster.
    ///
    /// # Safety
    ///
    /// * The launch must provide the dynamic shared memory that `memory` describes.
    /// * The cluster must already have passed a cluster barrier, so that all of its blocks have started.
    /// * Another cluster barrier must follow the group's last operation before any block exits.
    #[inline(always)]
    pub unsafe fn new(memory: &GridMemory) -> Self {
        let block = BlockGroup::new(memory);
        Self { block }
    }
}

impl<const THREADS: u32, const BUCKETS: u32> Group for ClusterGroup<THREADS, BUCKETS> {
    #[inline(always)]
    fn rank(&self) -> u32 {
        cluster::rank()
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        cluster::width()
    }

    #[inline(always)]
    fn bucket_count(&self) -> u32 {
        BUCKETS
    }

    #[inline(always)]
    fn count_in_bucket(&self, bucket: u32) {
        self.block.count_in_bucket(bucket);
    }

    #[inline(always)]
    unsafe fn clear_histogram(&self) {
        self.block.clear_histogram();
    }

    #[inline(always)]
    unsafe fn sum_histograms(&mut self) {
        cluster::sync();
        // Each bucket is assigned to one thread of the cluster. That thread reads the bucket in every block
        // and then writes the sum to every block, so no barrier is needed between the reads and the writes.
        let (rank, size) = (self.rank(), self.size());
        for bucket in strided(rank * THREADS + thread::index(), BUCKETS, size * THREADS) {
            let mut sum = 0u32;
            for block_rank in 0..size {
                // SAFETY: the caller of `new` guarantees that every block of the cluster is running.
                sum = sum.wrapping_add(unsafe { self.block.histogram.map_to_rank(block_rank) }.load(bucket));
            }
            for block_rank in 0..size {
                self.block.histogram.map_to_rank(block_rank).store(bucket, sum);
            }
        }
        cluster::sync();
    }

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket {
        block::sync();
        // If the keys have changed while the kernel ran, the histogram may hold fewer than `k` keys. Preset
        // the result, so that all blocks get the same bucket even then.
        if thread::index() == 0 {
            clear_bucket_result::<THREADS>(self.block.scratch);
        }
        self.sum_histograms();
        // SAFETY: after the barriers above, the histogram is complete and no thread is using the scratch
        // memory.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.block.histogram, self.block.scratch, k) }
    }

    #[inline(always)]
    unsafe fn reserve(&mut self, count: u32) -> u32 {
        if thread::index() == 0 {
            self.block.broadcast_words.store(0, count);
        }
        cluster::sync();
        let mut first_slot = 0u32;
        for block_rank in 0..self.rank() {
            // SAFETY: the caller of `new` guarantees that every block of the cluster is running.
            first_slot = first_slot
                .wrapping_add(unsafe { self.block.broadcast_words.map_to_rank(block_rank) }.load(0));
        }
        // All blocks must have read the counts before a later call overwrites them.
        cluster::sync();
        first_slot
    }
}
