//! Warp-wide searches for the histogram bucket that holds the key of a given rank.

use super::lane;
use crate::arch::compare::push_sign_bit;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{opaque, warp};
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::{HistogramBucket, strided, warp_exclusive_sum, warp_inclusive_sum};

/// Returns the sum of the 32 counts from `32 * lane` on. Such a range of buckets is a *coarse bucket*.
///
/// `loads_in_flight` is the number of vectors that are loaded at a time, and must be a constant: 2, 4 or 8. A
/// larger number is faster, but each vector takes four registers.
#[inline(always)]
pub(super) fn coarse_bucket_count(counts: ReadOnlyShared<u32>, lane: u32, loads_in_flight: u32) -> u32 {
    // The 32 counts are eight vectors of four. Adjacent lanes start at different vectors, to avoid bank
    // conflicts.
    let vector_sum = |i: u32| counts.load16(WARP_SIZE * lane + (lane + i) % 8 * 4).0.iter().sum::<u32>();
    if loads_in_flight == 8 {
        return (0..8).map(vector_sum).sum();
    }
    // `opaque` keeps the compiler from unrolling the loop.
    strided(0, opaque(8), loads_in_flight)
        .map(|first| (0..loads_in_flight).map(|i| vector_sum(first + i)).sum::<u32>())
        .sum()
}

/// Finds the bucket that holds the key of `rank` (counted from 1) in a histogram with one bucket per lane.
/// `count` is the count of this lane's bucket.
///
/// If there are fewer than `rank` keys, the result's `index` is 32, its `count_before` is the number of all
/// keys, and its `count` is meaningless.
///
/// # Safety
///
/// All 32 lanes must call this together.
#[inline(always)]
pub(super) unsafe fn find_lane_of_rank(count: u32, rank: u32) -> HistogramBucket {
    let inclusive_sum = warp_inclusive_sum(count);
    let index = warp::ballot(warp::FULL_MASK, inclusive_sum < rank).count_ones();
    let count_before =
        warp::reduce_max(warp::FULL_MASK, if inclusive_sum < rank { inclusive_sum } else { 0 });
    HistogramBucket { index, count_before, count: warp::shuffle(warp::FULL_MASK, count, index) }
}

/// Finds the bucket that holds the key of `rank` (counted from 1) in a histogram of `32 * N` buckets, where
/// `N` is the number of buckets per lane: 1, 4 or 8.
///
/// If there are fewer than `rank` keys, the result's `index` is `32 * N`, its `count_before` is the number
/// of all keys, and its `count` is meaningless.
///
/// # Safety
///
/// All 32 lanes must call this together.
#[inline(always)]
pub(super) unsafe fn find_bucket_of_rank<const N: u32>(
    counts: ReadOnlyShared<u32>,
    rank: u32,
) -> HistogramBucket {
    if N == 1 {
        return find_lane_of_rank(counts.load(lane()), rank);
    }
    // Each lane takes `N` adjacent buckets. If `N` is 4, the two vectors are the same.
    let vectors = [0, N - 4].map(|offset| counts.load16(N * lane() + offset).0);
    let lane_counts = || (0..N as usize).map(|i| vectors[i / 4][i % 4]);
    // `remaining` is the number of keys between the end of the current bucket and the key of `rank`. It is
    // negative for that key's bucket and all later ones, so counting the sign bits gives the bucket's index.
    let mut remaining = (rank - 1).wrapping_sub(warp_exclusive_sum(lane_counts().sum()));
    let (mut signs, mut min_remaining) = (0, rank - 1);
    for count in lane_counts() {
        remaining = remaining.wrapping_sub(count);
        // Shift the sign bit into `signs`. The `f32` only carries the bits.
        signs = push_sign_bit(signs, f32::from_bits(remaining));
        min_remaining = min_remaining.min(remaining);
    }
    // A negative `remaining` is huge as a `u32`, so the minimum belongs to the bucket before the key's. If
    // the key is in bucket 0, the minimum keeps its initial value.
    let index = N * WARP_SIZE - warp::reduce_add(warp::FULL_MASK, signs.count_ones());
    HistogramBucket {
        index,
        count_before: rank - 1 - warp::reduce_min(warp::FULL_MASK, min_remaining),
        count: counts.load(index % (N * WARP_SIZE)),
    }
}
