//! One pass over a long segment, with memory for about 2 k candidates whatever its length and its keys.
//!
//! A [`sample`] gives the first bound. Whenever the candidates fill their memory, the k best stay, and the
//! worst of these is the new bound. The keys are visited from the end that ties prefer, so that keys equal to
//! the bound no longer pass then.

use super::candidate::{SegmentCandidate, write_best};
use super::key_sample;
use crate::cpu::io::eligible::allowed::AllowedKeys;
use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::KEYS_PER_BLOCK;
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::{IndexedCandidate, RankWithScratch, SelectionScratch};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};
use crate::key::{Key, RankBits};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The most keys of a sample.
const MAX_SAMPLE_SIZE: usize = 1 << 14;
/// A thread hands over its candidates once it has this many.
const CANDIDATES_PER_FLUSH: usize = 2 * KEYS_PER_BLOCK;

/// The most candidates that are held for `k` items.
const fn candidate_capacity(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(4 * CANDIDATES_PER_FLUSH)
}

/// The bytes of the sample and of the candidates.
pub(crate) fn scratch_bytes<R: RankBits>(len: usize, k: usize) -> u64 {
    let candidates = candidate_capacity(k).min(len) as u64 * size_of::<R::Packed>() as u64;
    (key_sample::max_size(len).min(MAX_SAMPLE_SIZE) * size_of::<R>()) as u64 + candidates
}

/// Writes the `k` best keys that are allowed, or all if they are fewer, and returns their number. 1 ≤ `k`,
/// and there is a key.
///
/// They are sorted whatever the rules say: the order in which threads find them differs from call to call.
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    scratch: &mut SelectionScratch<K::Ordered>,
    allowed: AllowedKeys<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    sink: &mut RowWriter<'_, '_, K>,
) -> usize {
    let SelectionScratch { key_sample, indexed_candidates: candidates, .. } = scratch;
    candidates.clear();
    candidates.reserve_exact(candidate_capacity(k).min(allowed.ranks.len()));
    for slack in (0..).step_by(2) {
        let min_rank = key_sample::estimate_allowed_bound(allowed, k, slack, MAX_SAMPLE_SIZE, key_sample)
            .unwrap_or(K::Ordered::ZERO);
        candidates.clear();
        let best = Mutex::new(SharedCandidates { candidates, k, kth: None });
        workers.for_each_part(
            &mut vec![(); allowed.block_count()],
            KEYS_PER_STRIPE / KEYS_PER_BLOCK,
            |first, steps| {
                dispatch(StreamedPassOp {
                    allowed,
                    block_steps: first..first + steps.len(),
                    min_rank,
                    rules,
                    shared_candidates: &best,
                });
            },
        );
        if candidates.len() >= k || min_rank == K::Ordered::ZERO {
            break;
        }
    }
    let count = k.min(candidates.len());
    write_best(candidates, count, SelectionRules { sorts_by_key: true, ..rules }, workers, sink);
    count
}

/// The candidates of all threads.
struct SharedCandidates<'c, R: RankBits> {
    candidates: &'c mut Vec<IndexedCandidate<R>>,
    k: usize,
    /// The k-th best candidate when they last filled their memory.
    kth: Option<IndexedCandidate<R>>,
}

/// Adds candidates, and returns the bound that further ones must be above.
#[inline(never)]
fn flush_candidates<R: RankBits>(
    best: &Mutex<SharedCandidates<'_, R>>,
    found: &[IndexedCandidate<R>],
) -> Option<IndexedCandidate<R>> {
    let SharedCandidates { candidates, k, kth } = &mut *best.lock().unwrap_or_else(PoisonError::into_inner);
    if candidates.len() + found.len() > candidate_capacity(*k) {
        *kth = Some(*candidates.select_nth_unstable_by(*k - 1, |a, b| b.cmp(a)).1);
        candidates.truncate(*k);
    }
    candidates.extend(found.iter().filter(|&&candidate| Some(candidate) > *kth));
    *kth
}

/// Finds the candidates of some blocks.
struct StreamedPassOp<'p, 'c, K: Key> {
    allowed: AllowedKeys<'p, K>,
    /// The blocks, counted from the end that ties prefer.
    block_steps: Range<usize>,
    /// No candidate has a lower rank.
    min_rank: K::Ordered,
    rules: SelectionRules,
    shared_candidates: &'p Mutex<SharedCandidates<'c, K::Ordered>>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for StreamedPassOp<'_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { allowed, mut block_steps, mut min_rank, rules, shared_candidates } = self;
        let (mut found, mut count) =
            ([IndexedCandidate(Default::default()); CANDIDATES_PER_FLUSH + KEYS_PER_BLOCK], 0);
        loop {
            let kth = flush_candidates(shared_candidates, &found[..count]);
            if block_steps.is_empty() {
                return;
            }
            if let Some(kth) = kth {
                // Another thread may be further on, and then a tie from here is preferred to its key.
                let next =
                    rules.ties.position_at_step(block_steps.start, allowed.block_count()) * KEYS_PER_BLOCK;
                let preferred =
                    if rules.ties == PreferredTies::First { next } else { next + KEYS_PER_BLOCK - 1 };
                min_rank = kth.rank();
                if IndexedCandidate::new(rules, min_rank, preferred) <= kth {
                    if min_rank == K::Ordered::ONES {
                        return;
                    }
                    min_rank = K::Ordered::from_u64(min_rank.to_u64() + 1);
                }
            }
            count = 0;
            for step in block_steps.by_ref() {
                let block = rules.ties.position_at_step(step, allowed.block_count());
                let mut passed = allowed.bitmask_where(simd, block, RankPredicate::AtLeast(min_rank));
                while passed != 0 {
                    let index = block * KEYS_PER_BLOCK + PreferredTies::First.pop_preferred_bit(&mut passed);
                    found[count] = IndexedCandidate::new(rules, allowed.rank(index), index);
                    count += 1;
                }
                if count >= CANDIDATES_PER_FLUSH {
                    break;
                }
            }
        }
    }
}
