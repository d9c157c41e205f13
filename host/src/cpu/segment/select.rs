//! The selection of one segment.
//!
//! It finds a lower bound of the k-th key, gathers the keys at least as large, and selects the k best of
//! these.

use super::candidate::{Candidate, write_best};
use super::monotone::Run;
use super::{bisection, counting, delegates, few, filter, sample, short, streamed};
use crate::cpu::io::eligible::allowed::Allowed;
use crate::cpu::io::output::{RowSink, RowsOut, StridedValues};
use crate::cpu::ranks::Ranks;
use crate::cpu::rules::Rules;
use crate::cpu::runtime::scratch::{Indexed, KeyOnly, Pooled, Scratch};
use crate::cpu::runtime::workers::Workers;
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::mem;

/// In segments up to this length every key is a candidate: no bound is computed.
const SHORT: usize = 64;

/// What is known of the k-th rank before the candidates are gathered.
#[derive(Clone, Copy, Debug)]
enum Bound<R> {
    /// Nothing: every key is a candidate.
    Unknown,
    /// `bound` is the k-th largest delegate, hence at most the k-th rank. `many_ties`: more than k delegates
    /// are equal to it.
    Delegates { group: usize, bound: R, many_ties: bool },
    /// It is probably not above the k-th rank.
    Guessed { bound: R, slack: u32 },
}

/// How many candidates a bound has let pass.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gathered {
    /// It was above the k-th rank.
    TooFew,
    Enough,
    /// More than [`most_candidates`].
    TooMany,
}

/// The most candidates that are gathered without delegates. Only keys that mislead the sample give more.
pub(crate) const fn most_candidates(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(1 << 16)
}

/// Fills `indices` with those of the best keys. 1 ≤ `indices.len()` ≤ len ≤ 2^31 − 1.
pub(crate) fn select_indices<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    rules: Rules,
    workers: Workers,
    indices: &mut [u32],
) {
    let (Ranks { keys, order, .. }, k) = (ranks, indices.len());
    let mut out = RowsOut::of_indices(indices);
    let mut sink = RowSink { out: &mut out, keys, values: StridedValues::NONE, order };
    if !select_without_scratch(ranks, k, rules, &mut sink) {
        select_with_scratch(ranks, k, rules, workers, sink);
    }
}

/// Fills the front of `indices` with those of the best keys that are allowed, and returns their number. 1 ≤
/// `indices.len()` ≤ len ≤ 2^31 − 1.
pub(crate) fn select_allowed<K: Key<Ordered: Pooled>>(
    allowed: Allowed<'_, K>,
    rules: Rules,
    workers: Workers,
    indices: &mut [u32],
) -> usize {
    let (Ranks { keys, order, .. }, k) = (allowed.ranks, indices.len());
    let mut out = RowsOut::of_indices(indices);
    let mut sink = RowSink { out: &mut out, keys, values: StridedValues::NONE, order };
    K::Ordered::with_scratch(|scratch| streamed::select(scratch, allowed, k, rules, workers, &mut sink))
}

/// Selects few items, or all. Returns false if no method for these applies; the caller selects again and
/// overwrites the row.
#[inline(always)]
pub(crate) fn select_without_scratch<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    sink: &mut RowSink<'_, '_, K>,
) -> bool {
    if k >= ranks.len() && !rules.ordered {
        sink.items(0, 0..ranks.len());
        return true;
    }
    few::select(ranks, k, rules, sink)
        || counting::select(ranks, k, rules, sink)
        || short::select(ranks, k, rules, sink)
}

/// Selects min(k, len) items, 1 ≤ k, 1 ≤ len ≤ 2^31 − 1.
pub(crate) fn select_with_scratch<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
    sink: RowSink<'_, '_, K>,
) {
    K::Ordered::with_scratch(|scratch| select_with(scratch, ranks, k, rules, workers, sink));
}

fn select_with<K: Key<Ordered: Pooled>>(
    scratch: &mut Scratch<K::Ordered>,
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
    mut sink: RowSink<'_, '_, K>,
) {
    let len = ranks.len();
    // Delegates bound up to a vector of sorted keys as tightly as others. In long segments they take less
    // time than the test for a run.
    let is_bounded_tightly = k <= delegates::lanes::<K::Ordered>() && len / k >= 1024;
    if k < len
        && !is_bounded_tightly
        && let Some(run) = Run::of(ranks)
    {
        if run == Run::Rising && sink.ranks_suffice(ranks.rank(len - k)) {
            // Equal keys are the same to the bit, so it does not matter in which order they come.
            return sink.reversed(len - k..len);
        }
        let mut offset = 0;
        return run.select(ranks, k, rules.ties, |indices| {
            let count = indices.len();
            sink.items(offset, indices);
            offset += count;
        });
    }
    let mut bound = if k < len { bound(ranks, k, workers, scratch) } else { Bound::Unknown };
    loop {
        let lowest = match bound {
            Bound::Unknown => K::Ordered::ZERO,
            Bound::Delegates { bound, .. } | Bound::Guessed { bound, .. } => bound,
        };
        let gathered = if sink.ranks_suffice(lowest) {
            gather_and_write::<K, KeyOnly<_>>(ranks, k, rules, workers, bound, scratch, &mut sink)
        } else {
            gather_and_write::<K, Indexed<_>>(ranks, k, rules, workers, bound, scratch, &mut sink)
        };
        match (gathered, bound) {
            (Gathered::Enough, _) => return,
            (Gathered::TooMany, _) => {
                // Their memory is not needed beside that of the next attempt.
                (scratch.indexed, scratch.key_only) = (Vec::new(), Vec::new());
                streamed::select(scratch, Allowed::all(ranks), k, rules, workers, &mut sink);
                return;
            }
            (Gathered::TooFew, Bound::Guessed { slack, .. }) => bound = guess(ranks, k, slack + 2, scratch),
            (Gathered::TooFew, _) => bound = Bound::Unknown,
        }
    }
}

