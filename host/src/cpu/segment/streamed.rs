//! Selects from a long segment in one pass, with memory for only about 2k candidates, whatever the keys are.
//!
//! A [`key_sample`] gives the first bound, and the pass is repeated if that bound turns out to be too high.
//! Whenever the buffer of candidates is full, only the k best are kept, and the worst of those becomes the
//! new bound. The pass starts at the end of the segment that the tie-break prefers, so later keys that equal
//! the new bound can be discarded.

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

const MAX_SAMPLE_SIZE: usize = 1 << 14;
/// A thread moves its candidates to the shared buffer once it has found this many.
const CANDIDATES_PER_FLUSH: usize = 2 * KEYS_PER_BLOCK;

/// Returns the capacity of the shared buffer of candidates.
const fn candidate_capacity(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(4 * CANDIDATES_PER_FLUSH)
}

/// Returns the combined size in bytes of the sample and the candidates.
pub(crate) fn scratch_bytes<R: RankBits>(len: usize, k: usize) -> u64 {
    let candidates = candidate_capacity(k).min(len) as u64 * size_of::<R::Packed>() as u64;
    (key_sample::max_size(len).min(MAX_SAMPLE_SIZE) * size_of::<R>()) as u64 + candidates
}

/// Writes the `k` best allowed keys, or all allowed keys if there are fewer, and returns how many it wrote.
/// `k` must be at least 1, and the segment must not be empty.
///
/// The items are always sorted by key, because the order in which the threads find them is nondeterministic.
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    scratch: &mut SelectionScratch<K::Ordered>,
    allowed: AllowedKeys<'_, K>,
    k: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    writer: &mut RowWriter<'_, '_, K>,
) -> usize {
    let SelectionScratch { key_sample, indexed_candidates: candidates, .. } = scratch;
    candidates.clear();
    candidates.reserve_exact(candidate_capacity(k).min(allowed.ranks.len()));
    for slack in (0..).step_by(2) {
        let min_rank = key_sample::estimate_allowed_bound(allowed, k, slack, MAX_SAMPLE_SIZE, key_sample)
            .unwrap_or(K::Ordered::ZERO);
        candidates.clear();
        let shared = Mutex::new(SharedCandidates { candidates, k, kth: None });
        // The vector of `()` allocates nothing. It only lets `for_each_part` divide the blocks among the
        // threads.
        workers.for_each_part(
            &mut vec![(); allowed.block_count()],
            KEYS_PER_STRIPE / KEYS_PER_BLOCK,
            |first, steps| {
                dispatch(StreamedPassOp {
                    allowed,
                    block_steps: first..first + steps.len(),
                    min_rank,
                    rules,
                    shared_candidates: &shared,
                });
            },
        );
        if candidates.len() >= k || min_rank == K::Ordered::ZERO {
            break;
        }
    }
    let count = k.min(candidates.len());
    write_best(candidates, count, SelectionRules { sorts_by_key: true, ..rules }, workers, writer);
    count
}

/// The candidates of all threads.
struct SharedCandidates<'c, R: RankBits> {
    candidates: &'c mut Vec<IndexedCandidate<R>>,
    k: usize,
    /// The k-th best candidate at the last time that the buffer was full, or `None` if it has never been
    /// full.
    kth: Option<IndexedCandidate<R>>,
}

/// Adds a thread's candidates to the shared buffer, first pruning the buffer to the k best if they would not
/// fit. Returns the candidate that any further candidates must beat, or `None` if the buffer has never been
/// pruned.
#[inline(never)]
fn flush_candidates<R: RankBits>(
    shared: &Mutex<SharedCandidates<'_, R>>,
    found: &[IndexedCandidate<R>],
) -> Option<IndexedCandidate<R>> {
    let SharedCandidates { candidates, k, kth } = &mut *shared.lock().unwrap_or_else(PoisonError::into_inner);
    if candidates.len() + found.len() > candidate_capacity(*k) {
        *kth = Some(*candidates.select_nth_unstable_by(*k - 1, |a, b| b.cmp(a)).1);
        candidates.truncate(*k);
    }
    candidates.extend(found.iter().filter(|&&candidate| Some(candidate) > *kth));
    *kth
}

/// One thread's pass over a range of blocks.
struct StreamedPassOp<'p, 'c, K: Key> {
    allowed: AllowedKeys<'p, K>,
    /// The blocks to read, numbered from the end of the segment that the tie-break prefers.
    block_steps: Range<usize>,
    /// The initial bound, which a candidate's rank must reach.
    min_rank: K::Ordered,
    rules: SelectionRules,
    shared_candidates: &'p Mutex<SharedCandidates<'c, K::Ordered>>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for StreamedPassOp<'_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { allowed, mut block_steps, mut min_rank, rules, shared_candidates } = self;
        let mut found = [IndexedCandidate(Default::default()); CANDIDATES_PER_FLUSH + KEYS_PER_BLOCK];
        let mut count = 0;
        loop {
            let kth = flush_candidates(shared_candidates, &found[..count]);
            if block_steps.is_empty() {
                return;
            }
            if let Some(kth) = kth {
                // Keys that tie with `kth` can be skipped only if they would lose the tie-break. They can
                // still win it if `kth` was found by a thread whose blocks are further from the preferred end
                // of the segment.
                let next_block_start =
                    rules.ties.position_at_step(block_steps.start, allowed.block_count()) * KEYS_PER_BLOCK;
                let most_preferred_index = if rules.ties == PreferredTies::First {
                    next_block_start
                } else {
                    next_block_start + KEYS_PER_BLOCK - 1
                };
                min_rank = kth.rank();
                if IndexedCandidate::new(rules, min_rank, most_preferred_index) <= kth {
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
