//! When work is shared between threads.

use super::parallel;

/// Fewer keys than this are not worth another thread.
pub(crate) const MIN_KEYS_PER_TASK: u64 = 1 << 15;
/// A segment with fewer keys than this is never shared between threads.
const MIN_KEYS_TO_SPLIT_SEGMENT: usize = 1 << 18;

/// Keys that one thread takes at a time.
pub(crate) const KEYS_PER_STRIPE: usize = 1 << 16;

/// Who works on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentWorkers {
    /// The calling thread.
    CallingThread,
    /// The threads of the pool.
    Pool,
}

impl SegmentWorkers {
    /// Several threads share a segment that is long, and more than one thread's part of all keys. Otherwise
    /// there are enough segments for every thread to have its own, which is faster.
    pub(crate) fn for_segment(len: usize, total_keys: u128, threads: usize) -> Self {
        if len >= MIN_KEYS_TO_SPLIT_SEGMENT && len as u128 * threads as u128 > total_keys {
            Self::Pool
        } else {
            Self::CallingThread
        }
    }

    /// Calls `work` with parts of `items`, and the index of the first item of each. A pool shares parts of
    /// `len` items; one thread takes all at once.
    pub(crate) fn for_each_part<T: Send>(
        self,
        items: &mut [T],
        len: usize,
        work: impl Fn(usize, &mut [T]) + Send + Sync,
    ) {
        match self {
            Self::CallingThread => work(0, items),
            Self::Pool => parallel::for_each_chunk(items, len, |number, part| work(number * len, part)),
        }
    }
}