fn bound<K: Key>(
    ranks: Ranks<'_, K>,
    k: usize,
    workers: Workers,
    scratch: &mut Scratch<K::Ordered>,
) -> Bound<K::Ordered> {
    let len = ranks.len();
    if len <= SHORT {
        return Bound::Unknown;
    }
    let Some(group) = delegates::group_size::<K>(len, k) else {
        return guess(ranks, k, 0, scratch);
    };
    delegates::collect(ranks, group, workers, &mut scratch.delegates);
    // There are at least 4k delegates.
    let (bound, many_ties) = bisection::kth(&scratch.delegates, k);
    Bound::Delegates { group, bound, many_ties }
}

fn guess<K: Key>(
    ranks: Ranks<'_, K>,
    k: usize,
    slack: u32,
    scratch: &mut Scratch<K::Ordered>,
) -> Bound<K::Ordered> {
    match sample::bound(ranks, k, slack, &mut scratch.sample) {
        Some(bound) => Bound::Guessed { bound, slack },
        None => Bound::Unknown,
    }
}

/// Gathers the candidates, and writes the k best of them if they are [enough](Gathered::Enough).
fn gather_and_write<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
    bound: Bound<K::Ordered>,
    scratch: &mut Scratch<K::Ordered>,
    sink: &mut RowSink<'_, '_, K>,
) -> Gathered {
    let wanted = k.min(ranks.len());
    if matches!(bound, Bound::Unknown) && ranks.len() > most_candidates(k) {
        return Gathered::TooMany;
    }
    let mut candidates = mem::take(W::kept(scratch));
    candidates.clear();
    gather(ranks, k, rules, workers, bound, &scratch.delegates, &mut candidates);
    let gathered = match bound {
        _ if candidates.len() < wanted => Gathered::TooFew,
        Bound::Guessed { .. } if candidates.len() > most_candidates(k) => Gathered::TooMany,
        _ => Gathered::Enough,
    };
    if gathered == Gathered::Enough {
        write_best(&mut candidates, wanted, rules, workers, sink);
    }
    *W::kept(scratch) = candidates;
    gathered
}

/// Appends the candidates: all keys above the bound, and at least as many of those equal to it as are
/// missing. Without a bound, all keys.
fn gather<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
    bound: Bound<K::Ordered>,
    delegates: &[K::Ordered],
    candidates: &mut Vec<W>,
) {
    match bound {
        Bound::Unknown => candidates.extend((0..ranks.len()).map(|i| W::new(rules, ranks.rank(i), i))),
        Bound::Delegates { group, bound, many_ties: false }
            if bound > K::Ordered::ZERO && delegates::is_second_pass_faster(ranks.len(), k, group) =>
        {
            filter::above(
                ranks,
                K::Ordered::from_u64(bound.to_u64() - 1),
                usize::MAX,
                rules,
                workers,
                candidates,
            );
        }
        Bound::Delegates { group, bound, many_ties: false } => {
            delegates::at_least(ranks, group, delegates, bound, rules, candidates);
        }
        Bound::Delegates { group, bound, many_ties: true } => {
            if bound < K::Ordered::ONES {
                let above = K::Ordered::from_u64(bound.to_u64() + 1);
                delegates::at_least(ranks, group, delegates, above, rules, candidates);
            }
            // If fewer than k keys are above this lower bound, it is the k-th rank itself, and only ties are
            // missing.
            let missing = k.saturating_sub(candidates.len());
            delegates::ties(ranks, group, delegates, bound, missing, rules.ties, |i| {
                candidates.push(W::new(rules, bound, i));
            });
        }
        Bound::Guessed { bound, .. } => {
            filter::above(ranks, bound, most_candidates(k), rules, workers, candidates);
            let missing = k.saturating_sub(candidates.len());
            filter::equal_to(ranks, 0..ranks.len(), bound, missing, rules.ties, |i| {
                candidates.push(W::new(rules, bound, i));
            });
        }
    }
}
