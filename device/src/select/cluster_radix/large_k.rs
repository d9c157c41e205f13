//! The search for large k, which selects more items than the candidate buffers can hold. The `radix_large_k`
//! kernel uses it in place of `bound` and `passes`, because for such a k too many keys would pass a bound
//! from delegates.
//!
//! 1. A [`sample`] of the keys gives an estimate of an interval that contains the k-th key.
//! 2. The first pass counts all keys in a histogram over this interval, so that few keys share a bucket with
//!    the k-th key.
//! 3. A second sweep over all keys writes the keys that are better than this bucket *early*, because they are
//!    certain to be selected. It also copies the keys in the bucket to the candidate buffer
//!    ([`ScatterRound::EarlyBetterKeys`]). If the bucket's keys would not fit there, more passes over all
//!    keys narrow the bucket first.
//! 4. Later passes read only the buffer, and the remaining selected items are written from there
//!    ([`ScatterRound::RemainingItems`]).
//!
//! If the search ends without needing the buffer, for example because the whole bucket is selected, a single
//! sweep replaces steps 3 and 4, and writes all selected items ([`ScatterRound::AllItems`]).

use super::candidates::RadixCandidates;
use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::RadixGroup;
use super::histogram::HistogramMerge;
use super::load;
use super::memory::RadixSharedMemory;
use super::pass_result::{CountedItems, RadixPassOutcome};
use super::ranking;
use super::sample;
use super::scatter::{self, SelectionBoundary};
use super::selected_items::ScatterRound;
use super::tuning::RadixTuning;
use crate::arch::thread;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::Flags;

/// Loads the keys, finds the `k`-th key with radix passes, and scatters the selected items to `destination`.
///
/// # Safety
///
/// All threads of the group must call this together, before any other step of the selection, with 0 < `k` <
/// the segment's length. `T` must use the search for large k and stream its chunks, and the segment must be
/// contiguous.
#[inline(always)]
pub(super) unsafe fn select<K: Key, T>(
    segment: &Segment<'_, K>,
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    k: u32,
) where
    T: RadixTuning,
{
    let sampled = sample::load::<K, T>(segment);
    load::start(segment, range, group);
    // SAFETY: `load::start` has cleared the histogram and ended with a block barrier. The candidate buffer is
    // not in use yet.
    let mut interval =
        unsafe { sample::estimate_interval(group, range.memory, range.key_order, segment.len(), k, sampled) };
    // Publish the estimate, so that all blocks can adopt the leader's copy in `run_radix_pass`.
    let estimate = range.memory.estimated_interval();
    if thread::index() == 0 {
        estimate.store(0, interval.min);
        estimate.store(1, interval.max);
    }
    let (mut candidates, mut is_buffered) = (RadixCandidates::from_all_keys(range), false);
    let (mut outcome, mut is_search_finished, mut interval_kind) =
        (RadixPassOutcome::NeedsAnotherPass, false, IntervalKind::Estimated);
    loop {
        let mut writes_early = false;
        if !is_search_finished {
            // A pass over all keys fills most buckets in every block, so the leader loads the blocks' counts.
            // A pass over the buffer fills few, so the blocks add their counts to the leader's histogram.
            let merge = if is_buffered { HistogramMerge::Push } else { HistogramMerge::Pull };
            // SAFETY: every pass returns the same interval in the whole group, so the control flow of this
            // loop is the same too.
            (interval, outcome) =
                unsafe { run_radix_pass(&candidates, group, interval, interval_kind, merge) };
            interval_kind = IntervalKind::Exact;
            is_search_finished =
                outcome != RadixPassOutcome::NeedsAnotherPass || interval.min == interval.max;
            // Copying the interval's keys to the buffer pays off if they fit and would be read more than
            // once: by another pass, or by the search among the ties that a deterministic set needs. Keys
            // that are few enough to be ranked always fit.
            let reads_again = !is_search_finished || range.flags().contains(Flags::DETERMINISTIC);
            writes_early = !is_buffered
                && match outcome {
                    RadixPassOutcome::Rankable => true,
                    RadixPassOutcome::NeedsAnotherPass => reads_again && !group.bucket_overflows_buffers(),
                    RadixPassOutcome::WholeBucketSelected => false,
                };
        }
        // Every kind of `ScatterRound` goes through this one call, because `scatter` is large and always
        // inlined. If the search is already finished at the early round, the next iteration skips the pass
        // and only writes the remaining items.
        if is_search_finished || writes_early {
            let round = if writes_early {
                ScatterRound::EarlyBetterKeys
            } else if is_buffered {
                ScatterRound::RemainingItems
            } else {
                ScatterRound::AllItems
            };
            // SAFETY: all threads of the group are here, and the passes have counted this block's candidates.
            // The early round happens at most once, because it sets `is_buffered`.
            unsafe {
                scatter::scatter(
                    &candidates,
                    group,
                    destination,
                    SelectionBoundary { interval, outcome },
                    round,
                );
            }
            if round != ScatterRound::EarlyBetterKeys {
                return;
            }
            candidates = RadixCandidates::from_buffer(range);
            is_buffered = true;
        }
    }
}

