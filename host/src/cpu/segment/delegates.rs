//! A bound for a small k: a delegate for each group of keys bounds the k-th key from below.
//!
//! The largest key of a group stands for it. The k-th largest of these delegates is a lower bound of the k-th
//! largest key, whatever the keys are: k groups hold a key at least as large. Fewer than k groups hold a key
//! above it. Only these groups, and those whose delegate equals the bound, are read again; if they are a
//! large part of the segment, all keys are. After the delegate-centric top-k of Gaihre et al. ("Dr. Top-k",
//! SC '21).
//!
//! A chunk is `group` blocks of [`lanes`] neighbouring keys; lane `l` of all its blocks is one group, so that
//! taking the maxima is plain vector arithmetic. The blocks behind the last whole chunk are a chunk of fewer
//! rows, and the keys behind the last whole block stand for themselves.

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

/// Keys that one vector step takes: 64 bytes of them.
pub(crate) const fn lane_count<R: RankBits>() -> usize {
    64 / size_of::<R>()
}

/// Fewer keys a group than this save less than delegates cost; a sample bounds the k-th key better then.
const MIN_GROUP_SIZE: usize = 8;

/// From this size of a segment on, one pass after a sample takes less time than two passes with delegates.
const MIN_BYTES_FOR_KEY_SAMPLE: usize = 64 << 10;

/// Keys per group; `None` if a [sample](super::sample) is faster.
///
/// More delegates cost more to select from, larger groups cost more to search again: √(k·len) delegates
/// balance the two. At least 4k of them keep the bound tight: on random keys it then lets about 1.1 k keys
/// through.
pub(crate) const fn group_size<K>(len: usize, k: usize) -> Option<usize> {
    let balanced = ((k as u64) * (len as u64)).isqrt() as usize;
    let delegates = if balanced / 4 >= k { balanced } else { k.saturating_mul(4) };
    let Some(group @ MIN_GROUP_SIZE..) = len.checked_div(delegates) else { return None };
    let is_long = len >= MIN_BYTES_FOR_KEY_SAMPLE / size_of::<K>();
    if is_long && is_second_pass_faster(len, k, group) { None } else { Some(group) }
}

/// Whether reading `k` groups again, key by key, takes longer than a second pass over all `len` keys with
/// vectors.
pub(crate) const fn is_second_pass_faster(len: usize, k: usize, group: usize) -> bool {
    k.saturating_mul(group) > len / 16
}

/// Where the groups of a segment lie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DelegateLayout {
    len: usize,
    lanes: usize,
    group_size: usize,
    /// Chunks of `group` rows.
    full_chunks: usize,
    /// Rows of the chunk behind them.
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

    /// The number of delegates: at least len / group.
    pub(crate) const fn delegate_count(self) -> usize {
        self.full_chunk_delegates() + self.partial_chunk_delegates() + self.len % self.lanes
    }

    const fn full_chunk_delegates(self) -> usize {
        self.full_chunks * self.lanes
    }

    const fn partial_chunk_delegates(self) -> usize {
        if self.partial_chunk_rows > 0 { self.lanes } else { 0 }
    }

    /// The keys in whole chunks.
    const fn full_chunk_keys(self) -> usize {
        self.full_chunks * self.group_size * self.lanes
    }

    /// The first key that delegate `d` stands for, and their number. They are [`lanes`] apart.
    #[inline(always)]
    fn group_start_and_len(self, d: usize) -> (usize, usize) {
        let Self { len, lanes, group_size, .. } = self;
        if d < self.full_chunk_delegates() {
            (d / lanes * group_size * lanes + d % lanes, group_size)
        } else if d < self.full_chunk_delegates() + self.partial_chunk_delegates() {
            (self.full_chunk_keys() + d - self.full_chunk_delegates(), self.partial_chunk_rows)
        } else {
            (len - (self.delegate_count() - d), 1)
        }
    }
}

