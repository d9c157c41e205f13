//! The selection of one segment.
//!
//! It finds a lower bound of the k-th key, gathers the keys at least as large, and selects the k best of
//! these.

use super::candidate::{SegmentCandidate, write_best};
use super::monotone::SortDirection;
use super::{bisection, counting, delegates, filter, group_maxima, key_sample, repeated_max, streamed};
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::io::output::{OutputBuffers, RowWriter, StridedValues};
use crate::cpu::ranks::SegmentRanks;
use crate::cpu::rules::SelectionRules;
use crate::cpu::runtime::scratch::{IndexedCandidate, KeyOnlyCandidate, RankWithScratch, SelectionScratch};
use crate::cpu::runtime::workers::SegmentWorkers;
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::mem;

/// In segments up to this length every key is a candidate: no bound is computed.
const MAX_LEN_WITHOUT_BOUND: usize = 64;

/// What is known of the k-th rank before the candidates are gathered.
#[derive(Clone, Copy, Debug)]
enum SegmentBound<R> {
    /// Nothing: every key is a candidate.
    Unknown,
    /// `bound` is the k-th largest delegate, hence at most the k-th rank. `has_many_ties`: more than k delegates
    /// are equal to it.
    FromDelegates { group_size: usize, bound: R, has_many_ties: bool },
    /// It is probably not above the k-th rank.
    FromSample { bound: R, slack: u32 },
}

/// How many candidates a bound has let pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GatherOutcome {
    /// It was above the k-th rank.
    TooFew,
    Enough,
    /// More than [`max_candidates`].
    TooMany,
}

/// The most candidates that are gathered without delegates. Only keys that mislead the sample give more.
pub(crate) const fn max_candidates(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(1 << 16)
}

/// Fills `indices` with those of the best keys. 1 ≤ `indices.len()` ≤ len ≤ 2^31 − 1.
pub(crate) fn select_indices<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    rules: SelectionRules,
    workers: SegmentWorkers,
    indices: &mut [u32],
) {
    let (SegmentRanks { keys, order, .. }, k) = (ranks, indices.len());
    let mut out = OutputBuffers::from_indices(indices);
    let mut sink = RowWriter { out: &mut out, keys, values: StridedValues::NONE, order };
    if !select_without_scratch(ranks, k, rules, &mut sink) {
        select_with_scratch(ranks, k, rules, workers, sink);
    }
}

/// Fills the front of `indices` with those of the best keys that are allowed, and returns their number. 1 ≤
/// `indices.len()` ≤ len ≤ 2^31 − 1.
pub(crate) fn select_allowed<K: Key<Ordered: RankWithScratch>>(
    allowed: AllowedKeys<'_, K>,
    rules: SelectionRules,
    workers: SegmentWorkers,
    indices: &mut [u32],
) -> usize {
    let (SegmentRanks { keys, order, .. }, k) = (allowed.ranks, indices.len());
    let mut out = OutputBuffers::from_indices(indices);
    let mut sink = RowWriter { out: &mut out, keys, values: StridedValues::NONE, order };
    K::Ordered::with_scratch(|scratch| streamed::select(scratch, allowed, k, rules, workers, &mut sink))
}

/// Selects few items, or all. Returns false if no method for these applies; the caller selects again and
/// overwrites the row.
#[inline(always)]
pub(crate) fn select_without_scratch<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    sink: &mut RowWriter<'_, '_, K>,
) -> bool {
    if k >= ranks.len() && !rules.sorts_by_key {
        sink.write_range(0, 0..ranks.len());
        return true;
    }
    repeated_max::select(ranks, k, rules, sink)
        || counting::select(ranks, k, rules, sink)
        || group_maxima::select(ranks, k, rules, sink)
}

/// Selects min(k, len) items, 1 ≤ k, 1 ≤ len ≤ 2^31 − 1.
pub(crate) fn select_with_scratch<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    sink: RowWriter<'_, '_, K>,
) {
    K::Ordered::with_scratch(|scratch| select_using_bound(scratch, ranks, k, rules, workers, sink));
}

fn select_using_bound<K: Key<Ordered: RankWithScratch>>(
    scratch: &mut SelectionScratch<K::Ordered>,
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    mut sink: RowWriter<'_, '_, K>,
) {
    let len = ranks.len();
    // Delegates bound up to a vector of sorted keys as tightly as others. In long segments they take less
    // time than the test for a run.
    let is_bounded_tightly = k <= delegates::lane_count::<K::Ordered>() && len / k >= 1024;
    if k < len
        && !is_bounded_tightly
        && let Some(run) = SortDirection::detect(ranks)
    {
        if run == SortDirection::Ascending && sink.can_write_from_ranks(ranks.rank(len - k)) {
            // Equal keys are the same to the bit, so it does not matter in which order they come.
            return sink.write_range_reversed(len - k..len);
        }
        let mut offset = 0;
        return run.select(ranks, k, rules.ties, |indices| {
            let count = indices.len();
            sink.write_range(offset, indices);
            offset += count;
        });
    }
    let mut bound = if k < len { find_bound(ranks, k, workers, scratch) } else { SegmentBound::Unknown };
    loop {
        let lowest = match bound {
            SegmentBound::Unknown => K::Ordered::ZERO,
            SegmentBound::FromDelegates { bound, .. } | SegmentBound::FromSample { bound, .. } => bound,
        };
        let gathered = if sink.can_write_from_ranks(lowest) {
            gather_and_write::<K, KeyOnlyCandidate<_>>(ranks, k, rules, workers, bound, scratch, &mut sink)
        } else {
            gather_and_write::<K, IndexedCandidate<_>>(ranks, k, rules, workers, bound, scratch, &mut sink)
        };
        match (gathered, bound) {
            (GatherOutcome::Enough, _) => return,
            (GatherOutcome::TooMany, _) => {
                // Their memory is not needed beside that of the next attempt.
                (scratch.indexed_candidates, scratch.key_only_candidates) = (Vec::new(), Vec::new());
                streamed::select(scratch, AllowedKeys::all(ranks), k, rules, workers, &mut sink);
                return;
            }
            (GatherOutcome::TooFew, SegmentBound::FromSample { slack, .. }) => {
                bound = bound_from_key_sample(ranks, k, slack + 2, scratch)
            }
            (GatherOutcome::TooFew, _) => bound = SegmentBound::Unknown,
        }
    }
}

