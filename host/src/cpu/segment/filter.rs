//! Passes over all keys of a segment that keep few of them.

use super::candidate::SegmentCandidate;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::parallel;
use crate::cpu::runtime::prefetch::Prefetcher;
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};
use crate::key::Key;
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Keys whose indices are collected before they become candidates.
const KEYS_PER_TILE: usize = 16 * KEYS_PER_BLOCK;

/// Appends every key above `bound`. If there are more than `most`, it may stop at any greater number.
pub(crate) fn gather_above<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>>(
    ranks: SegmentRanks<'_, K>,
    bound: K::Ordered,
    max_candidates: usize,
    rules: SelectionRules,
    workers: SegmentWorkers,
    out: &mut Vec<W>,
) {
    if workers == SegmentWorkers::CallingThread {
        return dispatch(GatherAboveOp {
            ranks,
            key_range: 0..ranks.len(),
            bound,
            max_candidates,
            rules,
            out,
        });
    }
    let mut stripes = vec![Vec::new(); ranks.len().div_ceil(KEYS_PER_STRIPE)];
    let found = AtomicUsize::new(0);
    parallel::for_each_chunk(&mut stripes, 1, |stripe, out| {
        let key_range = stripe * KEYS_PER_STRIPE..ranks.len().min((stripe + 1) * KEYS_PER_STRIPE);
        if found.load(Relaxed) <= max_candidates {
            dispatch(GatherAboveOp { ranks, key_range, bound, max_candidates, rules, out: &mut out[0] });
            found.fetch_add(out[0].len(), Relaxed);
        }
    });
    out.reserve_exact(found.into_inner());
    stripes.iter().for_each(|stripe| out.extend_from_slice(stripe));
}

/// Appends the keys above `bound` in a range.
struct GatherAboveOp<'a, K: Key, W> {
    ranks: SegmentRanks<'a, K>,
    key_range: Range<usize>,
    bound: K::Ordered,
    max_candidates: usize,
    rules: SelectionRules,
    out: &'a mut Vec<W>,
}

impl<K: Key<Ordered: RankWithScratch>, W: SegmentCandidate<K::Ordered>> SimdOp for GatherAboveOp<'_, K, W> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, key_range, bound, max_candidates, rules, out } = self;
        const UNROLL_FACTOR: usize = 4;
        let ranks = ranks.truncated(key_range.end);
        let mut offsets = [0u16; KEYS_PER_TILE + UNROLL_FACTOR];
        let mut prefetcher = Prefetcher::new(ranks.upcoming_keys, KEYS_PER_BLOCK * size_of::<K>());
        for tile in key_range.step_by(KEYS_PER_TILE) {
            if out.len() > max_candidates {
                return;
            }
            let mut count = 0;
            for block in (0..KEYS_PER_TILE.min(ranks.len() - tile)).step_by(KEYS_PER_BLOCK) {
                ranks.prefetch_ahead(tile + block, KEYS_PER_BLOCK);
                prefetcher.step();
                let mut passed = ranks.bitmask(simd, tile + block, RankPredicate::Above(bound));
                let end = count + passed.count_ones() as usize;
                // A branch for each set bit would often be mispredicted. Offsets beyond `end` are overwritten
                // or ignored.
                loop {
                    for offset in &mut offsets[count..][..UNROLL_FACTOR] {
                        *offset = block as u16 + passed.trailing_zeros() as u16;
                        passed &= passed.wrapping_sub(1);
                    }
                    count += UNROLL_FACTOR;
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
pub(crate) fn for_each_equal<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    key_range: Range<usize>,
    bound: K::Ordered,
    wanted: usize,
    ties: PreferredTies,
    mut found: impl FnMut(usize),
) -> usize {
    let mut left = wanted;
    let visit = &mut |start, mut equal| {
        while equal != 0 && left > 0 {
            found(start + ties.pop_preferred_bit(&mut equal));
            left -= 1;
        }
        left > 0
    };
    if wanted > 0 {
        dispatch(FindEqualOp { ranks, key_range, bound, ties, visit });
    }
    wanted - left
}

/// The search of [`for_each_equal`], which is compiled once for all its callers.
struct FindEqualOp<'a, K: Key> {
    ranks: SegmentRanks<'a, K>,
    key_range: Range<usize>,
    bound: K::Ordered,
    ties: PreferredTies,
    /// Gets the first key of a block and a bit for each equal one, and says whether more are wanted.
    visit: &'a mut dyn FnMut(usize, u64) -> bool,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for FindEqualOp<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { ranks, key_range, bound, ties, visit } = self;
        let blocks = key_range.len().div_ceil(KEYS_PER_BLOCK);
        for step in 0..blocks {
            let start = key_range.start + ties.position_at_step(step, blocks) * KEYS_PER_BLOCK;
            let equal = ranks.truncated(key_range.end).bitmask(simd, start, RankPredicate::Equal(bound));
            if equal != 0 && !visit(start, equal) {
                return;
            }
        }
    }
}