/// Fills `out` with the delegates of a segment.
pub(crate) fn collect<K: Key>(
    ranks: SegmentRanks<'_, K>,
    group: usize,
    workers: SegmentWorkers,
    out: &mut Vec<K::Ordered>,
) {
    match size_of::<K::Ordered>() {
        1 => collect_with_lanes::<K, 64>(ranks, group, workers, out),
        2 => collect_with_lanes::<K, 32>(ranks, group, workers, out),
        4 => collect_with_lanes::<K, 16>(ranks, group, workers, out),
        _ => collect_with_lanes::<K, 8>(ranks, group, workers, out),
    }
}

fn collect_with_lanes<K: Key, const W: usize>(
    ranks: SegmentRanks<'_, K>,
    group: usize,
    workers: SegmentWorkers,
    out: &mut Vec<K::Ordered>,
) {
    let layout = DelegateLayout::new::<K::Ordered>(ranks.len(), group);
    debug_assert_eq!(W, layout.lanes);
    out.clear();
    out.resize(layout.full_chunk_delegates() + layout.partial_chunk_delegates(), K::Ordered::ZERO);
    let (whole, short) = out.split_at_mut(layout.full_chunk_delegates());
    if workers == SegmentWorkers::Pool {
        // Stripes of about 2^16 keys: long enough to be worth a task, short enough to balance.
        let chunks_per_stripe = ((1 << 16) / (group * W)).max(1);
        parallel::for_each_chunk(whole, chunks_per_stripe * W, |stripe, out| {
            let start = stripe * chunks_per_stripe * group * W;
            dispatch(GroupMaximaOp::<K, W> { ranks, rows: group, start, out });
        });
    } else {
        dispatch(GroupMaximaOp::<K, W> { ranks, rows: group, start: 0, out: whole });
    }
    let (rows, start) = (layout.partial_chunk_rows, layout.full_chunk_keys());
    dispatch(GroupMaximaOp::<K, W> { ranks, rows, start, out: short });
    out.extend(ranks.iter_range(ranks.len() - ranks.len() % W..ranks.len()));
}

/// Takes the lane-wise maxima of chunks of `rows` rows from key `start` on, as many as `out` has room for.
///
/// A type, as a closure is not always inlined into the code for the vector unit.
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
                let block = ranks.load_block::<W>(start + row * W);
                ranks.prefetch_ahead(start + row * W, W);
                for lane in 0..W {
                    largest[lane] = largest[lane].vectorizable_max(block[lane]);
                }
                // Otherwise LLVM makes vectors of a lane's keys in several rows, which it has to gather one
                // by one.
                core::hint::black_box(());
            }
            out.copy_from_slice(&largest);
            start += rows * W;
        }
    }
}

/// Appends every key of at least `bound`, given the delegates that [`collect`] filled, in no particular
/// order.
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

/// The work of [`gather_at_least`]: if a delegate is below the bound, so is its whole group.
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
        // Each key of a group lies in a different cache line. A step prefetches as many lines as a group
        // reads.
        let mut prefetcher = Prefetcher::new(ranks.upcoming_keys, group_size * CACHE_LINE_BYTES);
        for block in (0..delegates.len()).step_by(KEYS_PER_BLOCK) {
            let mut reached = delegates.bitmask(simd, block, RankPredicate::AtLeast(bound));
            while reached != 0 {
                let (first, rows) = layout.group_start_and_len(block + reached.trailing_zeros() as usize);
                let index = |row| first + row * lane_count::<K::Ordered>();
                prefetcher.step();
                // Usually one key of a group passes. The processor predicts that, but would not predict
                // which.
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
                reached &= reached - 1;
            }
        }
    }
}

/// Calls `found` with `wanted` of the keys equal to `bound`, as `ties` says.
pub(crate) fn for_each_tie<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    group: usize,
    delegates: &[K::Ordered],
    bound: K::Ordered,
    wanted: usize,
    ties: PreferredTies,
    mut found: impl FnMut(usize),
) {
    let layout = DelegateLayout::new::<K::Ordered>(ranks.len(), group);
    let chunk_keys = group * layout.lanes;
    let mut left = wanted;
    let mut visit = |keys: Range<usize>| left -= for_each_equal(ranks, keys, bound, left, ties, &mut found);
    let tail = layout.full_chunk_keys()..ranks.len();
    // A chunk none of whose delegates reaches the bound holds no tie.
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
