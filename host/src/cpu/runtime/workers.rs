//! Decides when work is large enough to be split among threads.

use super::parallel;

/// The minimum number of keys that justifies using another thread.
pub(crate) const MIN_KEYS_PER_TASK: u64 = 1 << 15;
/// A shorter segment is never split among threads.
const MIN_KEYS_TO_SPLIT_SEGMENT: usize = 1 << 18;

/// The number of keys that a thread takes at a time from a segment that is split among threads.
pub(crate) const KEYS_PER_STRIPE: usize = 1 << 16;

/// The threads that work on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentWorkers {
    /// The current thread works on the segment alone.
    CallingThread,
    /// The segment is split among the threads of the pool.
    Pool,
}

impl SegmentWorkers {
    /// Chooses the workers for a segment of `len` keys. The segment is split only if it is long, and also
    /// holds more than `1 / threads` of the call's keys. Otherwise there are enough segments to give each
    /// thread its own, which is faster.
    pub(crate) fn for_segment(len: usize, total_keys: u128, threads: usize) -> Self {
        if len >= MIN_KEYS_TO_SPLIT_SEGMENT && len as u128 * threads as u128 > total_keys {
            Self::Pool
        } else {
            Self::CallingThread
        }
    }

    /// Calls `work(first_index, part)` for parts that together cover `items`. The threads of a pool take
    /// parts of `part_len` elements, whereas a single thread takes the whole slice as one part.
    pub(crate) fn for_each_part<T: Send>(
        self,
        items: &mut [T],
        part_len: usize,
        work: impl Fn(usize, &mut [T]) + Send + Sync,
    ) {
        match self {
            Self::CallingThread => work(0, items),
            Self::Pool => parallel::for_each_chunk(items, part_len, |part_index, part| {
                work(part_index * part_len, part)
            }),
        }
    }
}