fn find_bound<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    workers: SegmentWorkers,
    scratch: &mut SelectionScratch<K::Ordered>,
) -> SegmentBound<K::Ordered> {
    let len = ranks.len();
    if len <= MAX_LEN_WITHOUT_BOUND {
        return SegmentBound::Unknown;
    }
    let Some(group_size) = delegates::group_size::<K>(len, k) else {
        return bound_from_key_sample(ranks, k, 0, scratch);
    };
    delegates::collect(ranks, group_size, workers, &mut scratch.delegates);
    // There are at least 4k delegates.
    let (bound, has_many_ties) = bisection::kth_lower_bound(&scratch.delegates, k);
    SegmentBound::FromDelegates { group_size, bound, has_many_ties }
}

fn bound_from_key_sample<K: Key>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    slack: u32,
    scratch: &mut SelectionScratch<K::Ordered>,
) -> SegmentBound<K::Ordered> {
    match key_sample::estimate_bound(ranks, k, slack, &mut scratch.key_sample) {
        Some(bound) => SegmentBound::FromSample { bound, slack },
        None => SegmentBound::Unknown,
    }
}

/// Gathers the candidates, and writes the k best of them if they are [enough](GatherOutcome::Enough).
fn gather_and_write<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    bound: SegmentBound<K::Ordered>,
    scratch: &mut SelectionScratch<K::Ordered>,
    sink: &mut RowWriter<'_, '_, K>,
) -> GatherOutcome {
    let wanted = k.min(ranks.len());
    if matches!(bound, SegmentBound::Unknown) && ranks.len() > max_candidates(k) {
        return GatherOutcome::TooMany;
    }
    let mut candidates = mem::take(W::scratch_buffer(scratch));
    candidates.clear();
    gather_candidates(ranks, k, rules, workers, bound, &scratch.delegates, &mut candidates);
    let gathered = match bound {
        _ if candidates.len() < wanted => GatherOutcome::TooFew,
        SegmentBound::FromSample { .. } if candidates.len() > max_candidates(k) => GatherOutcome::TooMany,
        _ => GatherOutcome::Enough,
    };
    if gathered == GatherOutcome::Enough {
        write_best(&mut candidates, wanted, rules, workers, sink);
    }
    *W::scratch_buffer(scratch) = candidates;
    gathered
}

/// Appends the candidates: all keys above the bound, and at least as many of those equal to it as are
/// missing. Without a bound, all keys.
fn gather_candidates<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    bound: SegmentBound<K::Ordered>,
    delegates: &[K::Ordered],
    candidates: &mut Vec<W>,
) {
    match bound {
        SegmentBound::Unknown => candidates.extend((0..ranks.len()).map(|i| W::new(rules, ranks.rank(i), i))),
        SegmentBound::FromDelegates { group_size, bound, has_many_ties: false }
            if bound > K::Ordered::ZERO && delegates::is_second_pass_faster(ranks.len(), k, group_size) =>
        {
            filter::gather_above(
                ranks,
                K::Ordered::from_u64(bound.to_u64() - 1),
                usize::MAX,
                rules,
                workers,
                candidates,
            );
        }
        SegmentBound::FromDelegates { group_size, bound, has_many_ties: false } => {
            delegates::gather_at_least(ranks, group_size, delegates, bound, rules, candidates);
        }
        SegmentBound::FromDelegates { group_size, bound, has_many_ties: true } => {
            if bound < K::Ordered::ONES {
                let above = K::Ordered::from_u64(bound.to_u64() + 1);
                delegates::gather_at_least(ranks, group_size, delegates, above, rules, candidates);
            }
            // If fewer than k keys are above this lower bound, it is the k-th rank itself, and only ties are
            // missing.
            let missing = k.saturating_sub(candidates.len());
            delegates::for_each_tie(ranks, group_size, delegates, bound, missing, rules.ties, |i| {
                candidates.push(W::new(rules, bound, i));
            });
        }
        SegmentBound::FromSample { bound, .. } => {
            filter::gather_above(ranks, bound, max_candidates(k), rules, workers, candidates);
            let missing = k.saturating_sub(candidates.len());
            filter::for_each_equal(ranks, 0..ranks.len(), bound, missing, rules.ties, |i| {
                candidates.push(W::new(rules, bound, i));
            });
        }
    }
}
