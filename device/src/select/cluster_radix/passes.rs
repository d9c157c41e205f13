//! The radix passes. Each counts the candidates of all blocks in a histogram over the interval that holds the
//! k-th key, and narrows the interval to one bucket. They end when all keys of the interval are selected, or
//! all are equal, or so few are left that they are [ranked](super::ranking).

use super::bound::{Expected, Start};
use super::candidates::Candidates;
use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::Group;
use super::histogram::Merge;
use super::memory::Memory;
use super::pass_result::{Counted, Outcome};
use super::ranking;
use super::scatter::{self, Selection};
use super::selected::Round;
use super::tuning::Tuning;
use crate::primitives::ordered_key::{Key, OrderedKey};
use cluster_topk_abi::partition::Bound;

/// What is left to do with the selected items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remaining {
    /// Nothing: they have been written in order.
    Nothing,
    /// If the output is sorted, they are yet to be sorted and written. Otherwise they have been written.
    Sort,
}

/// Selects the items by passes, from what is known at the `start`, and scatters them.
///
/// Passes count all keys as long as those within the interval overflow the candidate buffers, and the
/// candidates from then on. If all keys within the bound are expected to be few enough, they are ranked
/// without a pass, which writes them in order.
///
/// # Safety
///
/// All threads of the group call it together; the keys are loaded. At least `interval.k` ordered keys are at
/// most `interval.greatest`. None is less than `interval.least`, except after [`Bound::InSharedMemory`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &Group<K, T>,
    destination: &Destination<K, T>,
    start: Start<K::Ordered>,
) -> Remaining
where
    T: Tuning,
{
    let Start { mut interval, bound, expected } = start;
    let mut is_first = bound == Bound::None;
    // There can be better keys outside the sample. The first bucket takes these, too.
    let mut is_open_below = bound == Bound::InSharedMemory;
    let mut overflows = expected == Expected::Overflow;
    // Until something bounds the k-th key, all keys are candidates.
    let (mut candidates, mut is_buffered) = (Candidates::all(range), false);
    let buckets = const { Memory::<K, T>::BUCKETS };
    loop {
        if !is_first && !is_buffered && !overflows {
            // SAFETY: what is branched on is the same in the whole group.
            candidates = unsafe { Candidates::within(range, interval.greatest) };
            is_buffered = true;
            // SAFETY: no pass has run if all keys within the bound are expected to be rankable.
            if expected == Expected::Rankable && unsafe { ranking::rank_all(&candidates, group) } {
                return Remaining::Nothing;
            }
        }
        let shift = interval.shift(buckets);
        let span = interval.greatest.minus(interval.least);
        let bucket = |key, _| {
            let ordered = range.key_order.ordered(key);
            let offset =
                if is_open_below { ordered.max(interval.least) } else { ordered }.minus(interval.least);
            if offset <= span { offset.shr(shift).low() } else { const { Group::<K, T>::DISCARD } }
        };
        // SAFETY: resolving the last pass has synchronised the block.
        unsafe { candidates.count(group, bucket) };
        let counted = Counted::Keys { rankable: const { ranking::max_after_pass::<K, T>() } };
        let merge = if is_first { Merge::PushAfterStart } else { Merge::Push };
        // SAFETY: the interval and so the loop are the same in the whole group.
        let result = unsafe { group.resolve(interval.k, counted, merge) };
        is_first = false;
        interval = interval.narrowed(result.bucket, shift, result.k);
        if is_open_below && result.bucket == 0 {
            interval.least = K::Ordered::BEST;
        }
        is_open_below = false;
        if result.outcome != Outcome::Undecided || interval.least == interval.greatest {
            let selection = Selection { interval, outcome: result.outcome };
            // SAFETY: the passes have counted what this block holds.
            unsafe { scatter::scatter(&candidates, group, destination, selection, Round::Only) };
            return Remaining::Sort;
        }
        overflows = overflows && group.overflows();
    }
}
