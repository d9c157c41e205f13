//! The search for large k, when more items are selected than the candidate buffers can hold. Delegates would
//! give a poor bound for such a k.
//!
//! 1. A [`sample`] of the keys estimates an interval that contains the k-th key.
//! 2. The first pass counts all keys in a histogram over this interval, so that few keys share a bucket with
//!    the k-th key.
//! 3. A second sweep over all keys writes those that are better than this bucket, since they are certain to
//!    be selected. It also copies the bucket's own keys to the candidate buffer ([`Round::Better`]). If they
//!    would not fit, more passes over all keys narrow the bucket first.
//! 4. Later passes read only the buffer, and the remaining selected items are written from there
//!    ([`Round::Rest`]).

use super::candidates::Candidates;
use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::Group;
use super::histogram::Merge;
use super::load;
use super::memory::Memory;
use super::pass_result::{Counted, Outcome};
use super::ranking;
use super::sample;
use super::scatter::{self, Selection};
use super::selected::Round;
use super::tuning::Tuning;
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
    group: &Group<K, T>,
    destination: &Destination<K, T>,
    k: u32,
) where
    T: Tuning,
{
    let sampled = sample::load::<K, T>(segment);
    load::start(segment, range, group);
    // SAFETY: the load has cleared the histogram, before a barrier of the block.
    let mut interval =
        unsafe { sample::estimate(group, range.memory, range.key_order, segment.len(), k, sampled) };
    let estimate = range.memory.estimate();
    if thread::index() == 0 {
        estimate.store(0, interval.least);
        estimate.store(1, interval.greatest);
    }
    let (mut candidates, mut is_buffered) = (Candidates::all(range), false);
    let (mut outcome, mut is_decided, mut limits) = (Outcome::Undecided, false, Limits::Estimated);
    loop {
        let mut writes_better = false;
        if !is_decided {
            let merge = if is_buffered { Merge::Push } else { Merge::Pull };
            // SAFETY: the interval and so the loop are the same in the whole group.
            (interval, outcome) = unsafe { pass(&candidates, group, interval, limits, merge) };
            limits = Limits::Exact;
            is_decided = outcome != Outcome::Undecided || interval.least == interval.greatest;
            // Buffering the keys of the interval pays if they are read more than once, and keys to be ranked
            // always fit.
            let reads_again = !is_decided || range.flags().contains(Flags::DETERMINISTIC);
            writes_better = !is_buffered
                && match outcome {
                    Outcome::Rankable => true,
                    Outcome::Undecided => reads_again && !group.overflows(),
                    Outcome::Exact => false,
                };
        }
        // One call for both rounds: it is inlined, and large.
        if is_decided || writes_better {
            let round = if writes_better {
                Round::Better
            } else if is_buffered {
                Round::Rest
            } else {
                Round::Only
            };
            // SAFETY: the passes have counted what this block holds.
            unsafe {
                scatter::scatter(&candidates, group, destination, Selection { interval, outcome }, round);
            }
            if round != Round::Better {
                return;
            }
            candidates = Candidates::stored(range);
            is_buffered = true;
        }
    }
}

/// What is known of the interval of a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limits {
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
unsafe fn pass<K: Key, T>(
    candidates: &Candidates<'_, '_, K, T>,
    group: &Group<K, T>,
    mut interval: KeyInterval<K::Ordered>,
    limits: Limits,
    merge: Merge,
) -> (KeyInterval<K::Ordered>, Outcome)
where
    T: Tuning,
{
    let (range, buckets) = (candidates.range, const { Memory::<K, T>::BUCKETS });
    let is_estimated = limits == Limits::Estimated;
    let shift = interval.shift(buckets);
    let span = interval.greatest.minus(interval.least);
    let bucket = |key, _| {
        let ordered = range.key_order.ordered(key);
        let mut offset = ordered.minus(interval.least);
        if is_estimated {
            offset = ordered.max(interval.least).minus(interval.least).min(span);
        }
        if offset <= span { offset.shr(shift).low() } else { const { Group::<K, T>::DISCARD } }
    };
    // SAFETY: resolving the last pass has synchronised the block.
    unsafe { candidates.count(group, bucket) };
    let counted = Counted::Keys { rankable: const { ranking::max_after_pass::<K, T>() } };
    let result = group.resolve(interval.k, counted, merge);
    if is_estimated {
        // All blocks have estimated the same interval, unless keys have changed meanwhile. All take the
        // leader's, since the number of barriers depends on it.
        let estimate = range.memory.estimate();
        interval.least = group.load_from_leader(estimate);
        interval.greatest = group.load_from_leader(estimate.slice(1, 1));
    }
    let (shift, span) = (interval.shift(buckets), interval.greatest.minus(interval.least));
    let last = span.shr(shift).low();
    interval = interval.narrowed(result.bucket, shift, result.k);
    if is_estimated && result.bucket == 0 {
        interval.least = K::Ordered::BEST;
    }
    if is_estimated && result.bucket == last {
        interval.greatest = K::ONES.widened();
    }
    (interval, result.outcome)
}