/// Whether the interval of a radix pass is certain to contain the k-th key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IntervalKind {
    /// The interval probably contains the k-th key. Keys outside it are counted in its first or last bucket.
    Estimated,
    /// The interval contains the k-th key. Keys outside it are ignored.
    Exact,
}

/// Runs one radix pass: counts the candidates in a histogram over `interval`, and returns the interval of the
/// bucket that contains the k-th key, with the outcome of the pass.
///
/// # Safety
///
/// All threads of the group must call this together, with the same `interval_kind` and `merge`. An exact
/// `interval` must be the same in all threads. An estimated one may differ between blocks except for its `k`,
/// and the leader must have stored its own in `estimated_interval`. A block barrier must have followed the
/// previous sweep over the keys.
#[inline(always)]
unsafe fn run_radix_pass<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    mut interval: KeyInterval<K::Ordered>,
    interval_kind: IntervalKind,
    merge: HistogramMerge,
) -> (KeyInterval<K::Ordered>, RadixPassOutcome)
where
    T: RadixTuning,
{
    let (range, buckets) = (candidates.range, const { RadixSharedMemory::<K, T>::BUCKETS });
    let is_estimated = interval_kind == IntervalKind::Estimated;
    let shift = interval.bucket_shift(buckets);
    let span = interval.max.wrapping_sub(interval.min);
    let bucket_of = |key, _| {
        let ordered = range.key_order.ordered(key);
        let mut offset = ordered.wrapping_sub(interval.min);
        if is_estimated {
            // Clamp the key to the interval, so that no key is discarded.
            offset = ordered.max(interval.min).wrapping_sub(interval.min).min(span);
        }
        if offset <= span {
            offset.shr(shift).low_u32()
        } else {
            const { RadixGroup::<K, T>::DISCARD_BUCKET }
        }
    };
    // SAFETY: the caller guarantees that all threads are here, and that a barrier followed the previous
    // sweep.
    unsafe { candidates.add_to_histogram(group, bucket_of) };
    let counted = CountedItems::Keys { max_rankable: const { ranking::max_keys_after_pass::<K, T>() } };
    let result = group.merge_and_find_bucket(interval.k, counted, merge);
    if is_estimated {
        // All blocks estimate the same interval, unless the keys change while they are sampled. Every block
        // adopts the leader's interval, because the number of barriers that follow depends on it.
        let estimate = range.memory.estimated_interval();
        interval.min = group.load_from_leader(estimate);
        interval.max = group.load_from_leader(estimate.slice(1, 1));
    }
    let (shift, span) = (interval.bucket_shift(buckets), interval.max.wrapping_sub(interval.min));
    let last_bucket = span.shr(shift).low_u32();
    interval = interval.narrow_to_bucket(result.bucket, shift, result.k);
    // The first and the last bucket of an estimate have also counted the keys outside it, so they extend to
    // the best and to the worst possible ordered key.
    if is_estimated && result.bucket == 0 {
        interval.min = K::Ordered::BEST;
    }
    if is_estimated && result.bucket == last_bucket {
        interval.max = K::ONES.zero_extended();
    }
    (interval, result.outcome)
}
