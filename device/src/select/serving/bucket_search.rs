//! The search of one warp for a rank among the counts of a histogram.

use super::lane;
use crate::arch::compare::push_sign_bit;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{opaque, warp};
use crate::primitives::region::ReadOnlyShared;
use crate::primitives::{HistogramBucket, strided, warp_exclusive_sum, warp_inclusive_sum};

/// The sum of the 32 counts of part `lane`, among 32 such parts. It loads so many vectors `at_once`, a
/// constant: 2, 4 or all 8. More are quicker, and take four registers each.
#[inline(always)]
pub(super) fn coarse_bucket_count(counts: ReadOnlyShared<u32>, lane: u32, at_once: u32) -> u32 {
    // Each lane begins with other banks.
    let four = |nth: u32| counts.load16(WARP_SIZE * lane + (lane + nth) % 8 * 4).0.iter().sum::<u32>();
    if at_once == 8 {
        return (0..8).map(four).sum();
    }
    // Opaque, so that the loop is not unrolled.
    strided(0, opaque(8), at_once).map(|first| (0..at_once).map(|nth| four(first + nth)).sum::<u32>()).sum()
}

/// The lane of the item of `rank`, from 1 on, if each has `count` items. It is 32 if they have too few.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn find_lane_of_rank(count: u32, rank: u32) -> HistogramBucket {
    let through = warp_inclusive_sum(count);
    let index = warp::ballot(warp::FULL_MASK, through < rank).count_ones();
    let count_before = warp::reduce_max(warp::FULL_MASK, if through < rank { through } else { 0 });
    HistogramBucket { index, count_before, count: warp::shuffle(warp::FULL_MASK, count, index) }
}

/// The bucket of the item of `rank`, from 1 on, among `N` counts for each lane: 1, 4 or 8. It lies behind all
/// if these have too few items.
///
/// # Safety
///
/// All 32 lanes call it together.
#[inline(always)]
pub(super) unsafe fn find_bucket_of_rank<const N: u32>(
    counts: ReadOnlyShared<u32>,
    rank: u32,
) -> HistogramBucket {
    if N == 1 {
        return find_lane_of_rank(counts.load(lane()), rank);
    }
    let fours = [0, N - 4].map(|at| counts.load16(N * lane() + at).0);
    let own = || (0..N as usize).map(|nth| fours[nth / 4][nth % 4]);
    // How many items lie between the end of a bucket and that of `rank`. It is negative from its bucket on.
    let mut between = (rank - 1).wrapping_sub(warp_exclusive_sum(own().sum()));
    let (mut signs, mut fewest) = (0, rank - 1);
    for count in own() {
        between = between.wrapping_sub(count);
        signs = push_sign_bit(signs, f32::from_bits(between));
        fewest = fewest.min(between);
    }
    let index = N * WARP_SIZE - warp::reduce_add(warp::FULL_MASK, signs.count_ones());
    HistogramBucket {
        index,
        count_before: rank - 1 - warp::reduce_min(warp::FULL_MASK, fewest),
        count: counts.load(index % (N * WARP_SIZE)),
    }
}
