//! Bounds the k-th key before the first radix pass, by the best key of each small group of keys (the
//! group-maxima prefilter of "Dr. Top-k").
//!
//! The best key of such a group is its *delegate*. (The type [`RadixGroup`] is something else: the thread blocks
//! that work on a segment.) If at least k delegates are within a bound, so are at least k keys, whatever the
//! keys are. The bound comes from a histogram of the delegates, which takes one atomic operation per group. A
//! histogram of all keys would take one per key, most of them on the same few buckets, since real keys are
//! not evenly distributed.
//!
//! If only a part of the keys stays in shared memory, the bound comes from the delegates of those keys alone,
//! if they are enough. Such a bound is looser, but the other keys are then read only once, and kept only if
//! they are within it.

use super::chunk_range::ChunkRange;
use super::destination::Destination;
use super::group::RadixGroup;
use super::histogram::HistogramMerge;
use super::load::{self, LoadBatches};
use super::memory::RadixSharedMemory;
use super::pass_result::{CountedItems, RadixPassOutcome};
use super::ranking;
use super::ring::ChunkScope;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use cluster_topk_abi::partition::{BoundSource, DelegateGroups};

/// What is known of the k-th key before the first pass over keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct InitialBound<W> {
    /// The interval that holds it. After [`BoundSource::ResidentDelegates`] the k-th key can also be better than the
    /// whole interval.
    pub(super) interval: KeyInterval<W>,
    /// What bounded it.
    pub(super) source: BoundSource,
    /// Where the keys within the bound are expected to fit.
    pub(super) expected_fit: ExpectedFit,
}

/// Where the keys within a bound are expected to fit, going by the number of delegates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedFit {
    /// All of them can be [ranked](super::ranking) at once.
    Rankable,
    /// The candidate buffers.
    Buffered,
    /// Not even the candidate buffers.
    Overflow,
}

/// With up to this many delegates within the bound, all keys within it can probably be ranked at once. The
/// keys are a few more than the delegates, since a group can have several of them.
#[inline(always)]
fn max_rankable_delegates<K: Key, T: RadixTuning>(key_groups: DelegateGroups, bound: BoundSource) -> u32 {
    let max = const {
        let max = ranking::max_keys_after_bound::<K, T>();
        // Keys that can be ranked fit the candidate buffers, too.
        assert!(max <= T::POLICY.list_capacity);
        max
    };
    if bound == BoundSource::ResidentDelegates { key_groups.resident_portion(max) } else { max }
}

/// Waits for the load, and counts the delegates on the way if these bound the k-th key well.
///
/// # Safety
///
/// All threads of the group call it together, after [`load::start`]; 0 < `k` < number of keys.
#[inline(always)]
pub(super) unsafe fn find<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    key_groups: DelegateGroups,
) -> InitialBound<K::Ordered>
where
    T: RadixTuning,
{
    let buckets = const { RadixSharedMemory::<K, T>::BUCKETS };
    let all = KeyInterval { min: K::Ordered::BEST, max: K::ONES.zero_extended(), k };
    let source = key_groups.bound_source(k);
    let (batches, is_bulk) = (LoadBatches::for_range(range), range.segment().is_contiguous());
    let shift = all.bucket_shift(buckets);
    let mut min_key = K::Ordered::WORST;
    let mut count_delegate = |tile: ThreadTile| {
        let mut best = K::Ordered::WORST;
        tile.for_each_key(|key, _| best = best.min(range.key_order.total_order(key)));
        group.increment_bucket(best.shr(shift).low_u32());
        min_key = min_key.min(best);
    };
    if const { T::STREAMS_CHUNKS } && source != BoundSource::None {
        let visit = if source == BoundSource::ResidentDelegates {
            ChunkScope::InitiallyStaged
        } else {
            ChunkScope::All
        };
        // SAFETY: the caller's promise, and the load's barrier of the block.
        unsafe { range.for_each_streamed_tile_unrolled(visit, &mut count_delegate) };
    }
    let (mut at, mut batch) = (0, 0);
    while at < range.resident_keys {
        let end = (at + batches.keys_per_batch).min(range.resident_keys);
        if is_bulk {
            // SAFETY: the load has been started.
            unsafe { load::wait_for_batch(range, batch) };
        }
        if source != BoundSource::None {
            range.for_each_resident_tile(at, end, &mut count_delegate);
        }
        at = end;
        batch += 1;
    }
    if source == BoundSource::None {
        return InitialBound { interval: all, source, expected_fit: ExpectedFit::Buffered };
    }
    if source != BoundSource::ResidentDelegates {
        range.for_each_nonresident_tile(&mut count_delegate);
    }
    if let Some((key, _)) = range.edge_item() {
        min_key = min_key.min(range.key_order.total_order(key));
    }
    let max_rankable = max_rankable_delegates::<K, T>(key_groups, source);
    // SAFETY: the branch is the same in the whole group, and there are at least k delegates.
    let result = unsafe {
        group.merge_and_find_bucket(
            k,
            CountedItems::Delegates { max_rankable, min_key },
            HistogramMerge::PushAfterStart,
        )
    };
    let (min, greatest) =
        range.key_order.from_total_order(group.min_key(), all.narrow_to_bucket(result.bucket, shift, k).max);
    let overflows = group.bucket_overflows_buffers();
    // Ranking writes the items in order, so it is worth a try if that is wanted.
    let expected_fit = if destination.sorts_output() && result.outcome == RadixPassOutcome::Rankable {
        ExpectedFit::Rankable
    } else if overflows {
        ExpectedFit::Overflow
    } else {
        ExpectedFit::Buffered
    };
    InitialBound { interval: KeyInterval { min, max: greatest, k }, source, expected_fit }
}
