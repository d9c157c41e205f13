//! Vectorised passes over a segment that find the few keys above a bound, or equal to it.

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

/// The number of keys in a *tile*. A whole tile is tested before its passing keys are appended to the
/// candidates.
const KEYS_PER_TILE: usize = 16 * KEYS_PER_BLOCK;

/// Appends every key whose rank is above `bound` to `out`. It may stop early once it has found more than
/// `max_candidates` keys.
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
    let found_count = AtomicUsize::new(0);
    parallel::for_each_chunk(&mut stripes, 1, |stripe, out| {
        let key_range = stripe * KEYS_PER_STRIPE..ranks.len().min((stripe + 1) * KEYS_PER_STRIPE);
        if found_count.load(Relaxed) <= max_candidates {
            dispatch(GatherAboveOp { ranks, key_range, bound, max_candidates, rules, out: &mut out[0] });
            found_count.fetch_add(out[0].len(), Relaxed);
        }
    });
    out.reserve_exact(found_count.into_inner());
    stripes.iter().for_each(|stripe| out.extend_from_slice(stripe));
}

/// The loop of [`gather_above`], for the keys in `key_range`.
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
                // A branch for each set bit would often be mispredicted, so the bits are extracted four at a
                // time. The surplus offsets past `end` are later overwritten or ignored.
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

/// Calls `found` with the indices of up to `needed` keys in `key_range` whose rank equals `bound`, and
/// returns the number of calls. The search starts at the end of the range that `ties` prefers.
pub(crate) fn for_each_equal<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    key_range: Range<usize>,
    bound: K::Ordered,
    needed: usize,
    ties: PreferredTies,
    mut found: impl FnMut(usize),
) -> usize {
    let mut remaining = needed;
    let visit = &mut |start, mut equal| {
        while equal != 0 && remaining > 0 {
            found(start + ties.pop_preferred_bit(&mut equal));
            remaining -= 1;
        }
        remaining > 0
    };
    if needed > 0 {
        dispatch(FindEqualOp { ranks, key_range, bound, ties, visit });
    }
    needed - remaining
}

/// The loop of [`for_each_equal`]. Its callback is a trait object, so that it is compiled once for all
/// callers.
struct FindEqualOp<'a, K: Key> {
    ranks: SegmentRanks<'a, K>,
    key_range: Range<usize>,
    bound: K::Ordered,
    ties: PreferredTies,
    /// Receives the index of a block's first key and a bitmask of the block's equal keys. It returns whether
    /// the search should continue.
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
