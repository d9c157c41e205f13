//! Finds a lower bound on the k-th [rank](crate::cpu#ranks) from delegates, which suits a small k. The method
//! is that of Gaihre et al., "Dr. Top-k" (SC '21).
//!
//! The keys are divided into groups, and a group's largest rank is its *delegate*. The k-th largest delegate
//! is a valid bound for any input, because k groups each hold a key that is at least as large. Fewer than k
//! groups hold a key above it. Only the groups whose delegate reaches the bound are read again, unless they
//! make up so much of the segment that a second pass over all keys is faster.
//!
//! The segment is viewed as a matrix with [`lane_count`] keys per row, and `group_size` consecutive rows form
//! a *chunk*. Each column of a chunk is one group, so the delegates are lane-wise maxima of vectors. The rows
//! after the last full chunk form a *partial chunk*, and each key after the last full row is its own
//! delegate.

use super::candidate::SegmentCandidate;
use super::filter::for_each_equal;
use crate::cpu::ranks::{KEYS_PER_BLOCK, RankOrder, SegmentRanks};
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, Prefetcher};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::key::{Key, RankBits};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;

/// Returns the number of keys in 64 bytes, which are processed as one vector.
pub(crate) const fn lane_count<R: RankBits>() -> usize {
    64 / size_of::<R>()
}

/// With smaller groups, delegates cost more than they save, and a sample is the better way to find a bound.
const MIN_GROUP_SIZE: usize = 8;

/// From this segment size on, a sample and one pass take less time than delegates, if those would need a
/// [second pass](is_second_pass_faster).
const MIN_BYTES_FOR_KEY_SAMPLE: usize = 64 << 10;

/// Returns the number of keys per group, or `None` if a [sample](super::key_sample) is faster than delegates.
///
/// More delegates take longer to select from, whereas larger groups take longer to read again. √(k·len)
/// delegates balance the two costs. There are always at least 4k delegates, to keep the bound tight: about
/// 1.1 × k random keys then pass it.
pub(crate) const fn group_size<K>(len: usize, k: usize) -> Option<usize> {
    let balanced_count = ((k as u64) * (len as u64)).isqrt() as usize;
    let delegate_count = if balanced_count / 4 >= k { balanced_count } else { k.saturating_mul(4) };
    let Some(size @ MIN_GROUP_SIZE..) = len.checked_div(delegate_count) else { return None };
    let is_long = len >= MIN_BYTES_FOR_KEY_SAMPLE / size_of::<K>();
    if is_long && is_second_pass_faster(len, k, size) { None } else { Some(size) }
}

/// Returns whether a second vectorised pass over all `len` keys is faster than reading `k` groups again, one
/// key at a time.
pub(crate) const fn is_second_pass_faster(len: usize, k: usize, group_size: usize) -> bool {
    k.saturating_mul(group_size) > len / 16
}

/// How a segment is divided into chunks and groups, as described in [the module's documentation](self).
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelegateLayout {
    len: usize,
    lanes: usize,
    group_size: usize,
    /// The number of chunks that have `group_size` rows.
    full_chunks: usize,
    /// The number of rows after the last full chunk.
    partial_chunk_rows: usize,
}

impl DelegateLayout {
    pub(crate) const fn new<R: RankBits>(len: usize, group_size: usize) -> Self {
        let lanes = lane_count::<R>();
        let full_chunks = len / (group_size * lanes);
        Self {
            len,
            lanes,
            group_size,
            full_chunks,
            partial_chunk_rows: (len - full_chunks * group_size * lanes) / lanes,
        }
    }

    /// Returns the number of delegates, which is at least `len / group_size`.
    pub(crate) const fn delegate_count(self) -> usize {
        self.full_chunk_delegates() + self.partial_chunk_delegates() + self.len % self.lanes
    }

    const fn full_chunk_delegates(self) -> usize {
        self.full_chunks * self.lanes
    }

    const fn partial_chunk_delegates(self) -> usize {
        if self.partial_chunk_rows > 0 { self.lanes } else { 0 }
    }

    const fn full_chunk_keys(self) -> usize {
        self.full_chunks * self.group_size * self.lanes
    }

