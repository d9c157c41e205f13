//! Segments that are sorted already, all-equal ones among them: nothing is left to search.

use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::PreferredTies;
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::key::Key;
use core::ops::Range;

/// The direction in which a segment's ranks run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SortDirection {
    /// None is above its predecessor. All-equal segments are of this kind.
    Descending,
    /// None is below its predecessor.
    Ascending,
}

impl SortDirection {
    /// The direction of a segment of at least one key that has one. Stops at the first block of keys that
    /// breaks the run, so that other segments pay for a few keys only.
    pub(crate) fn detect<K: Key>(ranks: SegmentRanks<'_, K>) -> Option<Self> {
        // The first and the last key leave one possible direction.
        let run =
            if ranks.rank(0) >= ranks.rank(ranks.len() - 1) { Self::Descending } else { Self::Ascending };
        run.matches(ranks).then_some(run)
    }

    /// Whether a segment of at least one key has this direction.
    pub(crate) fn matches<K: Key>(self, ranks: SegmentRanks<'_, K>) -> bool {
        dispatch(IsSortedOp { ranks, direction: self })
    }

    /// Calls `found` with the k selected keys as runs of neighbours, 1 ≤ k ≤ len, best first, equal ones by
    /// ascending index.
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
        let (tied, wanted) = match self {
            Self::Descending => {
                let bound = ranks.rank(k - 1);
                let above = 0..first_index_where(0..k, |i| ranks.rank(i) <= bound);
                let tied = above.end..first_index_where(k..len, |i| ranks.rank(i) < bound);
                found(above.clone());
                (tied, k - above.len())
            }
            Self::Ascending => {
                let bound = ranks.rank(len - k);
                let above = first_index_where(len - k..len, |i| ranks.rank(i) > bound)..len;
                // From the back, one run of equal keys after the other.
                let mut end = len;
                while end > above.start {
                    let rank = ranks.rank(end - 1);
                    let mut start = end - 1;
                    while start > above.start && ranks.rank(start - 1) == rank {
                        start -= 1;
                    }
                    found(start..end);
                    end = start;
                }
                (first_index_where(0..len - k, |i| ranks.rank(i) >= bound)..above.start, k - above.len())
            }
        };
        found(match ties {
            PreferredTies::First => tied.start..tied.start + wanted,
            PreferredTies::Last => tied.end - wanted..tied.end,
        });
    }
}

/// The first index of a range from which on `holds` is true, given that it stays true; the end if it never
/// is.
fn first_index_where(mut range: Range<usize>, holds: impl Fn(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = range.start + range.len() / 2;
        if holds(middle) {
            range.end = middle;
        } else {
            range.start = middle + 1;
        }
    }
    range.start
}

/// Tells whether the ranks have the direction `run`.
struct IsSortedOp<'a, K: Key> {
    ranks: SegmentRanks<'a, K>,
    direction: SortDirection,
}

impl<K: Key> SimdOp for IsSortedOp<'_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> bool {
        let Self { ranks, direction } = self;
        // The places of the larger and the smaller rank in a pair of neighbours.
        let (larger, smaller) = if direction == SortDirection::Descending { (0, 1) } else { (1, 0) };
        let pairs = ranks.len() - 1;
        if pairs < KEYS_PER_BLOCK {
            return (0..pairs).all(|i| ranks.rank(i + larger) >= ranks.rank(i + smaller));
        }
        for start in (0..pairs).step_by(KEYS_PER_BLOCK) {
            // The last block overlaps the one before.
            let start = start.min(pairs - KEYS_PER_BLOCK);
            let (larger, smaller) = (
                ranks.load_block::<KEYS_PER_BLOCK>(start + larger),
                ranks.load_block::<KEYS_PER_BLOCK>(start + smaller),
            );
            let mut all = true;
            for (larger, smaller) in larger.into_iter().zip(smaller) {
                all &= larger >= smaller;
            }
            if !all {
                return false;
            }
        }
        true
    }
}
