//! One pass over a long segment, with memory for about 2 k candidates whatever its length and its keys.
//!
//! A [`sample`] gives the first bound. Whenever the candidates fill their memory, the k best stay, and the
//! worst of these is the new bound. The keys are visited from the end that ties prefer, so that keys equal to
//! the bound no longer pass then.

use super::candidate::{Candidate, write_best};
use super::sample;
use crate::cpu::io::eligible::allowed::Allowed;
use crate::cpu::io::output::RowSink;
use crate::cpu::ranks::BLOCK;
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::scratch::{Indexed, Pooled, Scratch};
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch};
use crate::cpu::runtime::workers::{STRIPE, Workers};
use crate::key::{Key, Ranked};
use cluster_topk_abi::key_order::KeyBits;
use core::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The most keys of a sample.
const MOST_SAMPLED: usize = 1 << 14;
/// A thread hands over its candidates once it has this many.
const BATCH: usize = 2 * BLOCK;

/// The most candidates that are held for `k` items.
const fn capacity(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(4 * BATCH)
}

/// The bytes of the sample and of the candidates.
pub(crate) fn scratch_bytes<R: Ranked>(len: usize, k: usize) -> u64 {
    let candidates = capacity(k).min(len) as u64 * size_of::<R::Packed>() as u64;
    (sample::size(len).min(MOST_SAMPLED) * size_of::<R>()) as u64 + candidates
}

/// Writes the `k` best keys that are allowed, or all if they are fewer, and returns their number. 1 ≤ `k`,
/// and there is a key.
///
/// They are sorted whatever the rules say: the order in which threads find them differs from call to call.
pub(super) fn select<K: Key<Ordered: Pooled>>(
    scratch: &mut Scratch<K::Ordered>,
    allowed: Allowed<'_, K>,
    k: usize,
    rules: Rules,
    workers: Workers,
    sink: &mut RowSink<'_, '_, K>,
) -> usize {
    let Scratch { sample, indexed: candidates, .. } = scratch;
    candidates.clear();
    candidates.reserve_exact(capacity(k).min(allowed.ranks.len()));
    for slack in (0..).step_by(2) {
        let least =
            sample::bound_of_allowed(allowed, k, slack, MOST_SAMPLED, sample).unwrap_or(K::Ordered::ZERO);
        candidates.clear();
        let best = Mutex::new(Best { candidates, k, kth: None });
        workers.for_each_part(&mut vec![(); allowed.blocks()], STRIPE / BLOCK, |first, steps| {
            dispatch(Pass { allowed, steps: first..first + steps.len(), least, rules, best: &best });
        });
        if candidates.len() >= k || least == K::Ordered::ZERO {
            break;
        }
    }
    let count = k.min(candidates.len());
    write_best(candidates, count, Rules { ordered: true, ..rules }, workers, sink);
    count
}

/// The candidates of all threads.
struct Best<'c, R: Ranked> {
    candidates: &'c mut Vec<Indexed<R>>,
    k: usize,
    /// The k-th best candidate when they last filled their memory.
    kth: Option<Indexed<R>>,
}

/// Adds candidates, and returns the bound that further ones must be above.
#[inline(never)]
fn hand_over<R: Ranked>(best: &Mutex<Best<'_, R>>, found: &[Indexed<R>]) -> Option<Indexed<R>> {
    let Best { candidates, k, kth } = &mut *best.lock().unwrap_or_else(PoisonError::into_inner);
    if candidates.len() + found.len() > capacity(*k) {
        *kth = Some(*candidates.select_nth_unstable_by(*k - 1, |a, b| b.cmp(a)).1);
        candidates.truncate(*k);
    }
    candidates.extend(found.iter().filter(|&&candidate| Some(candidate) > *kth));
    *kth
}

/// Finds the candidates of some blocks.
struct Pass<'p, 'c, K: Key> {
    allowed: Allowed<'p, K>,
    /// The blocks, counted from the end that ties prefer.
    steps: Range<usize>,
    /// No candidate has a lower rank.
    least: K::Ordered,
    rules: Rules,
    best: &'p Mutex<Best<'c, K::Ordered>>,
}

impl<K: Key<Ordered: Pooled>> Vectorized for Pass<'_, '_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { allowed, mut steps, mut least, rules, best } = self;
        let (mut found, mut count) = ([Indexed(Default::default()); BATCH + BLOCK], 0);
        loop {
            let kth = hand_over(best, &found[..count]);
            if steps.is_empty() {
                return;
            }
            if let Some(kth) = kth {
                // Another thread may be further on, and then a tie from here is preferred to its key.
                let next = rules.ties.nth(steps.start, allowed.blocks()) * BLOCK;
                let preferred = if rules.ties == Ties::First { next } else { next + BLOCK - 1 };
                least = kth.rank();
                if Indexed::new(rules, least, preferred) <= kth {
                    if least == K::Ordered::ONES {
                        return;
                    }
                    least = K::Ordered::from_u64(least.to_u64() + 1);
                }
            }
            count = 0;
            for step in steps.by_ref() {
                let block = rules.ties.nth(step, allowed.blocks());
                let mut passed = allowed.passing(simd, block, Predicate::AtLeast(least));
                while passed != 0 {
                    let index = block * BLOCK + Ties::First.take_bit(&mut passed);
                    found[count] = Indexed::new(rules, allowed.rank(index), index);
                    count += 1;
                }
                if count >= BATCH {
                    break;
                }
            }
        }
    }
}