    /// Returns the index of the first key in a delegate's group, and the number of keys in that group. The
    /// keys are [`lane_count`] apart.
    #[inline(always)]
    fn group_start_and_len(self, delegate: usize) -> (usize, usize) {
        let Self { len, lanes, group_size, .. } = self;
        if delegate < self.full_chunk_delegates() {
            (delegate / lanes * group_size * lanes + delegate % lanes, group_size)
        } else if delegate < self.full_chunk_delegates() + self.partial_chunk_delegates() {
            (self.full_chunk_keys() + delegate - self.full_chunk_delegates(), self.partial_chunk_rows)
        } else {
            (len - (self.delegate_count() - delegate), 1)
        }
    }
}

/// Replaces the contents of `out` with the delegates of a segment.
pub(crate) fn collect<K: Key>(
    ranks: SegmentRanks<'_, K>,
    group_size: usize,
    workers: SegmentWorkers,
    out: &mut Vec<K::Ordered>,
) {
    match size_of::<K::Ordered>() {
        1 => collect_with_lanes::<K, 64>(ranks, group_size, workers, out),
        2 => collect_with_lanes::<K, 32>(ranks, group_size, workers, out),
        4 => collect_with_lanes::<K, 16>(ranks, group_size, workers, out),
        _ => collect_with_lanes::<K, 8>(ranks, group_size, workers, out),
    }
}

/// Implements [`collect`], with [`lane_count`] as the constant `W`.
fn collect_with_lanes<K: Key, const W: usize>(
    ranks: SegmentRanks<'_, K>,
    group_size: usize,
    workers: SegmentWorkers,
    out: &mut Vec<K::Ordered>,
) {
    let layout = DelegateLayout::new::<K::Ordered>(ranks.len(), group_size);
    debug_assert_eq!(W, layout.lanes);
    out.clear();
    out.resize(layout.full_chunk_delegates() + layout.partial_chunk_delegates(), K::Ordered::ZERO);
    let (full_chunks_out, partial_chunk_out) = out.split_at_mut(layout.full_chunk_delegates());
    if workers == SegmentWorkers::Pool {
        // Each task takes about 2^16 keys, which is enough to be worth a task, and few enough to balance the
        // load.
        let chunks_per_stripe = ((1 << 16) / (group_size * W)).max(1);
        parallel::for_each_chunk(full_chunks_out, chunks_per_stripe * W, |stripe, out| {
            let start = stripe * chunks_per_stripe * group_size * W;
            dispatch(GroupMaximaOp::<K, W> { ranks, rows: group_size, start, out });
        });
    } else {
        dispatch(GroupMaximaOp::<K, W> { ranks, rows: group_size, start: 0, out: full_chunks_out });
    }
    let rows = layout.partial_chunk_rows;
    let start = layout.full_chunk_keys();
    dispatch(GroupMaximaOp::<K, W> { ranks, rows, start, out: partial_chunk_out });
    out.extend(ranks.iter_range(ranks.len() - ranks.len() % W..ranks.len()));
}

/// Fills `out` with the lane-wise maxima of consecutive chunks, `W` maxima per chunk. Each chunk has `rows`
/// rows of `W` keys, and the first chunk begins at key `start`.
pub(crate) struct GroupMaximaOp<'a, K: Key, const W: usize> {
    pub(crate) ranks: SegmentRanks<'a, K>,
    pub(crate) rows: usize,
    pub(crate) start: usize,
    pub(crate) out: &'a mut [K::Ordered],
}

impl<K: Key, const W: usize> SimdOp for GroupMaximaOp<'_, K, W> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { ranks, rows, mut start, out } = self;
        for out in out.as_chunks_mut::<W>().0 {
            let mut largest = ranks.load_block::<W>(start);
            for row in 1..rows {
                let row_ranks = ranks.load_block::<W>(start + row * W);
                ranks.prefetch_ahead(start + row * W, W);
                for lane in 0..W {
                    largest[lane] = largest[lane].vectorizable_max(row_ranks[lane]);
                }
                // This optimisation barrier stops LLVM from vectorising across rows, which would load the
                // keys one by one.
                core::hint::black_box(());
            }
            out.copy_from_slice(&largest);
            start += rows * W;
        }
    }
}

