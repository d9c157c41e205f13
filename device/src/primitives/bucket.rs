//! Finding the bucket of a histogram that holds the k-th item.

use super::scan::{block_scan_scratch_words, sum_of_previous_warps, warp_exclusive_sum};
use crate::arch::shared::Shared;
use crate::arch::{block, thread, warp};

/// A bucket of a histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistogramBucket {
    /// Its index.
    pub index: u32,
    /// The items in the buckets below it.
    pub count_before: u32,
    /// The items in it.
    pub count: u32,
}

/// Where the result lies in the scratch, behind that of the scan.
const RESULT_WORDS: u32 = 3;

/// The words of scratch that [`find_bucket`] needs.
pub const fn find_bucket_scratch_words(threads: u32) -> u32 {
    block_scan_scratch_words(threads) + RESULT_WORDS
}

/// Sets what [`find_bucket`] returns if the histogram holds fewer than `k` items: an empty first bucket.
/// Blocks that work together call it, so that they take the same branches even if keys change while they
/// count them. One thread; a barrier of the block must follow, and one must have followed the last search.
#[inline(always)]
pub fn clear_bucket_result<const THREADS: u32>(scratch: Shared<u32>) {
    let result = scratch.slice(block_scan_scratch_words(THREADS), RESULT_WORDS);
    (0..RESULT_WORDS).for_each(|word| result.store(word, 0));
}

/// The bucket that holds the `k`-th item, counting from 1, of a histogram with `BUCKETS` buckets; in every
/// thread. Two block barriers.
///
/// If the histogram holds fewer than `k` items, the result is what the scratch happened to hold, or what
/// [`clear_bucket_result`] has set.
///
/// # Safety
///
/// All `THREADS` threads of the block call it together with the same `k`; `THREADS` is a multiple of 32, at
/// most 1,024, and `BUCKETS` is a multiple of it or less. `histogram` is complete: a barrier has followed its
/// last addition. `scratch` holds [`find_bucket_scratch_words`] words that nobody else is using.
#[inline(always)]
pub unsafe fn find_bucket<const THREADS: u32, const BUCKETS: u32>(
    histogram: Shared<u32>,
    scratch: Shared<u32>,
    k: u32,
) -> HistogramBucket {
    let per_thread = const { BUCKETS.div_ceil(THREADS) };
    let result = scratch.slice(block_scan_scratch_words(THREADS), RESULT_WORDS);
    let first = thread::index() * per_thread;
    let has_buckets = first < BUCKETS;

    let mut sum = 0u32;
    if has_buckets {
        for i in 0..per_thread {
            sum = sum.wrapping_add(histogram.load(first + i));
        }
    }
    // SAFETY: the whole block is here, so the whole warp is; the branch above has ended.
    let of_warp = unsafe { warp::reduce_add(warp::FULL_MASK, sum) };
    if thread::lane() == 0 {
        scratch.store(thread::warp_index(), of_warp);
    }
    let before_warp = sum_of_previous_warps(THREADS, scratch);

    // The buckets of one warp hold the k-th item. Only this warp looks further, and of its lanes the one
    // whose buckets hold it.
    let holds = |before: u32, count: u32| before < k && k.wrapping_sub(before) <= count;
    if holds(before_warp, of_warp) {
        // SAFETY: the branch is the same in all lanes.
        let mut before = before_warp.wrapping_add(unsafe { warp_exclusive_sum(sum) });
        if holds(before, sum) {
            for i in 0..per_thread {
                let count = histogram.load(first + i);
                if holds(before, count) {
                    result.store(0, first + i);
                    result.store(1, before);
                    result.store(2, count);
                }
                before = before.wrapping_add(count);
            }
        }
    }
    // SAFETY: the caller's promise, and the branch above has ended.
    unsafe { block::sync() };
    HistogramBucket { index: result.load(0), count_before: result.load(1), count: result.load(2) }
}
