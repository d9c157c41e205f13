//! Segments that are sorted already, all-equal ones among them: nothing is left to search.

use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::rules::Ties;
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::key::Key;
use core::ops::Range;

/// The direction in which a segment's ranks run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Run {
    /// None is above its predecessor. All-equal segments are of this kind.
    Falling,
    /// None is below its predecessor.
    Rising,
}

impl Run {
    /// The direction of a segment of at least one key that has one. Stops at the first block of keys that
    /// breaks the run, so that other segments pay for a few keys only.
    pub(crate) fn of<K: Key>(ranks: Ranks<'_, K>) -> Option<Self> {
        // The first and the last key leave one possible direction.
        let run = if ranks.rank(0) >= ranks.rank(ranks.len() - 1) { Self::Falling } else { Self::Rising };
        run.holds(ranks).then_some(run)
    }

    /// Whether a segment of at least one key has this direction.
    pub(crate) fn holds<K: Key>(self, ranks: Ranks<'_, K>) -> bool {
        dispatch(Holds { ranks, run: self })
    }

    /// Calls `found` with the k selected keys as runs of neighbours, 1 ≤ k ≤ len, best first, equal ones by
    /// ascending index.
    pub(crate) fn select<K: Key>(
        self,
        ranks: Ranks<'_, K>,
        k: usize,
        ties: Ties,
        mut found: impl FnMut(Range<usize>),
    ) {
        if self == Self::Falling && ties == Ties::First {
            return found(0..k);
        }
        let len = ranks.len();
        let (tied, wanted) = match self {
            Self::Falling => {
                let bound = ranks.rank(k - 1);
                let above = 0..first(0..k, |i| ranks.rank(i) <= bound);
                let tied = above.end..first(k..len, |i| ranks.rank(i) < bound);
                found(above.clone());
                (tied, k - above.len())
            }
            Self::Rising => {
                let bound = ranks.rank(len - k);
                let above = first(len - k..len, |i| ranks.rank(i) > bound)..len;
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
                (first(0..len - k, |i| ranks.rank(i) >= bound)..above.start, k - above.len())
            }
        };
        found(match ties {
            Ties::First => tied.start..tied.start + wanted,
            Ties::Last => tied.end - wanted..tied.end,
        });
    }
}

/// The first index of a range from which on `holds` is true, given that it stays true; the end if it never
/// is.
fn first(mut range: Range<usize>, holds: impl Fn(usize) -> bool) -> usize {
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
struct Holds<'a, K: Key> {
    ranks: Ranks<'a, K>,
    run: Run,
}

impl<K: Key> Vectorized for Holds<'_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> bool {
        let Self { ranks, run } = self;
        // The places of the larger and the smaller rank in a pair of neighbours.
        let (larger, smaller) = if run == Run::Falling { (0, 1) } else { (1, 0) };
        let pairs = ranks.len() - 1;
        if pairs < BLOCK {
            return (0..pairs).all(|i| ranks.rank(i + larger) >= ranks.rank(i + smaller));
        }
        for start in (0..pairs).step_by(BLOCK) {
            // The last block overlaps the one before.
            let start = start.min(pairs - BLOCK);
            let (larger, smaller) =
                (ranks.block::<BLOCK>(start + larger), ranks.block::<BLOCK>(start + smaller));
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
