//! Passes over all keys of a segment that keep few of them.

use super::candidate::Candidate;
use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::prefetch::Prefetcher;
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch};
use crate::cpu::runtime::workers::{STRIPE, Workers};
use crate::key::Key;
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Keys whose indices are collected before they become candidates.
const TILE: usize = 16 * BLOCK;

/// Appends every key above `bound`. If there are more than `most`, it may stop at any greater number.
pub(crate) fn above<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>>(
    ranks: Ranks<'_, K>,
    bound: K::Ordered,
    most: usize,
    rules: Rules,
    workers: Workers,
    out: &mut Vec<W>,
) {
    if workers == Workers::One {
        return dispatch(Above { ranks, keys: 0..ranks.len(), bound, most, rules, out });
    }
    let mut stripes = vec![Vec::new(); ranks.len().div_ceil(STRIPE)];
    let found = AtomicUsize::new(0);
    parallel::for_each_chunk(&mut stripes, 1, |stripe, out| {
        let keys = stripe * STRIPE..ranks.len().min((stripe + 1) * STRIPE);
        if found.load(Relaxed) <= most {
            dispatch(Above { ranks, keys, bound, most, rules, out: &mut out[0] });
            found.fetch_add(out[0].len(), Relaxed);
        }
    });
    out.reserve_exact(found.into_inner());
    stripes.iter().for_each(|stripe| out.extend_from_slice(stripe));
}

/// Appends the keys above `bound` in a range.
struct Above<'a, K: Key, W> {
    ranks: Ranks<'a, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    most: usize,
    rules: Rules,
    out: &'a mut Vec<W>,
}

impl<K: Key<Ordered: Pooled>, W: Candidate<K::Ordered>> Vectorized for Above<'_, K, W> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, keys, bound, most, rules, out } = self;
        const UNROLLED: usize = 4;
        let ranks = ranks.prefix(keys.end);
        let mut offsets = [0u16; TILE + UNROLLED];
        let mut prefetcher = Prefetcher::new(ranks.upcoming, BLOCK * size_of::<K>());
        for tile in keys.step_by(TILE) {
            if out.len() > most {
                return;
            }
            let mut count = 0;
            for block in (0..TILE.min(ranks.len() - tile)).step_by(BLOCK) {
                ranks.prefetch_ahead(tile + block, BLOCK);
                prefetcher.step();
                let mut passed = ranks.bitmask(simd, tile + block, Predicate::Above(bound));
                let end = count + passed.count_ones() as usize;
                // A branch for each set bit would often be mispredicted. Offsets beyond `end` are overwritten
                // or ignored.
                loop {
                    for offset in &mut offsets[count..][..UNROLLED] {
                        *offset = block as u16 + passed.trailing_zeros() as u16;
                        passed &= passed.wrapping_sub(1);
                    }
                    count += UNROLLED;
                    if count >= end {
                        break;
                    }
                }
                count = end;
            }
            let indices = offsets[..count].iter().map(|&offset| tile + usize::from(offset));
            out.extend(indices.map(|i| W::new(rules, ranks.rank(i), i)));
        }
    }
}

/// Calls `found` with up to `wanted` of the keys that are equal to `bound`, as `ties` says: the first ones in
/// index order, or the last ones from the end. Returns how many there were.
pub(crate) fn equal_to<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    wanted: usize,
    ties: Ties,
    mut found: impl FnMut(usize),
) -> usize {
    let mut left = wanted;
    let visit = &mut |start, mut equal| {
        while equal != 0 && left > 0 {
            found(start + ties.take_bit(&mut equal));
            left -= 1;
        }
        left > 0
    };
    if wanted > 0 {
        dispatch(EqualTo { ranks, keys, bound, ties, visit });
    }
    wanted - left
}

/// The search of [`equal_to`], which is compiled once for all its callers.
struct EqualTo<'a, K: Key> {
    ranks: Ranks<'a, K>,
    keys: Range<usize>,
    bound: K::Ordered,
    ties: Ties,
    /// Gets the first key of a block and a bit for each equal one, and says whether more are wanted.
    visit: &'a mut dyn FnMut(usize, u64) -> bool,
}

impl<K: Key<Ordered: Pooled>> Vectorized for EqualTo<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, keys, bound, ties, visit } = self;
        let blocks = keys.len().div_ceil(BLOCK);
        for step in 0..blocks {
            let start = keys.start + ties.nth(step, blocks) * BLOCK;
            let equal = ranks.prefix(keys.end).bitmask(simd, start, Predicate::Equal(bound));
            if equal != 0 && !visit(start, equal) {
                return;
            }
        }
    }
}