/// Appends every key whose rank is at least `bound` to `out`, in no particular order. `delegates` must come
/// from [`collect`].
pub(crate) fn gather_at_least<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    group_size: usize,
    delegates: &[K::Ordered],
    bound: K::Ordered,
    rules: SelectionRules,
    out: &mut Vec<W>,
) {
    dispatch(GatherAtLeastOp { ranks, group_size, delegates, bound, rules, out });
}

/// The loop of [`gather_at_least`]. It skips each group whose delegate is below the bound.
struct GatherAtLeastOp<'a, K: Key, W> {
    ranks: SegmentRanks<'a, K>,
    group_size: usize,
    delegates: &'a [K::Ordered],
    bound: K::Ordered,
    rules: SelectionRules,
    out: &'a mut Vec<W>,
}

impl<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>> SimdOp for GatherAtLeastOp<'_, K, W> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, group_size, delegates, bound, rules, out } = self;
        let layout = DelegateLayout::new::<K::Ordered>(ranks.len(), group_size);
        let delegates = SegmentRanks::new(delegates, RankOrder::IDENTITY);
        // Each key of a group is in a different cache line, so each step prefetches as many lines as are read
        // for one group.
        let mut prefetcher = Prefetcher::new(ranks.upcoming_keys, group_size * CACHE_LINE_BYTES);
        for block in (0..delegates.len()).step_by(KEYS_PER_BLOCK) {
            let mut groups_to_read = delegates.bitmask(simd, block, RankPredicate::AtLeast(bound));
            while groups_to_read != 0 {
                let (first, rows) =
                    layout.group_start_and_len(block + groups_to_read.trailing_zeros() as usize);
                let index = |row| first + row * lane_count::<K::Ordered>();
                prefetcher.step();
                // Collect a bitmask instead of branching on each key. Usually exactly one key of a group
                // passes, and the branch predictor can learn that count, but not which key it is.
                for start in (0..rows).step_by(KEYS_PER_BLOCK) {
                    let mut passed = 0u64;
                    for row in (start..rows.min(start + KEYS_PER_BLOCK)).rev() {
                        passed = passed << 1 | u64::from(ranks.rank(index(row)) >= bound);
                    }
                    while passed != 0 {
                        let i = index(start + passed.trailing_zeros() as usize);
                        out.push(W::new(rules, ranks.rank(i), i));
                        passed &= passed - 1;
                    }
                }
                groups_to_read &= groups_to_read - 1;
            }
        }
    }
}

/// Calls `found` with the indices of up to `needed` keys whose rank equals `bound`, starting at the end of
/// the segment that `ties` prefers. `delegates` must come from [`collect`].
pub(crate) fn for_each_tie<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    group_size: usize,
    delegates: &[K::Ordered],
    bound: K::Ordered,
    needed: usize,
    ties: PreferredTies,
    mut found: impl FnMut(usize),
) {
    let layout = DelegateLayout::new::<K::Ordered>(ranks.len(), group_size);
    let chunk_keys = group_size * layout.lanes;
    let mut remaining = needed;
    let mut visit =
        |keys: Range<usize>| remaining -= for_each_equal(ranks, keys, bound, remaining, ties, &mut found);
    let tail = layout.full_chunk_keys()..ranks.len();
    // A chunk can hold a tie only if one of its delegates reaches the bound.
    let visit_chunk = |chunk: usize, visit: &mut dyn FnMut(Range<usize>)| {
        let delegates = &delegates[chunk * layout.lanes..(chunk + 1) * layout.lanes];
        if delegates.iter().fold(false, |any, &delegate| any | (delegate >= bound)) {
            visit(chunk * chunk_keys..(chunk + 1) * chunk_keys);
        }
    };
    match ties {
        PreferredTies::First => {
            (0..layout.full_chunks).for_each(|chunk| visit_chunk(chunk, &mut visit));
            visit(tail);
        }
        PreferredTies::Last => {
            visit(tail);
            (0..layout.full_chunks).rev().for_each(|chunk| visit_chunk(chunk, &mut visit));
        }
    }
}
