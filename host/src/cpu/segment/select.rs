//! The entry points for selecting from one segment, and the general method.
//!
//! The general method finds a lower bound on the k-th [rank](crate::cpu#ranks), gathers the candidates that
//! reach the bound, and selects the k best candidates.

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

/// In segments up to this length, no bound is computed, and every key is a candidate.
const MAX_LEN_WITHOUT_BOUND: usize = 64;

/// What is known about the k-th rank before the candidates are gathered.
#[derive(Clone, Copy, Debug)]
enum SegmentBound<R> {
    /// There is no bound, so every key is a candidate.
    Unknown,
    /// At least k [`delegates`] reach `bound`, so it is certain to be at most the k-th rank. `has_many_ties`
    /// is set if more than k delegates equal the bound.
    FromDelegates { group_size: usize, bound: R, has_many_ties: bool },
    /// `bound` is an estimate that is probably at most the k-th rank. `slack` is the argument that
    /// [`key_sample::estimate_bound`] was called with.
    FromSample { bound: R, slack: u32 },
}

/// Whether a bound produced a usable number of candidates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GatherOutcome {
    /// Fewer than k keys passed, so the bound was above the k-th rank.
    TooFew,
    Enough,
    /// More than [`max_candidates`] keys passed, or there is no bound and the segment has more keys than
    /// that.
    TooMany,
}

/// Returns the number of candidates above which a selection falls back to [`streamed`]. With a bound from a
/// sample, that happens only if the sample is misleading. The limit does not apply to a bound from delegates.
pub(crate) const fn max_candidates(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(1 << 16)
}

/// Fills `indices` with the indices of the best keys. Requires 1 ≤ `indices.len()` ≤ `ranks.len()` < 2^31.
pub(crate) fn select_indices<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    rules: SelectionRules,
    workers: SegmentWorkers,
    indices: &mut [u32],
) {
    let SegmentRanks { keys, order, .. } = ranks;
    let k = indices.len();
    let mut out = OutputBuffers::from_indices(indices);
    let mut writer = RowWriter { out: &mut out, keys, values: StridedValues::NONE, order };
    if !select_without_scratch(ranks, k, rules, &mut writer) {
        select_with_scratch(ranks, k, rules, workers, writer);
    }
}

/// Writes the indices of the best allowed keys to the start of `indices`, and returns how many it wrote.
/// Requires 1 ≤ `indices.len()` ≤ `allowed.ranks.len()` < 2^31.
pub(crate) fn select_allowed<K: Key<Ordered: RankWithScratch>>(
    allowed: AllowedKeys<'_, K>,
    rules: SelectionRules,
    workers: SegmentWorkers,
    indices: &mut [u32],
) -> usize {
    let SegmentRanks { keys, order, .. } = allowed.ranks;
    let k = indices.len();
    let mut out = OutputBuffers::from_indices(indices);
    let mut writer = RowWriter { out: &mut out, keys, values: StridedValues::NONE, order };
    K::Ordered::with_scratch(|scratch| streamed::select(scratch, allowed, k, rules, workers, &mut writer))
}

/// Tries the methods that need no scratch memory. They handle short segments, and calls that select all keys
/// without sorting them.
///
/// Returns false if none of them applies. The row may then be partly written, and the caller must overwrite
/// it with [`select_with_scratch`].
#[inline(always)]
pub(crate) fn select_without_scratch<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    writer: &mut RowWriter<'_, '_, K>,
) -> bool {
    if k >= ranks.len() && !rules.sorts_by_key {
        writer.write_range(0, 0..ranks.len());
        return true;
    }
    repeated_max::select(ranks, k, rules, writer)
        || counting::select(ranks, k, rules, writer)
        || group_maxima::select(ranks, k, rules, writer)
}

/// Writes the min(`k`, `ranks.len()`) best items of any segment. Requires `k` ≥ 1 and 1 ≤ `ranks.len()` <
/// 2^31.
pub(crate) fn select_with_scratch<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    writer: RowWriter<'_, '_, K>,
) {
    K::Ordered::with_scratch(|scratch| select_using_bound(scratch, ranks, k, rules, workers, writer));
}

