//! The radix passes. Each counts the candidates of all blocks in a histogram over the interval that holds the
//! k-th key, and narrows the interval to one bucket. They end when all keys of the interval are selected, or
//! all are equal, or so few are left that they are [ranked](super::ranking).

use super::bound::{ExpectedFit, InitialBound};
use super::candidates::RadixCandidates;
use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::RadixGroup;
use super::histogram::HistogramMerge;
use super::memory::RadixSharedMemory;
use super::pass_result::{CountedItems, RadixPassOutcome};
use super::ranking;
use super::scatter::{self, SelectionBoundary};
use super::selected_items::ScatterRound;
use super::tuning::RadixTuning;
use crate::primitives::ordered_key::{Key, OrderedKey};
use cluster_topk_abi::partition::BoundSource;

/// What is left to do with the selected items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemainingWork {
    /// Nothing: they have been written in order.
    Nothing,
    /// If the output is sorted, they are yet to be sorted and written. Otherwise they have been written.
    SortIfRequested,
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
/// most `interval.max`. None is less than `interval.min`, except after [`BoundSource::ResidentDelegates`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    start: InitialBound<K::Ordered>,
) -> RemainingWork
where
    T: RadixTuning,
{
    let InitialBound { mut interval, source, expected_fit } = start;
    let mut is_first = source == BoundSource::None;
    // There can be better keys outside the sample. The first bucket takes these, too.
    let mut is_open_below = source == BoundSource::ResidentDelegates;
    let mut overflows = expected_fit == ExpectedFit::Overflow;
    // Until something bounds the k-th key, all keys are candidates.
    let (mut candidates, mut is_buffered) = (RadixCandidates::from_all_keys(range), false);
    let buckets = const { RadixSharedMemory::<K, T>::BUCKETS };
    loop {
        if !is_first && !is_buffered && !overflows {
            // SAFETY: what is branched on is the same in the whole group.
            candidates = unsafe { RadixCandidates::collect_within_bound(range, interval.max) };
            is_buffered = true;
            // SAFETY: no pass has run if all keys within the bound are expected to be rankable.
            if expected_fit == ExpectedFit::Rankable && unsafe { ranking::try_rank_all(&candidates, group) } {
                return RemainingWork::Nothing;
            }
        }
        let shift = interval.bucket_shift(buckets);
        let span = interval.max.wrapping_sub(interval.min);
        let bucket = |key, _| {
            let ordered = range.key_order.ordered(key);
            let offset =
                if is_open_below { ordered.max(interval.min) } else { ordered }.wrapping_sub(interval.min);
            if offset <= span {
                offset.shr(shift).low_u32()
            } else {
                const { RadixGroup::<K, T>::DISCARD_BIN }
            }
        };
        // SAFETY: resolving the last pass has synchronised the block.
        unsafe { candidates.add_to_histogram(group, bucket) };
        let counted = CountedItems::Keys { max_rankable: const { ranking::max_keys_after_pass::<K, T>() } };
        let merge = if is_first { HistogramMerge::PushAfterStart } else { HistogramMerge::Push };
        // SAFETY: the interval and so the loop are the same in the whole group.
        let result = unsafe { group.merge_and_find_bucket(interval.k, counted, merge) };
        is_first = false;
        interval = interval.narrow_to_bucket(result.bucket, shift, result.k);
        if is_open_below && result.bucket == 0 {
            interval.min = K::Ordered::BEST;
        }
        is_open_below = false;
        if result.outcome != RadixPassOutcome::NeedsAnotherPass || interval.min == interval.max {
            let selection = SelectionBoundary { interval, outcome: result.outcome };
            // SAFETY: the passes have counted what this block holds.
            unsafe { scatter::scatter(&candidates, group, destination, selection, ScatterRound::AllItems) };
            return RemainingWork::SortIfRequested;
        }
        overflows = overflows && group.bucket_overflows_buffers();
    }
}
