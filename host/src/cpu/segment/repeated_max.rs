//! Very few items of a short segment: the maximum, again and again. Each time its key is taken out.
//!
//! This takes about `k` sweeps over keys that lie in registers or in the first cache. The other ways need a
//! bound first, which costs more than a few such sweeps.

use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch, max_rank};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::hint::select_unpredictable;

/// The most keys of a segment, in blocks.
const MAX_BLOCKS: usize = 4;
/// The most keys that all sweeps together visit.
const MAX_VISITED_KEYS: usize = 512;

/// Selects `k` items, best first. Returns false if this method does not apply; the caller selects again and
/// overwrites the row.
#[inline]
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    sink: &mut RowWriter<'_, '_, K>,
) -> bool {
    let blocks = ranks.len().div_ceil(KEYS_PER_BLOCK);
    if !rules.selects_in_output_order()
        || k > ranks.len()
        || ranks.len() < KEYS_PER_BLOCK
        || k.saturating_mul(blocks * KEYS_PER_BLOCK) > MAX_VISITED_KEYS
    {
        return false;
    }
    match blocks {
        1 => dispatch(RepeatedMaxOp::<_, KEYS_PER_BLOCK> { ranks, k, rules, sink }),
        2 => dispatch(RepeatedMaxOp::<_, { 2 * KEYS_PER_BLOCK }> { ranks, k, rules, sink }),
        3..=MAX_BLOCKS => {
            dispatch(RepeatedMaxOp::<_, { MAX_BLOCKS * KEYS_PER_BLOCK }> { ranks, k, rules, sink })
        }
        _ => false,
    }
}

/// The work of [`select`], for up to `KEYS` keys.
struct RepeatedMaxOp<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    sink: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key<Ordered: RankWithScratch>, const KEYS: usize> SimdOp for RepeatedMaxOp<'_, '_, '_, K, KEYS> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, sink } = self;
        let mut left =
            if ranks.len() == KEYS { ranks.load_block::<KEYS>(0) } else { zero_padded_ranks(ranks) };
        for place in 0..k {
            let best = max_rank(simd, &left);
            if best == K::Ordered::ZERO {
                // This could be a key of rank 0, or the place of one that was taken out.
                return false;
            }
            let (mut first, mut last) = (KEYS, 0);
            for (number, block) in left.as_chunks::<KEYS_PER_BLOCK>().0.iter().enumerate() {
                let equal = RankPredicate::Equal(best).bitmask(simd, block);
                let (low, high) = (equal.trailing_zeros() as usize, (equal | 1).ilog2() as usize);
                first = first.min(select_unpredictable(equal != 0, number * KEYS_PER_BLOCK + low, KEYS));
                last = select_unpredictable(equal != 0, number * KEYS_PER_BLOCK + high, last);
            }
            let index = if rules.ties == PreferredTies::First { first } else { last };
            left[index] = K::Ordered::ZERO;
            sink.write_item(place, index);
        }
        true
    }
}

/// The ranks, and zeros behind the last.
#[inline(always)]
fn zero_padded_ranks<K: Key, const KEYS: usize>(ranks: SegmentRanks<'_, K>) -> [K::Ordered; KEYS] {
    let (len, mut out) = (ranks.len(), [K::Ordered::ZERO; KEYS]);
    for block in 0..len / KEYS_PER_BLOCK {
        out[block * KEYS_PER_BLOCK..][..KEYS_PER_BLOCK]
            .copy_from_slice(&ranks.load_block::<KEYS_PER_BLOCK>(block * KEYS_PER_BLOCK));
    }
    // The last block overlaps the one before.
    out[len - KEYS_PER_BLOCK..len].copy_from_slice(&ranks.load_block::<KEYS_PER_BLOCK>(len - KEYS_PER_BLOCK));
    out
}