/// Runs the general method, and retries with a lower estimate until enough keys pass. A segment that is
/// already sorted may need no bound, and one with too many candidates goes to [`streamed`].
fn select_using_bound<K: Key<Ordered: RankWithScratch>>(
    scratch: &mut SelectionScratch<K::Ordered>,
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    mut writer: RowWriter<'_, '_, K>,
) {
    let len = ranks.len();
    // If k is at most the number of lanes, delegates give as tight a bound for sorted keys as for any others.
    // In a long segment they also take less time than testing whether it is sorted, so that test is skipped.
    let prefers_delegates = k <= delegates::lane_count::<K::Ordered>() && len / k >= 1024;
    if k < len
        && !prefers_delegates
        && let Some(direction) = SortDirection::detect(ranks)
    {
        if direction == SortDirection::Ascending && writer.can_write_from_ranks(ranks.rank(len - k)) {
            // No indices are written and equal keys have identical bits here, so reversing their order
            // changes nothing.
            return writer.write_range_reversed(len - k..len);
        }
        let mut slot = 0;
        return direction.select(ranks, k, rules.ties, |indices| {
            let count = indices.len();
            writer.write_range(slot, indices);
            slot += count;
        });
    }
    let mut bound = if k < len { find_bound(ranks, k, workers, scratch) } else { SegmentBound::Unknown };
    loop {
        let min_rank = match bound {
            SegmentBound::Unknown => K::Ordered::ZERO,
            SegmentBound::FromDelegates { bound, .. } | SegmentBound::FromSample { bound, .. } => bound,
        };
        let outcome = if writer.can_write_from_ranks(min_rank) {
            gather_and_write::<K, KeyOnlyCandidate<_>>(ranks, k, rules, workers, bound, scratch, &mut writer)
        } else {
            gather_and_write::<K, IndexedCandidate<_>>(ranks, k, rules, workers, bound, scratch, &mut writer)
        };
        match (outcome, bound) {
            (GatherOutcome::Enough, _) => return,
            (GatherOutcome::TooMany, _) => {
                // Free the candidates, so that they and the streamed pass do not hold memory at the same
                // time.
                (scratch.indexed_candidates, scratch.key_only_candidates) = (Vec::new(), Vec::new());
                streamed::select(scratch, AllowedKeys::all(ranks), k, rules, workers, &mut writer);
                return;
            }
            (GatherOutcome::TooFew, SegmentBound::FromSample { slack, .. }) => {
                bound = bound_from_key_sample(ranks, k, slack + 2, scratch)
            }
            (GatherOutcome::TooFew, _) => bound = SegmentBound::Unknown,
        }
    }
}

/// Computes a first bound for a segment of more than `k` keys, by the method that suits its length and `k`.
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
    // `group_size` ensures that there are at least 4k delegates, so the k-th one exists.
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

/// Gathers the candidates. If the outcome is [`GatherOutcome::Enough`], it also writes the k best of them.
fn gather_and_write<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    bound: SegmentBound<K::Ordered>,
    scratch: &mut SelectionScratch<K::Ordered>,
    writer: &mut RowWriter<'_, '_, K>,
) -> GatherOutcome {
    let item_count = k.min(ranks.len());
    if matches!(bound, SegmentBound::Unknown) && ranks.len() > max_candidates(k) {
        return GatherOutcome::TooMany;
    }
    let mut candidates = mem::take(W::scratch_buffer(scratch));
    candidates.clear();
    gather_candidates(ranks, k, rules, workers, bound, &scratch.delegates, &mut candidates);
    let outcome = match bound {
        _ if candidates.len() < item_count => GatherOutcome::TooFew,
        SegmentBound::FromSample { .. } if candidates.len() > max_candidates(k) => GatherOutcome::TooMany,
        _ => GatherOutcome::Enough,
    };
    if outcome == GatherOutcome::Enough {
        write_best(&mut candidates, item_count, rules, workers, writer);
    }
    *W::scratch_buffer(scratch) = candidates;
    outcome
}

/// Appends all keys above the bound to `candidates`, and at least enough keys equal to the bound to make up
/// `k`, if there are that many. Without a bound, it appends all keys.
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
            // The keys that reach the bound are those above `bound - 1`.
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
                let next_rank = K::Ordered::from_u64(bound.to_u64() + 1);
                delegates::gather_at_least(ranks, group_size, delegates, next_rank, rules, candidates);
            }
            // If fewer than k keys are above a valid bound, the bound is the k-th rank itself, and ties fill
            // the remaining slots.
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
