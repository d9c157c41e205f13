//! Finds a lower bound on the k-th largest of many ranks, by bisection on the rank's value. Each step counts
//! the ranks that reach a trial bound, which vectorises well.

use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::key::RankBits;

/// Returns `(bound, has_many_ties)`, where `bound` is at most the k-th largest of `ranks`. Requires
/// 1 ≤ `k` ≤ `ranks.len()`.
///
/// Either between `k` and `k + k / 8` ranks reach the bound, or the bound is exactly the k-th rank.
/// `has_many_ties` is true only in the second case, and only if more than `k` ranks equal the bound. If it is
/// false, at most `k + k / 8` ranks equal the bound.
pub(super) fn kth_lower_bound<R: RankBits>(ranks: &[R], k: usize) -> (R, bool) {
    dispatch(BisectionOp { ranks, k })
}

/// The loop of [`kth_lower_bound`]. Each step halves the interval that contains the k-th rank.
struct BisectionOp<'r, R> {
    ranks: &'r [R],
    k: usize,
}

impl<R: RankBits> SimdOp for BisectionOp<'_, R> {
    type Output = (R, bool);

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> (R, bool) {
        let Self { ranks, k } = self;
        let (mut min, mut max) = min_max_within(ranks, R::ZERO, R::ONES);
        let mut previous_count = None;
        while min < max {
            // Rounding up ensures that `min = middle` makes progress.
            let middle = max - (max - min) / 2;
            let bound = R::from_u64(middle);
            let count = count_where(ranks, |rank| rank >= bound);
            if count < k {
                max = middle - 1;
            } else if count <= k + k / 8 {
                return (bound, false);
            } else {
                min = middle;
            }
            // An unchanged count means that this step excluded no rank, so shrink the interval to the ranks
            // that it actually contains. Otherwise tied ranks would take one step for each bit.
            if previous_count.replace(count) == Some(count) {
                (min, max) = min_max_within(ranks, R::from_u64(min), R::from_u64(max));
            }
        }
        let bound = R::from_u64(min);
        (bound, count_where(ranks, |rank| rank == bound) > k)
    }
}

/// Returns the smallest and the largest of the ranks in `from..=to`. At least one rank must be in that range.
#[inline(always)]
fn min_max_within<R: RankBits>(ranks: &[R], from: R, to: R) -> (u64, u64) {
    let (mut min, mut max) = (R::ONES, R::ZERO);
    for &rank in ranks {
        min = min.min(if rank >= from { rank } else { R::ONES });
        max = max.max(if rank <= to { rank } else { R::ZERO });
    }
    (min.to_u64(), max.to_u64())
}

/// Returns the number of ranks that pass `test`.
#[inline(always)]
pub(super) fn count_where<R: RankBits>(ranks: &[R], test: impl Fn(R) -> bool) -> usize {
    let mut count = 0u32;
    for &rank in ranks {
        count += u32::from(test(rank));
    }
    count as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test data has clusters with wide gaps between them, ties, and ranks at both ends of the `u64`
    /// range.
    #[test]
    fn the_bound_is_close_to_the_kth_rank() {
        for (clusters, spread) in [(1, 1), (2, 1), (5, 1), (5, 7), (40, 3), (3, 1000)] {
            let rank = |i: u64| (u64::MAX >> (i * i % clusters)).wrapping_add(i % spread);
            let ranks: Vec<u64> = (0..200).map(rank).collect();
            let mut sorted = ranks.clone();
            sorted.sort_unstable_by(|a, b| b.cmp(a));
            for (k, &exact) in (1..).zip(&sorted) {
                let (bound, has_many_ties) = kth_lower_bound(&ranks, k);
                let reached = sorted.partition_point(|&rank| rank >= bound);
                let equal = reached - sorted.partition_point(|&rank| rank > bound);
                assert!(bound == exact || (k..=k + k / 8).contains(&reached), "{clusters}, {spread}, {k}");
                assert!(
                    if has_many_ties { equal > k } else { equal <= k + k / 8 },
                    "{clusters}, {spread}, {k}"
                );
            }
        }
    }
}
