//! Bounds the k-th of many ranks by bisection. Each step counts the ranks that reach a bound, which takes one
//! vector instruction for several ranks.

use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::key::RankBits;

/// A lower bound of the k-th largest of `ranks`, and whether it has many ties. `k` is 1 to `ranks.len()`.
///
/// Either `k` to `k + k / 8` ranks reach the bound, or it is the k-th rank itself. With many ties, more than
/// `k` ranks are equal to it.
pub(super) fn kth_lower_bound<R: RankBits>(ranks: &[R], k: usize) -> (R, bool) {
    dispatch(BisectionOp { ranks, k })
}

/// The work of [`kth_lower_bound`]: each step halves the interval that holds the k-th rank.
struct BisectionOp<'r, R> {
    ranks: &'r [R],
    k: usize,
}

impl<R: RankBits> SimdOp for BisectionOp<'_, R> {
    type Output = (R, bool);

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> (R, bool) {
        let Self { ranks, k } = self;
        let (mut least, mut greatest) = min_max_within(ranks, R::ZERO, R::ONES);
        let mut reached_before = None;
        while least < greatest {
            let middle = greatest - (greatest - least) / 2;
            let bound = R::from_u64(middle);
            let reached = count_where(ranks, |rank| rank >= bound);
            if reached < k {
                greatest = middle - 1;
            } else if reached <= k + k / 8 {
                return (bound, false);
            } else {
                least = middle;
            }
            // An equal count means that this step excluded no rank. Without shrinking the interval, tied
            // ranks would take a step for each bit.
            if reached_before.replace(reached) == Some(reached) {
                (least, greatest) = min_max_within(ranks, R::from_u64(least), R::from_u64(greatest));
            }
        }
        let bound = R::from_u64(least);
        (bound, count_where(ranks, |rank| rank == bound) > k)
    }
}

/// The least and the greatest of the ranks in `from..=to`. There is at least one.
#[inline(always)]
fn min_max_within<R: RankBits>(ranks: &[R], from: R, to: R) -> (u64, u64) {
    let (mut least, mut greatest) = (R::ONES, R::ZERO);
    for &rank in ranks {
        least = least.min(if rank >= from { rank } else { R::ONES });
        greatest = greatest.max(if rank <= to { rank } else { R::ZERO });
    }
    (least.to_u64(), greatest.to_u64())
}

/// The number of ranks that pass a test.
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

    /// The ranks have clusters with wide gaps between them, ties, and both ends of the range.
    #[test]
    fn the_bound_is_close_to_the_kth_rank() {
        for (clusters, spread) in [(1, 1), (2, 1), (5, 1), (5, 7), (40, 3), (3, 1000)] {
            let rank = |i: u64| (u64::MAX >> (i * i % clusters)).wrapping_add(i % spread);
            let ranks: Vec<u64> = (0..200).map(rank).collect();
            let mut sorted = ranks.clone();
            sorted.sort_unstable_by(|a, b| b.cmp(a));
            for (k, &exact) in (1..).zip(&sorted) {
                let (bound, many_ties) = kth_lower_bound(&ranks, k);
                let reached = sorted.partition_point(|&rank| rank >= bound);
                let equal = reached - sorted.partition_point(|&rank| rank > bound);
                assert!(bound == exact || (k..=k + k / 8).contains(&reached), "{clusters}, {spread}, {k}");
                assert!(if many_ties { equal > k } else { equal <= k + k / 8 }, "{clusters}, {spread}, {k}");
            }
        }
    }
}
