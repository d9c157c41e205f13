//! The blocks of a thread-block cluster as a [`Group`]: they exchange results through distributed shared
//! memory (sm_90).

use super::{BlockGroup, Group};
use crate::arch::{block, cluster, thread};
use crate::primitives::{HistogramBucket, clear_bucket_result, find_bucket, strided};
use cluster_topk_abi::policy::GridMemory;

/// A cluster of blocks of `THREADS` threads, whose histograms have `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct ClusterGroup<const THREADS: u32, const BUCKETS: u32> {
    /// This block alone.
    pub block: BlockGroup<THREADS, BUCKETS>,
}

impl<const THREADS: u32, const BUCKETS: u32> ClusterGroup<THREADS, BUCKETS> {
    /// This block's cluster.
    ///
    /// # Safety
    ///
    /// The launch provides the memory of [`GridMemory`]. A barrier of the cluster has gone before, so that
    /// all its blocks have started, and no block exits before another such barrier has followed the last
    /// operation of the group.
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
        // A bucket belongs to one thread of the cluster, which alone reads it everywhere, and then writes it
        // everywhere.
        let (rank, size) = (self.rank(), self.size());
        for bucket in strided(rank * THREADS + thread::index(), BUCKETS, size * THREADS) {
            let mut sum = 0u32;
            for member in 0..size {
                // SAFETY: the promise made with the group.
                sum = sum.wrapping_add(unsafe { self.block.histogram.map_to_rank(member) }.load(bucket));
            }
            for member in 0..size {
                self.block.histogram.map_to_rank(member).store(bucket, sum);
            }
        }
        cluster::sync();
    }

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket {
        block::sync();
        if thread::index() == 0 {
            clear_bucket_result::<THREADS>(self.block.scratch);
        }
        self.sum_histograms();
        // SAFETY: the histogram is complete, and nobody uses the scratch.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.block.histogram, self.block.scratch, k) }
    }

    #[inline(always)]
    unsafe fn reserve(&mut self, count: u32) -> u32 {
        if thread::index() == 0 {
            self.block.broadcast_words.store(0, count);
        }
        cluster::sync();
        let mut first = 0u32;
        for member in 0..self.rank() {
            // SAFETY: the promise made with the group.
            first = first.wrapping_add(unsafe { self.block.broadcast_words.map_to_rank(member) }.load(0));
        }
        // Another claim may follow.
        cluster::sync();
        first
    }
}
