//! The prefix sum over the histogram of a [`BucketSelect`], and the positions of buckets and of equal keys in
//! the resulting list.

use super::{BucketSelect, MAX_RANKED_BY_COUNTING};
use crate::arch::shared::Shared;
use crate::arch::{Scalar, Vec16, block, thread};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::{block_exclusive_sum_no_total, block_scan_scratch_words, strided};

/// The *boundary bucket*, which holds the k-th item, and the slots `start..end` that it occupies in the list.
#[derive(Clone, Copy)]
pub(super) struct KthBucketRange {
    pub(super) bucket: u32,
    pub(super) start: u32,
    pub(super) end: u32,
}

impl<W: OrderedKey, const THREADS: u32, const BUCKETS: u32, I: Scalar> BucketSelect<W, THREADS, BUCKETS, I> {
    /// Replaces each count in the histogram by the bucket's start in the list, up to the bucket that holds
    /// the k-th item, and returns that boundary bucket.
    ///
    /// Returns `None` if a bucket whose candidates must be compared with each other has more than
    /// [`MAX_RANKED_BY_COUNTING`] of them. For unsorted output, this applies only to the boundary bucket. For
    /// sorted output, it also applies to all earlier buckets.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, after they have added at least `k`
    /// candidates to the histogram.
    #[inline(always)]
    pub(super) unsafe fn scan(&self, k: u32, is_sorted: bool) -> Option<KthBucketRange> {
        // A thread accesses four buckets at a time, as one vector, which avoids bank conflicts.
        let buckets_per_thread = const { if BUCKETS / THREADS > 4 { BUCKETS / THREADS } else { 4 } };
        let first_bucket = thread::index() * buckets_per_thread;
        // The first bucket of each of this thread's vectors. If there are more threads than vectors, the last
        // threads get none.
        let vector_starts = || {
            strided(
                first_bucket,
                if first_bucket < BUCKETS { first_bucket + buckets_per_thread } else { first_bucket },
                4,
            )
        };
        // The three fields of the result follow the scratch words of the prefix sum.
        let result_offset = const { block_scan_scratch_words(THREADS) };
        // SAFETY: the caller of `carve` guarantees that the launch provides the scratch memory.
        let scratch = unsafe { Shared::<u32>::carve(self.scratch_start, result_offset + 3) };
        block::sync();
        let thread_sum =
            vector_starts().map(|bucket| self.histogram.load16(bucket).0.iter().sum::<u32>()).sum();
        let mut start = block_exclusive_sum_no_total(THREADS, scratch, thread_sum);
        let mut can_rank = true;
        for bucket in vector_starts() {
            // The buckets after the boundary bucket are never used.
            if start < k {
                let Vec16([a, b, c, d]) = self.histogram.load16(bucket);
                let mut boundary = KthBucketRange { bucket, start, end: start + a };
                self.histogram.store16(bucket, Vec16([start, start + a, start + a + b, start + a + b + c]));
                start += a + b + c + d;
                if start < k {
                    can_rank &= !is_sorted || a.max(b).max(c.max(d)) <= MAX_RANKED_BY_COUNTING;
                    continue;
                }
                // The boundary bucket is the first of these four buckets that ends at or after the k-th item.
                // `max_ranked_count` is the size of the largest of the four buckets whose candidates must be
                // ranked.
                let mut max_ranked_count = a;
                let mut advance_boundary = |count: u32| {
                    if boundary.end < k {
                        boundary = KthBucketRange {
                            bucket: boundary.bucket + 1,
                            start: boundary.end,
                            end: boundary.end + count,
                        };
                        max_ranked_count = if is_sorted { max_ranked_count.max(count) } else { count };
                    }
                };
                advance_boundary(b);
                advance_boundary(c);
                advance_boundary(d);
                can_rank &= max_ranked_count <= MAX_RANKED_BY_COUNTING;
                scratch.store(result_offset, boundary.bucket);
                scratch.store(result_offset + 1, boundary.start);
                scratch.store(result_offset + 2, boundary.end);
            }
        }
        block::sync_all(can_rank).then_some(KthBucketRange {
            bucket: scratch.load(result_offset),
            start: scratch.load(result_offset + 1),
            end: scratch.load(result_offset + 2),
        })
    }

    /// Returns the end of `bucket` in the list. The candidates must already have been moved to the list, and
    /// `bucket` must not come after the bucket of the k-th item.
    #[inline(always)]
    pub(super) fn bucket_end(&self, bucket: u32) -> u32 {
        // Moving the candidates has advanced the bucket's word from its start to its end.
        self.histogram.load(bucket)
    }

    /// Returns the start of `bucket` in the list. The candidates must already have been moved to the list,
    /// and `bucket` must not come after the bucket of the k-th item.
    #[inline(always)]
    pub(super) fn bucket_start(&self, bucket: u32) -> u32 {
        if bucket > 0 { self.bucket_end(bucket - 1) } else { 0 }
    }

    /// Returns the ranks `start..end` that the candidates with the key `ordered` would have if the list were
    /// sorted. Items with this key fall into the buckets `first_bucket..=last_bucket`. Those in buckets after
    /// `boundary` are not in the list, and are not counted.
    #[inline(always)]
    pub(super) fn equal_range(
        &self,
        ordered: W,
        (first_bucket, last_bucket): (u32, u32),
        boundary: KthBucketRange,
    ) -> (u32, u32) {
        let (mut start, mut end) =
            (self.bucket_start(first_bucket), self.bucket_end(last_bucket.min(boundary.bucket)));
        // If the key is spread over several buckets, they hold no other key. A single bucket may also hold
        // other keys, which must be excluded.
        if first_bucket == last_bucket {
            for slot in strided(start, end, 1) {
                start += u32::from(self.list.ordered(slot) < ordered);
                end -= u32::from(self.list.ordered(slot) > ordered);
            }
        }
        (start, end)
    }
}
