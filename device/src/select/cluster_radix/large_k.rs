//! The search for large k, when more items are selected than the candidate buffers can hold. Delegates would
//! give a poor bound for such a k.
//!
//! 1. A [`sample`] of the keys estimates an interval that contains the k-th key.
//! 2. The first pass counts all keys in a histogram over this interval, so that few keys share a bucket with
//!    the k-th key.
//! 3. A second sweep over all keys writes those that are better than this bucket, since they are certain to
//!    be selected. It also copies the bucket's own keys to the candidate buffer ([`ScatterRound::EarlyBetterKeys`]). If they
//!    would not fit, more passes over all keys narrow the bucket first.
//! 4. Later passes read only the buffer, and the remaining selected items are written from there
//!    ([`ScatterRound::RemainingItems`]).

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

/// Starts the load, selects the items by passes, and scatters them.
///
/// # Safety
///
/// All threads of the group call it together, first of all; 0 < `k` < number of keys.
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
    // SAFETY: the load has cleared the histogram, before a barrier of the block.
    let mut interval =
        unsafe { sample::estimate_interval(group, range.memory, range.key_order, segment.len(), k, sampled) };
    let estimate = range.memory.estimated_interval();
    if thread::index() == 0 {
        estimate.store(0, interval.min);
        estimate.store(1, interval.max);
    }
    let (mut candidates, mut is_buffered) = (RadixCandidates::from_all_keys(range), false);
    let (mut outcome, mut is_decided, mut limits) =
        (RadixPassOutcome::NeedsAnotherPass, false, IntervalKind::Estimated);
    loop {
        let mut writes_better = false;
        if !is_decided {
            let merge = if is_buffered { HistogramMerge::Push } else { HistogramMerge::Pull };
            // SAFETY: the interval and so the loop are the same in the whole group.
            (interval, outcome) = unsafe { run_pass(&candidates, group, interval, limits, merge) };
            limits = IntervalKind::Exact;
            is_decided = outcome != RadixPassOutcome::NeedsAnotherPass || interval.min == interval.max;
            // Buffering the keys of the interval pays if they are read more than once, and keys to be ranked
            // always fit.
            let reads_again = !is_decided || range.flags().contains(Flags::DETERMINISTIC);
            writes_better = !is_buffered
                && match outcome {
                    RadixPassOutcome::Rankable => true,
                    RadixPassOutcome::NeedsAnotherPass => reads_again && !group.bucket_overflows_buffers(),
                    RadixPassOutcome::WholeBucketSelected => false,
                };
        }
        // One call for both rounds: it is inlined, and large.
        if is_decided || writes_better {
            let round = if writes_better {
                ScatterRound::EarlyBetterKeys
            } else if is_buffered {
                ScatterRound::RemainingItems
            } else {
                ScatterRound::AllItems
            };
            // SAFETY: the passes have counted what this block holds.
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

/// What is known of the interval of a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IntervalKind {
    /// It probably holds the k-th key. Its first and its last bucket count all keys outside it, too.
    Estimated,
    /// It holds the k-th key. Keys outside it do not count.
    Exact,
}

/// A pass: counts the candidates in buckets over the interval, and narrows it to the bucket of the k-th key.
///
/// # Safety
///
/// All threads of the group call it together, with the same arguments; a barrier of the block has followed
/// the last pass.
#[inline(always)]
unsafe fn run_pass<K: Key, T>(
    candidates: &RadixCandidates<'_, '_, K, T>,
    group: &RadixGroup<K, T>,
    mut interval: KeyInterval<K::Ordered>,
    limits: IntervalKind,
    merge: HistogramMerge,
) -> (KeyInterval<K::Ordered>, RadixPassOutcome)
where
    T: RadixTuning,
{
    let (range, buckets) = (candidates.range, const { RadixSharedMemory::<K, T>::BUCKETS });
    let is_estimated = limits == IntervalKind::Estimated;
    let shift = interval.bucket_shift(buckets);
    let span = interval.max.wrapping_sub(interval.min);
    let bucket = |key, _| {
        let ordered = range.key_order.ordered(key);
        let mut offset = ordered.wrapping_sub(interval.min);
        if is_estimated {
            offset = ordered.max(interval.min).wrapping_sub(interval.min).min(span);
        }
        if offset <= span { offset.shr(shift).low_u32() } else { const { RadixGroup::<K, T>::DISCARD_BIN } }
    };
    // SAFETY: resolving the last pass has synchronised the block.
    unsafe { candidates.add_to_histogram(group, bucket) };
    let counted = CountedItems::Keys { max_rankable: const { ranking::max_keys_after_pass::<K, T>() } };
    let result = group.merge_and_find_bucket(interval.k, counted, merge);
    if is_estimated {
        // All blocks have estimated the same interval, unless keys have changed meanwhile. All take the
        // leader's, since the number of barriers depends on it.
        let estimate = range.memory.estimated_interval();
        interval.min = group.load_from_leader(estimate);
        interval.max = group.load_from_leader(estimate.slice(1, 1));
    }
    let (shift, span) = (interval.bucket_shift(buckets), interval.max.wrapping_sub(interval.min));
    let last = span.shr(shift).low_u32();
    interval = interval.narrow_to_bucket(result.bucket, shift, result.k);
    if is_estimated && result.bucket == 0 {
        interval.min = K::Ordered::BEST;
    }
    if is_estimated && result.bucket == last {
        interval.max = K::ONES.zero_extended();
    }
    (interval, result.outcome)
}
