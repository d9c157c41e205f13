//! Groups: the thread blocks that select from a segment together, each from its part of the keys. (These are
//! not CUDA's cooperative groups.)
//!
//! Through the trait [`Group`] they add up their histograms and reserve output offsets. The
//! [`stages`](crate::stages) use only this trait, so that the same code runs for one block, for a cluster and
//! for any number of blocks.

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

/// The thread blocks that select from a segment together.
pub trait Group {
    /// This block's rank among the members.
    fn rank(&self) -> u32;

    /// The number of members, at least 1.
    fn size(&self) -> u32;

    /// The number of buckets of a histogram, a power of two.
    fn bucket_count(&self) -> u32;

    /// Counts an item in bucket `bucket` of this block's histogram. Any thread.
    fn count_in_bucket(&self, bucket: u32);

    /// Empties this block's histogram, which all its threads may use afterwards.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    unsafe fn clear_histogram(&self);

    /// Replaces this block's histogram by the sum of all members'.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together; a barrier of the block has followed the last count.
    unsafe fn sum_histograms(&mut self);

    /// Finds the bucket of the `k`-th item, counting from 1, in the sum of all members' histograms. The same
    /// in every thread of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together with the same `k`.
    unsafe fn find_bucket(&mut self, k: u32) -> HistogramBucket;

    /// Whether `test` holds in every thread, if the group can tell that cheaply; otherwise false.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    unsafe fn is_known_true_for_all(&self, _test: impl FnOnce() -> bool) -> bool {
        false
    }

    /// Reserves `count` consecutive numbers for this block and returns the first. The members' numbers follow
    /// one another from 0 on, in any order.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, at most once between two barriers of the group.
    unsafe fn reserve(&mut self, count: u32) -> u32;
}
