//! A *group* is the set of thread blocks that work on a segment together, and each block is a *member* of the
//! group. These groups are unrelated to CUDA's cooperative groups.
//!
//! The members use the trait [`Group`] to add up their histograms and to reserve output slots. The
//! [`stages`](crate::stages) depend only on this trait, so the same code runs on one block, on a cluster, or
//! on any number of blocks.

mod block;
#[cfg(feature = "cluster")]
mod cluster;
mod grid;
mod roll_call;

pub use block::BlockGroup;
#[cfg(feature = "cluster")]
pub use cluster::ClusterGroup;
pub use grid::{GridCounter, GridGroup};
pub use roll_call::RollCall;

use crate::primitives::HistogramBucket;

/// The thread blocks that work on a segment together, each on its own portion of the keys.
pub trait Group {
    /// Returns this block's rank in the group, which is less than [`size`](Self::size).
    fn rank(&self) -> u32;

    /// Returns the number of blocks in the group, which is at least 1.
    fn size(&self) -> u32;

    /// Returns the number of buckets in the histogram, which is a power of two.
    fn bucket_count(&self) -> u32;

    /// Atomically adds 1 to bucket `bucket` of this block's histogram.
    fn count_in_bucket(&self, bucket: u32);

    /// Clears this block's histogram. It ends with a block barrier, so counting can start right afterwards.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, and no thread may still be using the
    /// histogram.
    unsafe fn clear_histogram(&self);

    /// Replaces this block's histogram by the sum of the histograms of all blocks in the group.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together. A block barrier must separate it from the
    /// last call to [`count_in_bucket`](Self::count_in_bucket).
    unsafe fn sum_histograms(&mut self);

    /// Sums the histograms of all blocks, and returns the bucket that holds the `k`-th counted key, counting
    /// from 1. Every thread of the group gets the same result.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together, with the same `k`.
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket;

    /// Returns whether `test` is true in every thread of the group. Only a [`BlockGroup`] can determine this
    /// cheaply. The other groups always return `false`, without calling `test`.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together.
    #[inline(always)]
    unsafe fn is_known_true_for_all(&self, _test: impl FnOnce() -> bool) -> bool {
        false
    }

    /// Reserves `count` consecutive slots of an output that the group shares, and returns the first of them.
    /// The blocks' ranges start at slot 0 and leave no gaps, but their order is unspecified.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this function together, and at most once between two barriers of
    /// the group, such as those in [`find_bucket`](Self::find_bucket). The threads of one block must pass the
    /// same `count`.
    unsafe fn reserve(&mut self, count: u32) -> u32;
}
