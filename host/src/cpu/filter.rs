//! Passes over all keys of a segment that keep few of them.

use super::ranks::Ranks;
use super::scratch::Pooled;
use super::select::{Candidate, Rules};
use super::simd::{Simd, Vectorized, dispatch};
use super::{Ties, Workers, parallel};
use crate::key::Key;
use core::ops::Range;

/// Keys that are compared at once: one bit each of a word says which passed.
pub(super) const BLOCK: usize = 64;
/// Keys that one thread takes at a time.
pub(super) const STRIPE: usize = 1 << 16;

/// Appends every key above `bound`.
pub(super) fn above<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>>(
    ranks: Ranks<'_, K>,
    bound: K::Ordered,
    rules: Rules,
    workers: Workers,
    out: &mut Vec<W>,
) {
    if workers == Workers::One {
        return dispatch(Above { ranks, keys: 0..ranks.len(), bound, rules, out });
    }
    let stripes: Vec<Vec<W>> = parallel::map(ranks.len().div_ceil(STRIPE), |stripe| {
        let mut out = Vec::new();
        let keys = stripe * STRIPE..ranks.len().min((stripe + 1) * STRIPE);
        dispatch(Above { ranks, keys, bound, rules, out: &mut out });
        out
    });
    stripes.iter().for_each(|stripe| out.extend_from_slice(stripe));
}

/// Appends the keys above `bound` in a range.
struct Above<'a, K: Key, W> {
    ranks: Ranks<'a, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    rules: Rules,
    out: &'a mut Vec<W>,
}

impl<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>> Vectorized for Above<'_, K, W> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) {
        let Self { ranks, keys, bound, rules, out } = self;
        let mut start = keys.start;
        while start + BLOCK <= keys.end {
            let block = ranks.block::<BLOCK>(start);
            let mut passed = [0; BLOCK];
            for (passed, rank) in passed.iter_mut().zip(block) {
                *passed = u8::from(rank > bound);
            }
            let mut passed = bits(&passed);
            while passed != 0 {
                let i = start + passed.trailing_zeros() as usize;
                out.push(W::new(rules, ranks.rank(i), i));
                passed &= passed - 1;
            }
            start += BLOCK;
        }
        for i in start..keys.end {
            if ranks.rank(i) > bound {
                out.push(W::new(rules, ranks.rank(i), i));
            }
        }
    }
}

/// Bit i is flag i; flags are 0 or 1. There are up to 64, a multiple of 8.
#[inline(always)]
pub(super) fn bits<const FLAGS: usize>(flags: &[u8; FLAGS]) -> u64 {
    if flags.iter().fold(0, |any, flag| any | flag) == 0 {
        return 0;
    }
    let mut bits = 0;
    for eight in flags.as_chunks::<8>().0.iter().rev() {
        // The product moves bit 8i of the word to bit 56 + i, and no two bits of it meet.
        bits = bits << 8 | u64::from_le_bytes(*eight).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    }
    bits
}

/// Calls `found` with up to `wanted` of the keys that are equal to `bound`, as `ties` says: the first ones in index order, or the last
/// ones from the end. Returns how many there were.
pub(super) fn equal_to<K: Key>(
    ranks: Ranks<'_, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    wanted: usize,
    ties: Ties,
    found: impl FnMut(usize),
) -> usize {
    dispatch(EqualTo { ranks, keys, bound, wanted, ties, found })
}

/// The work of [`equal_to`].
struct EqualTo<'a, K: Key, F> {
    ranks: Ranks<'a, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    wanted: usize,
    ties: Ties,
    found: F,
}

impl<K: Key, F: FnMut(usize)> Vectorized for EqualTo<'_, K, F> {
    type Output = usize;

    #[inline(always)]
    fn call<S: Simd>(self, _simd: S) -> usize {
        let Self { ranks, keys, bound, wanted, ties, mut found } = self;
        let mut left = wanted;
        let blocks = keys.len().div_ceil(BLOCK);
        for step in 0..blocks {
            if left == 0 {
                break;
            }
            let block = match ties {
                Ties::First => step,
                Ties::Last => blocks - 1 - step,
            };
            let start = keys.start + block * BLOCK;
            let mut equal = [0; BLOCK];
            if start + BLOCK <= keys.end {
                for (equal, rank) in equal.iter_mut().zip(ranks.block::<BLOCK>(start)) {
                    *equal = u8::from(rank == bound);
                }
            } else {
                for (equal, i) in equal.iter_mut().zip(start..keys.end) {
                    *equal = u8::from(ranks.rank(i) == bound);
                }
            }
            let mut equal = bits(&equal);
            while equal != 0 && left > 0 {
                let bit = match ties {
                    Ties::First => equal.trailing_zeros(),
                    Ties::Last => equal.ilog2(),
                };
                found(start + bit as usize);
                equal ^= 1 << bit;
                left -= 1;
            }
        }
        wanted - left
    }
}
