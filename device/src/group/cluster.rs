//! The blocks of a thread-block cluster as a [`Group`]: they exchange results through distributed shared
//! memory (sm_90).

use super::{Block, Group};
use crate::arch::{block, cluster, thread};
use crate::primitives::{Bucket, clear_result, find_bucket, strided};
use cluster_topk_abi::policy::GridMemory;

/// A cluster of blocks of `THREADS` threads, whose histograms have `BUCKETS` buckets.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<const THREADS: u32, const BUCKETS: u32> {
    /// This block alone.
    pub block: Block<THREADS, BUCKETS>,
}

impl<const THREADS: u32, const BUCKETS: u32> Cluster<THREADS, BUCKETS> {
    /// This block's cluster.
    ///
    /// # Safety
    ///
    /// The launch provides the memory of [`GridMemory`]. A barrier of the cluster has gone before, so that
    /// all its blocks have started, and no block exits before another such barrier has followed the last
    /// operation of the group.
    #[inline(always)]
    pub unsafe fn new(memory: &GridMemory) -> Self {
        let block = Block::new(memory);
        Self { block }
    }
}

impl<const THREADS: u32, const BUCKETS: u32> Group for Cluster<THREADS, BUCKETS> {
    #[inline(always)]
    fn rank(&self) -> u32 {
        cluster::rank()
    }

    #[inline(always)]
    fn size(&self) -> u32 {
        cluster::width()
    }

    #[inline(always)]
    fn buckets(&self) -> u32 {
        BUCKETS
    }

    #[inline(always)]
    fn count(&self, bucket: u32) {
        self.block.count(bucket);
    }

    #[inline(always)]
    unsafe fn clear(&self) {
        self.block.clear();
    }

    #[inline(always)]
    unsafe fn sum(&mut self) {
        cluster::sync();
        // A bucket belongs to one thread of the cluster, which alone reads it everywhere, and then writes it
        // everywhere.
        let (rank, size) = (self.rank(), self.size());
        for bucket in strided(rank * THREADS + thread::index(), BUCKETS, size * THREADS) {
            let mut sum = 0u32;
            for member in 0..size {
                // SAFETY: the promise made with the group.
                sum = sum.wrapping_add(unsafe { self.block.histogram.at(member) }.load(bucket));
            }
            for member in 0..size {
                self.block.histogram.at(member).store(bucket, sum);
            }
        }
        cluster::sync();
    }

    #[inline(always)]
    unsafe fn find_bucket(&mut self, k: u32) -> Bucket {
        block::sync();
        if thread::index() == 0 {
            clear_result::<THREADS>(self.block.scratch);
        }
        self.sum();
        // SAFETY: the histogram is complete, and nobody uses the scratch.
        unsafe { find_bucket::<THREADS, BUCKETS>(self.block.histogram, self.block.scratch, k) }
    }

    #[inline(always)]
    unsafe fn claim(&mut self, count: u32) -> u32 {
        if thread::index() == 0 {
            self.block.words.store(0, count);
        }
        cluster::sync();
        let mut first = 0u32;
        for member in 0..self.rank() {
            // SAFETY: the promise made with the group.
            first = first.wrapping_add(unsafe { self.block.words.at(member) }.load(0));
        }
        // Another claim may follow.
        cluster::sync();
        first
    }
}
