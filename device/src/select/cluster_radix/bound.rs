//! Finds a bound on the k-th key before the first radix pass. This is the prefilter of "Dr. Top-k".
//!
//! The keys are divided into small groups, one per [thread tile](super::tile), and the best key of a group is
//! its *delegate*. (These groups of keys are unrelated to [`RadixGroup`], which is a group of thread blocks.)
//! If at least k delegates pass a bound, then at least k keys pass it, whatever the input.
//!
//! The bound comes from a histogram of the delegates, which takes one atomic operation per delegate. A
//! histogram of all keys would take one per key, and most of those would contend for the same few buckets,
//! because real keys are not evenly distributed.
//!
//! If only some of the keys are *resident* in shared memory, and they have enough delegates, the bound comes
//! from those delegates alone. (In a kernel that streams its keys, the keys that are loaded first count as
//! resident here.) Such a bound is looser, but the other keys then need to be read only once, when the
//! candidates are collected.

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

/// What is known about the k-th key before the first radix pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct InitialBound<W> {
    /// The interval that contains the k-th key. With [`BoundSource::ResidentDelegates`], only the interval's
    /// `max` is certain: the k-th key may be better than its `min`.
    pub(super) interval: KeyInterval<W>,
    /// Which delegates the bound comes from, if any.
    pub(super) source: BoundSource,
    pub(super) expected_fit: ExpectedFit,
}

/// An estimate, based on the number of delegates, of how many keys pass the bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedFit {
    /// Few enough keys to [rank](super::ranking) them all without a radix pass. Only a kernel that sorts the
    /// output reports this value.
    Rankable,
    /// Few enough keys to fit in the candidate buffers. This is also the value if there is no bound, and so
    /// no estimate.
    Buffered,
    /// Too many keys for the candidate buffers.
    Overflow,
}

/// Returns the maximum number of delegates that may pass the bound for the kernel to try [`ranking`] all
/// candidates without a radix pass. The attempt can still fail, because several keys of one delegate's group
/// can pass, so there are usually somewhat more candidates than delegates.
#[inline(always)]
fn max_rankable_delegates<K: Key, T: RadixTuning>(
    delegate_groups: DelegateGroups,
    source: BoundSource,
) -> u32 {
    let max_keys = const {
        let max_keys = ranking::max_keys_after_bound::<K, T>();
        // The keys to be ranked must also fit in the candidate buffer.
        assert!(max_keys <= T::POLICY.list_capacity);
        max_keys
    };
    // If only the delegates of the keys in shared memory were counted, scale the limit by their fraction of
    // all delegates.
    if source == BoundSource::ResidentDelegates {
        delegate_groups.resident_portion(max_keys)
    } else {
        max_keys
    }
}

/// Waits for the resident keys, which stay in shared memory, to be loaded, and returns a bound on the `k`-th
/// key. The delegates are counted as their keys arrive. If there are too few delegates for a good bound, the
/// returned interval covers all keys.
///
/// # Safety
///
/// All threads of the group must call this together, right after [`load::start`], with 0 < `k` < the
/// segment's length.
#[inline(always)]
pub(super) unsafe fn find<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &RadixGroup<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    delegate_groups: DelegateGroups,
) -> InitialBound<K::Ordered>
where
    T: RadixTuning,
{
    let buckets = const { RadixSharedMemory::<K, T>::BUCKETS };
    // All possible ordered keys.
    let full_interval = KeyInterval { min: K::Ordered::BEST, max: K::ONES.zero_extended(), k };
    let source = delegate_groups.bound_source(k);
    let (batches, uses_bulk_copies) = (LoadBatches::for_range(range), range.segment().is_contiguous());
    let shift = full_interval.bucket_shift(buckets);
    let mut min_key = K::Ordered::WORST;
    // `total_order` is cheaper than `ordered`, and gives the same order except that −0.0 ≠ +0.0.
    // `from_total_order` below converts the result to ordered keys.
    let mut count_delegate = |tile: ThreadTile| {
        let mut best = K::Ordered::WORST;
        tile.for_each_key(|key, _| best = best.min(range.key_order.total_order(key)));
        group.increment_bucket(best.shr(shift).low_u32());
        min_key = min_key.min(best);
    };
    if const { T::STREAMS_CHUNKS } && source != BoundSource::None {
        let scope = if source == BoundSource::ResidentDelegates {
            ChunkScope::InitiallyStaged
        } else {
            ChunkScope::All
        };
        // SAFETY: all threads of the block are here, and `load::start` has ended with a block barrier.
        unsafe { range.for_each_streamed_tile_unrolled(scope, &mut count_delegate) };
    }
    let (mut start, mut batch) = (0, 0);
    while start < range.resident_keys {
        let end = (start + batches.keys_per_batch).min(range.resident_keys);
        if uses_bulk_copies {
            // SAFETY: `load::start` has started a bulk copy for this batch.
            unsafe { load::wait_for_batch(range, batch) };
        }
        if source != BoundSource::None {
            range.for_each_resident_tile(start, end, &mut count_delegate);
        }
        start = end;
        batch += 1;
    }
    if source == BoundSource::None {
        return InitialBound { interval: full_interval, source, expected_fit: ExpectedFit::Buffered };
    }
    if source != BoundSource::ResidentDelegates {
        range.for_each_nonresident_tile(&mut count_delegate);
    }
    // The unaligned keys at the ends of the segment have no delegate, but one of them may be the best key.
    if let Some((key, _)) = range.edge_item() {
        min_key = min_key.min(range.key_order.total_order(key));
    }
    let max_rankable = max_rankable_delegates::<K, T>(delegate_groups, source);
    // SAFETY: `source` is the same in the whole group, so all of its threads are here. Any source but `None`
    // has at least k delegates.
    let result = unsafe {
        group.merge_and_find_bucket(
            k,
            CountedItems::Delegates { max_rankable, min_key },
            HistogramMerge::PushAfterStart,
        )
    };
    let (min, max) = range
        .key_order
        .from_total_order(group.min_key(), full_interval.narrow_to_bucket(result.bucket, shift, k).max);
    let overflows = group.bucket_overflows_buffers();
    // Ranking writes the items in sorted order, so it is worth trying if the output must be sorted.
    let expected_fit = if destination.sorts_output() && result.outcome == RadixPassOutcome::Rankable {
        ExpectedFit::Rankable
    } else if overflows {
        ExpectedFit::Overflow
    } else {
        ExpectedFit::Buffered
    };
    InitialBound { interval: KeyInterval { min, max, k }, source, expected_fit }
}
