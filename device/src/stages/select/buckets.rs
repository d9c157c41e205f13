//! The buckets of a [`BucketSelect`]: the prefix sum over its histogram, and where buckets and keys lie in
//! its list.

use super::{BucketSelect, MAX_RANKED_BY_COUNTING};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, Vec16, block, thread};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{block_exclusive_sum_no_total, block_scan_scratch_words, strided};

/// The bucket that holds the k-th item, and the part of the list that it takes.
#[derive(Clone, Copy)]
pub(super) struct KthBucketRange {
    pub(super) bucket: u32,
    pub(super) start: u32,
    pub(super) end: u32,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// Replaces the count of each bucket by its start, and finds the boundary. `None` if a bucket has too
    /// many candidates to rank them.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, after they have counted at least `k` candidates.
    #[inline(always)]
    pub(super) unsafe fn scan(&self, k: u32, is_sorted: bool) -> Option<KthBucketRange> {
        // Four buckets in one access, which avoids bank conflicts.
        let per_thread = const { if BUCKETS / THREADS > 4 { BUCKETS / THREADS } else { 4 } };
        let first = thread::index() * per_thread;
        let own = || strided(first, if first < BUCKETS { first + per_thread } else { first }, 4);
        let sums = const { block_scan_scratch_words(THREADS) };
        // SAFETY: the promise made with the memory.
        let scratch = unsafe { Shared::<u32>::carve(self.scratch_start, sums + 3) };
        block::sync();
        let sum = own().map(|at| self.histogram.load16(at).0.iter().sum::<u32>()).sum();
        let mut start = block_exclusive_sum_no_total(THREADS, scratch, sum);
        let mut are_small = true;
        for at in own() {
            // Later buckets are not used.
            if start < k {
                let Vec16([a, b, c, d]) = self.histogram.load16(at);
                let mut boundary = KthBucketRange { bucket: at, start, end: start + a };
                self.histogram.store16(at, Vec16([start, start + a, start + a + b, start + a + b + c]));
                start += a + b + c + d;
                if start < k {
                    are_small &= !is_sorted || a.max(b).max(c.max(d)) <= MAX_RANKED_BY_COUNTING;
                    continue;
                }
                // The boundary is the first of these buckets that reaches the k-th item.
                let mut most = a;
                let mut advance = |count: u32| {
                    if boundary.end < k {
                        boundary = KthBucketRange {
                            bucket: boundary.bucket + 1,
                            start: boundary.end,
                            end: boundary.end + count,
                        };
                        most = if is_sorted { most.max(count) } else { count };
                    }
                };
                advance(b);
                advance(c);
                advance(d);
                are_small &= most <= MAX_RANKED_BY_COUNTING;
                scratch.store(sums, boundary.bucket);
                scratch.store(sums + 1, boundary.start);
                scratch.store(sums + 2, boundary.end);
            }
        }
        block::sync_all(are_small).then_some(KthBucketRange {
            bucket: scratch.load(sums),
            start: scratch.load(sums + 1),
            end: scratch.load(sums + 2),
        })
    }

    /// Where a bucket up to the boundary ends in the list, once the candidates have moved.
    #[inline(always)]
    pub(super) fn bucket_end(&self, bucket: u32) -> u32 {
        self.histogram.load(bucket)
    }

    /// Where such a bucket starts.
    #[inline(always)]
    pub(super) fn bucket_start(&self, bucket: u32) -> u32 {
        if bucket > 0 { self.bucket_end(bucket - 1) } else { 0 }
    }

    /// Where the listed candidates with one key start and end in sorted order. The key has the buckets from
    /// `first` to `last`.
    #[inline(always)]
    pub(super) fn equal_range(
        &self,
        ordered: W,
        (first, last): (u32, u32),
        boundary: KthBucketRange,
    ) -> (u32, u32) {
        let (mut start, mut end) = (self.bucket_start(first), self.bucket_end(last.min(boundary.bucket)));
        // Only a key with a single bucket can share it with other keys.
        if first == last {
            for at in strided(start, end, 1) {
                start += u32::from(self.list.ordered(at) < ordered);
                end -= u32::from(self.list.ordered(at) > ordered);
            }
        }
        (start, end)
    }
}
