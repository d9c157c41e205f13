//! Finds the bucket of a histogram that holds the k-th key.

use super::scan::{block_scan_scratch_words, sum_of_previous_warps, warp_exclusive_sum};
use crate::arch::shared::Shared;
use crate::arch::{block, thread, warp};

/// A bucket of a histogram, as found by [`find_bucket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistogramBucket {
    /// The bucket's index in the histogram.
    pub index: u32,
    /// The number of keys in all earlier buckets.
    pub count_before: u32,
    /// The number of keys in this bucket.
    pub count: u32,
}

/// The number of scratch words that hold the resulting [`HistogramBucket`]. They follow the scan's words.
const RESULT_WORDS: u32 = 3;

/// Returns the number of scratch words that [`find_bucket`] needs.
pub const fn find_bucket_scratch_words(threads: u32) -> u32 {
    block_scan_scratch_words(threads) + RESULT_WORDS
}

/// Presets the result in `scratch`, so that [`find_bucket`] returns an empty bucket with index 0 if the
/// histogram holds fewer than `k` keys.
///
/// A histogram can hold too few keys if the input changes while it is counted. Blocks that work together call
/// this function so that they all take the same branches even in that case.
///
/// Only one thread may call this function. Block barriers must separate the call from both the previous and
/// the next call to [`find_bucket`].
#[inline(always)]
pub fn clear_bucket_result<const THREADS: u32>(scratch: Shared<u32>) {
    let result = scratch.slice(block_scan_scratch_words(THREADS), RESULT_WORDS);
    (0..RESULT_WORDS).for_each(|word| result.store(word, 0));
}

/// Finds the bucket of `histogram` that holds the `k`-th key, counting from 1, and returns it in every
/// thread. Takes two block barriers.
///
/// If the histogram holds fewer than `k` keys, the result is arbitrary, unless [`clear_bucket_result`] has
/// preset it.
///
/// # Safety
///
/// * All `THREADS` threads of the block must call this function together, with the same `k`.
/// * `THREADS` must be a multiple of 32, and at most 1,024.
/// * `BUCKETS`, the length of the histogram, must be a multiple of `THREADS` or less than `THREADS`.
/// * A block barrier must separate the last addition to `histogram` from this call.
/// * `scratch` must have [`find_bucket_scratch_words`] words that are not otherwise in use.
#[inline(always)]
pub unsafe fn find_bucket<const THREADS: u32, const BUCKETS: u32>(
    histogram: Shared<u32>,
    scratch: Shared<u32>,
    k: u32,
) -> HistogramBucket {
    let buckets_per_thread = const { BUCKETS.div_ceil(THREADS) };
    let result = scratch.slice(block_scan_scratch_words(THREADS), RESULT_WORDS);
    let first_bucket = thread::index() * buckets_per_thread;
    let has_buckets = first_bucket < BUCKETS;

    let mut thread_sum = 0u32;
    if has_buckets {
        for i in 0..buckets_per_thread {
            thread_sum = thread_sum.wrapping_add(histogram.load(first_bucket + i));
        }
    }
    // SAFETY: the branch above has ended, so the whole block is here, and therefore the whole warp.
    let warp_sum = unsafe { warp::reduce_add(warp::FULL_MASK, thread_sum) };
    if thread::lane() == 0 {
        scratch.store(thread::warp_index(), warp_sum);
    }
    // This call includes the first block barrier.
    let count_before_warp = sum_of_previous_warps(THREADS, scratch);

    // Only the warp whose buckets contain the k-th key continues the search, and within that warp only the
    // lane whose buckets contain it.
    let contains_kth =
        |count_before: u32, count: u32| count_before < k && k.wrapping_sub(count_before) <= count;
    if contains_kth(count_before_warp, warp_sum) {
        // SAFETY: the branch depends only on sums over whole warps, so it is the same in all lanes.
        let mut count_before = count_before_warp.wrapping_add(unsafe { warp_exclusive_sum(thread_sum) });
        if contains_kth(count_before, thread_sum) {
            for i in 0..buckets_per_thread {
                let count = histogram.load(first_bucket + i);
                if contains_kth(count_before, count) {
                    result.store(0, first_bucket + i);
                    result.store(1, count_before);
                    result.store(2, count);
                }
                count_before = count_before.wrapping_add(count);
            }
        }
    }
    // SAFETY: the caller guarantees that the whole block is here, and the branch above has ended.
    unsafe { block::sync() };
    HistogramBucket { index: result.load(0), count_before: result.load(1), count: result.load(2) }
}
