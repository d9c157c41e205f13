//! Selects very few items from a short segment, by repeatedly finding the largest rank and setting it to
//! zero.
//!
//! This takes about `k` passes over ranks that are in registers or in the L1 cache. The general method needs
//! a bound first, which costs more than a few such passes.

use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch, max_rank};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::hint::select_unpredictable;

/// The maximum length of a segment, in blocks of [`KEYS_PER_BLOCK`] keys.
const MAX_BLOCKS: usize = 4;
/// The maximum number of keys that the `k` passes may visit in total.
const MAX_VISITED_KEYS: usize = 512;

/// Writes the `k` best items, best first. Returns false if this method does not apply, or if one of those
/// items has rank zero. The row may then be partly written, and the caller must overwrite it.
#[inline]
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    writer: &mut RowWriter<'_, '_, K>,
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
        1 => dispatch(RepeatedMaxOp::<_, KEYS_PER_BLOCK> { ranks, k, rules, writer }),
        2 => dispatch(RepeatedMaxOp::<_, { 2 * KEYS_PER_BLOCK }> { ranks, k, rules, writer }),
        3..=MAX_BLOCKS => {
            dispatch(RepeatedMaxOp::<_, { MAX_BLOCKS * KEYS_PER_BLOCK }> { ranks, k, rules, writer })
        }
        _ => false,
    }
}

/// The loop of [`select`], for segments of up to `KEYS` keys.
struct RepeatedMaxOp<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    writer: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key<Ordered: RankWithScratch>, const KEYS: usize> SimdOp for RepeatedMaxOp<'_, '_, '_, K, KEYS> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, writer } = self;
        let mut remaining =
            if ranks.len() == KEYS { ranks.load_block::<KEYS>(0) } else { zero_padded_ranks(ranks) };
        for slot in 0..k {
            let best = max_rank(simd, &remaining);
            if best == K::Ordered::ZERO {
                // A real key of rank zero cannot be told from padding, or from a key that was already
                // selected.
                return false;
            }
            let (mut first, mut last) = (KEYS, 0);
            for (block_index, block) in remaining.as_chunks::<KEYS_PER_BLOCK>().0.iter().enumerate() {
                let equal = RankPredicate::Equal(best).bitmask(simd, block);
                let low = equal.trailing_zeros() as usize;
                // The `| 1` keeps `ilog2` from panicking for a block without a match, whose result is
                // ignored.
                let high = (equal | 1).ilog2() as usize;
                first = first.min(select_unpredictable(equal != 0, block_index * KEYS_PER_BLOCK + low, KEYS));
                last = select_unpredictable(equal != 0, block_index * KEYS_PER_BLOCK + high, last);
            }
            let index = if rules.ties == PreferredTies::First { first } else { last };
            remaining[index] = K::Ordered::ZERO;
            writer.write_item(slot, index);
        }
        true
    }
}

/// Returns the ranks of a segment of at least one block, followed by zeros.
#[inline(always)]
fn zero_padded_ranks<K: Key, const KEYS: usize>(ranks: SegmentRanks<'_, K>) -> [K::Ordered; KEYS] {
    let (len, mut out) = (ranks.len(), [K::Ordered::ZERO; KEYS]);
    for block in 0..len / KEYS_PER_BLOCK {
        out[block * KEYS_PER_BLOCK..][..KEYS_PER_BLOCK]
            .copy_from_slice(&ranks.load_block::<KEYS_PER_BLOCK>(block * KEYS_PER_BLOCK));
    }
    // A partial last block is loaded so that it overlaps the previous block.
    out[len - KEYS_PER_BLOCK..len].copy_from_slice(&ranks.load_block::<KEYS_PER_BLOCK>(len - KEYS_PER_BLOCK));
    out
}
