//! Bounds the k-th key before the first radix pass, by the best key of each small group of keys (the
//! group-maxima prefilter of "Dr. Top-k").
//!
//! The best key of such a group is its *delegate*. (The type [`Group`] is something else: the thread blocks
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
use super::group::Group;
use super::histogram::Merge;
use super::load::{self, Batches};
use super::memory::Memory;
use super::pass_result::{Counted, Outcome};
use super::ranking;
use super::ring::Visit;
use super::tile::ThreadTile;
use super::tuning::Tuning;
use crate::primitives::interval::KeyInterval;
use crate::primitives::ordered_key::{Key, OrderedKey};
use cluster_topk_abi::partition::{Bound, KeyGroups};

/// What is known of the k-th key before the first pass over keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start<W> {
    /// The interval that holds it. After [`Bound::InSharedMemory`] the k-th key can also be better than the
    /// whole interval.
    pub(super) interval: KeyInterval<W>,
    /// What bounded it.
    pub(super) bound: Bound,
    /// Where the keys within the bound are expected to fit.
    pub(super) expected: Expected,
}

/// Where the keys within a bound are expected to fit, going by the number of delegates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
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
fn max_rankable<K: Key, T: Tuning>(key_groups: KeyGroups, bound: Bound) -> u32 {
    let max = const {
        let max = ranking::max_after_bound::<K, T>();
        // Keys that can be ranked fit the candidate buffers, too.
        assert!(max <= T::POLICY.list_capacity);
        max
    };
    if bound == Bound::InSharedMemory { key_groups.scaled_to_stages(max) } else { max }
}

/// Waits for the load, and counts the delegates on the way if these bound the k-th key well.
///
/// # Safety
///
/// All threads of the group call it together, after [`load::start`]; 0 < `k` < number of keys.
#[inline(always)]
pub(super) unsafe fn find<K: Key, T>(
    range: &ChunkRange<'_, K, T>,
    group: &Group<K, T>,
    destination: &Destination<K, T>,
    k: u32,
    key_groups: KeyGroups,
) -> Start<K::Ordered>
where
    T: Tuning,
{
    let buckets = const { Memory::<K, T>::BUCKETS };
    let all = KeyInterval { least: K::Ordered::BEST, greatest: K::ONES.widened(), k };
    let bound = key_groups.bound(k);
    let (batches, is_bulk) = (Batches::of(range), range.segment().is_contiguous());
    let shift = all.shift(buckets);
    let mut least = K::Ordered::WORST;
    let mut count_delegate = |tile: ThreadTile| {
        let mut best = K::Ordered::WORST;
        tile.each(|key, _| best = best.min(range.key_order.total_order(key)));
        group.count(best.shr(shift).low());
        least = least.min(best);
    };
    if const { T::STREAMS } && bound != Bound::None {
        let visit = if bound == Bound::InSharedMemory { Visit::FirstWave } else { Visit::All };
        // SAFETY: the caller's promise, and the load's barrier of the block.
        unsafe { range.each_streamed_unrolled(visit, &mut count_delegate) };
    }
    let (mut at, mut batch) = (0, 0);
    while at < range.resident {
        let end = (at + batches.keys).min(range.resident);
        if is_bulk {
            // SAFETY: the load has been started.
            unsafe { load::wait(range, batch) };
        }
        if bound != Bound::None {
            range.each_resident(at, end, &mut count_delegate);
        }
        at = end;
        batch += 1;
    }
    if bound == Bound::None {
        return Start { interval: all, bound, expected: Expected::Buffered };
    }
    if bound != Bound::InSharedMemory {
        range.each_overflow(&mut count_delegate);
    }
    if let Some((key, _)) = range.edge() {
        least = least.min(range.key_order.total_order(key));
    }
    let rankable = max_rankable::<K, T>(key_groups, bound);
    // SAFETY: the branch is the same in the whole group, and there are at least k delegates.
    let result = unsafe { group.resolve(k, Counted::Delegates { rankable, least }, Merge::PushAfterStart) };
    let (least, greatest) =
        range.key_order.from_total_order(group.least(), all.narrowed(result.bucket, shift, k).greatest);
    let overflows = group.overflows();
    // Ranking writes the items in order, so it is worth a try if that is wanted.
    let expected = if destination.sorts() && result.outcome == Outcome::Rankable {
        Expected::Rankable
    } else if overflows {
        Expected::Overflow
    } else {
        Expected::Buffered
    };
    Start { interval: KeyInterval { least, greatest, k }, bound, expected }
}
