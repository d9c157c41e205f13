//! Detects segments that are already sorted, including those whose keys are all equal, and selects from them
//! without a search for a bound.

use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::key::Key;
use core::ops::Range;

/// The direction in which a segment's [ranks](crate::cpu#ranks) are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SortDirection {
    /// The best key comes first. A segment whose keys are all equal counts as descending.
    Descending,
    /// The best key comes last.
    Ascending,
}

impl SortDirection {
    /// Returns the direction of a segment, or `None` if it is not sorted. The segment must not be empty.
    ///
    /// The test stops at the first block that is out of order, so it is cheap for a typical unsorted segment.
    pub(crate) fn detect<K: Key>(ranks: SegmentRanks<'_, K>) -> Option<Self> {
        // The first and the last key determine the only possible direction.
        let direction =
            if ranks.rank(0) >= ranks.rank(ranks.len() - 1) { Self::Descending } else { Self::Ascending };
        direction.matches(ranks).then_some(direction)
    }

    /// Returns whether a segment is sorted in this direction. The segment must not be empty.
    pub(crate) fn matches<K: Key>(self, ranks: SegmentRanks<'_, K>) -> bool {
        dispatch(IsSortedOp { ranks, direction: self })
    }

    /// Selects the `k` best keys of a segment that is sorted in this direction, for 1 ≤ `k` ≤ `ranks.len()`.
    ///
    /// It calls `found` with ranges of indices. Together the ranges list the keys best first, with equal keys
    /// in ascending index order.
    pub(crate) fn select<K: Key>(
        self,
        ranks: SegmentRanks<'_, K>,
        k: usize,
        ties: PreferredTies,
        mut found: impl FnMut(Range<usize>),
    ) {
        if self == Self::Descending && ties == PreferredTies::First {
            return found(0..k);
        }
        let len = ranks.len();
        let (tied, needed_ties) = match self {
            Self::Descending => {
                let kth_rank = ranks.rank(k - 1);
                let better = 0..first_index_where(0..k, |i| ranks.rank(i) <= kth_rank);
                let tied = better.end..first_index_where(k..len, |i| ranks.rank(i) < kth_rank);
                found(better.clone());
                (tied, k - better.len())
            }
            Self::Ascending => {
                let kth_rank = ranks.rank(len - k);
                let better = first_index_where(len - k..len, |i| ranks.rank(i) > kth_rank)..len;
                // Walk backwards from the best key, and report each run of equal keys as one range.
                let mut end = len;
                while end > better.start {
                    let rank = ranks.rank(end - 1);
                    let mut start = end - 1;
                    while start > better.start && ranks.rank(start - 1) == rank {
                        start -= 1;
                    }
                    found(start..end);
                    end = start;
                }
                (first_index_where(0..len - k, |i| ranks.rank(i) >= kth_rank)..better.start, k - better.len())
            }
        };
        found(match ties {
            PreferredTies::First => tied.start..tied.start + needed_ties,
            PreferredTies::Last => tied.end - needed_ties..tied.end,
        });
    }
}

/// Returns the first index in `range` for which `predicate` is true, or `range.end` if there is none. This is
/// a binary search, so the predicate must also be true for all later indices.
fn first_index_where(mut range: Range<usize>, predicate: impl Fn(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = range.start + range.len() / 2;
        if predicate(middle) {
            range.end = middle;
        } else {
            range.start = middle + 1;
        }
    }
    range.start
}

/// Tests whether the ranks are sorted in `direction`.
struct IsSortedOp<'a, K: Key> {
    ranks: SegmentRanks<'a, K>,
    direction: SortDirection,
}

impl<K: Key> SimdOp for IsSortedOp<'_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> bool {
        let Self { ranks, direction } = self;
        // The offsets, within a pair of adjacent keys, of the ranks that should be the larger and the smaller
        // one.
        let (larger, smaller) = if direction == SortDirection::Descending { (0, 1) } else { (1, 0) };
        let pairs = ranks.len() - 1;
        if pairs < KEYS_PER_BLOCK {
            return (0..pairs).all(|i| ranks.rank(i + larger) >= ranks.rank(i + smaller));
        }
        for start in (0..pairs).step_by(KEYS_PER_BLOCK) {
            // A partial last block is moved back, so that it overlaps the previous block.
            let start = start.min(pairs - KEYS_PER_BLOCK);
            let larger = ranks.load_block::<KEYS_PER_BLOCK>(start + larger);
            let smaller = ranks.load_block::<KEYS_PER_BLOCK>(start + smaller);
            let mut is_sorted = true;
            for (larger, smaller) in larger.into_iter().zip(smaller) {
                is_sorted &= larger >= smaller;
            }
            if !is_sorted {
                return false;
            }
        }
        true
    }
}
