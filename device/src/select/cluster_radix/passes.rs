//! The radix passes. Each pass counts the candidates of all blocks in a histogram over the interval that
//! contains the k-th key, and narrows the interval to one bucket. The passes end when the keys in the
//! interval are all selected, are all equal, or are few enough to be [ranked](super::ranking).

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

/// What remains to be done with the selected items after the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemainingWork {
    /// The items have been written to the output row in sorted order.
    Nothing,
    /// If the call asks for sorted output, the items are in the sort buffer, and must still be sorted and
    /// written. Otherwise they have been written.
    SortIfRequested,
}

/// Finds the k-th key with radix passes, starting from `initial_bound`, and scatters the selected items to
/// `destination`.
///
/// A pass reads all keys if there is no bound yet, or if the keys in the interval would overflow the
/// candidate buffers. Otherwise each block first copies its keys up to the interval's `max` to its buffer,
/// once, and the passes read only the buffer, unless it has overflowed after all. If the output must be
/// sorted and few keys are expected to pass the initial bound, the blocks first try to rank and write those
/// keys without any pass.
///
/// # Safety
///
/// All threads of the group must call this together, right after `bound::find` has returned `initial_bound`.
/// At least `initial_bound.interval.k` ordered keys must be at most that interval's `max`. No ordered key may
/// be less than the interval's `min`, unless the bound comes from [`BoundSource::ResidentDelegates`].
#[inline(always)]
pub(super) unsafe fn select<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    initial_bound: InitialBound<K::Ordered>,
) -> RemainingWork
where
    T: RadixTuning,
{
    let InitialBound { mut interval, source, expected_fit } = initial_bound;
    // The group's first merge of its histograms must wait for all blocks to start. If there is a bound,
    // finding it has already made that first merge.
    let mut is_first_merge = source == BoundSource::None;
    // If the bound comes from the resident keys alone, other keys may be better than `interval.min`. The
    // first pass counts such keys in bucket 0.
    let mut may_have_better_keys = source == BoundSource::ResidentDelegates;
    let mut overflows_buffers = expected_fit == ExpectedFit::Overflow;
    // Until the candidates have been collected, every key counts as a candidate.
    let (mut candidates, mut is_buffered) = (RadixCandidates::from_all_keys(range), false);
    let buckets = const { RadixSharedMemory::<K, T>::BUCKETS };
    loop {
        // Collect the candidates as soon as they are expected to fit and there is a bound, which the first
        // merge provides.
        if !is_first_merge && !is_buffered && !overflows_buffers {
            // SAFETY: the condition is the same in the whole group, and holds at most once.
            candidates = unsafe { RadixCandidates::collect_within_bound(range, interval.max) };
            is_buffered = true;
            // SAFETY: `Rankable` implies that there is a bound and no overflow, so no radix pass has run yet.
            if expected_fit == ExpectedFit::Rankable && unsafe { ranking::try_rank_all(&candidates, group) } {
                return RemainingWork::Nothing;
            }
        }
        let shift = interval.bucket_shift(buckets);
        let span = interval.max.wrapping_sub(interval.min);
        let bucket_of = |key, _| {
            let ordered = range.key_order.ordered(key);
            let offset = if may_have_better_keys { ordered.max(interval.min) } else { ordered }
                .wrapping_sub(interval.min);
            if offset <= span {
                offset.shr(shift).low_u32()
            } else {
                const { RadixGroup::<K, T>::DISCARD_BUCKET }
            }
        };
        // SAFETY: all threads are here, and a block or group barrier has followed the previous sweep.
        unsafe { candidates.add_to_histogram(group, bucket_of) };
        let counted = CountedItems::Keys { max_rankable: const { ranking::max_keys_after_pass::<K, T>() } };
        let merge = if is_first_merge { HistogramMerge::PushAfterStart } else { HistogramMerge::Push };
        // SAFETY: the interval, and therefore the control flow of this loop, is the same in the whole group.
        let result = unsafe { group.merge_and_find_bucket(interval.k, counted, merge) };
        is_first_merge = false;
        interval = interval.narrow_to_bucket(result.bucket, shift, result.k);
        // Bucket 0 has also counted the keys that are better than the interval, so it extends to the best
        // key.
        if may_have_better_keys && result.bucket == 0 {
            interval.min = K::Ordered::BEST;
        }
        may_have_better_keys = false;
        if result.outcome != RadixPassOutcome::NeedsAnotherPass || interval.min == interval.max {
            let boundary = SelectionBoundary { interval, outcome: result.outcome };
            // SAFETY: all threads of the group are here, and the passes have counted this block's candidates.
            unsafe { scatter::scatter(&candidates, group, destination, boundary, ScatterRound::AllItems) };
            return RemainingWork::SortIfRequested;
        }
        overflows_buffers = overflows_buffers && group.bucket_overflows_buffers();
    }
}
