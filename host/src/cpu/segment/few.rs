//! Very few items of a short segment: the maximum, again and again. Each time its key is taken out.
//!
//! This takes about `k` sweeps over keys that lie in registers or in the first cache. The other ways need a
//! bound first, which costs more than a few such sweeps.

use crate::cpu::io::output::RowSink;
use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch, maximum};
use crate::key::Key;
use cluster_topk_abi::key_order::KeyBits;
use core::hint::select_unpredictable;

/// The most keys of a segment, in blocks.
const MOST_BLOCKS: usize = 4;
/// The most keys that all sweeps together visit.
const MOST_VISITS: usize = 512;

/// Selects `k` items, best first. Returns false if this method does not apply; the caller selects again and
/// overwrites the row.
#[inline]
pub(super) fn select<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    sink: &mut RowSink<'_, '_, K>,
) -> bool {
    let blocks = ranks.len().div_ceil(BLOCK);
    if !rules.selects_in_output_order()
        || k > ranks.len()
        || ranks.len() < BLOCK
        || k.saturating_mul(blocks * BLOCK) > MOST_VISITS
    {
        return false;
    }
    match blocks {
        1 => dispatch(Few::<_, BLOCK> { ranks, k, rules, sink }),
        2 => dispatch(Few::<_, { 2 * BLOCK }> { ranks, k, rules, sink }),
        3..=MOST_BLOCKS => dispatch(Few::<_, { MOST_BLOCKS * BLOCK }> { ranks, k, rules, sink }),
        _ => false,
    }
}

/// The work of [`select`], for up to `KEYS` keys.
struct Few<'s, 'r, 'o, K: Key, const KEYS: usize> {
    ranks: Ranks<'s, K>,
    k: usize,
    rules: Rules,
    sink: &'s mut RowSink<'r, 'o, K>,
}

impl<K: Key<Ordered: Pooled>, const KEYS: usize> Vectorized for Few<'_, '_, '_, K, KEYS> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, sink } = self;
        let mut left = if ranks.len() == KEYS { ranks.block::<KEYS>(0) } else { padded(ranks) };
        for place in 0..k {
            let best = maximum(simd, &left);
            if best == K::Ordered::ZERO {
                // This could be a key of rank 0, or the place of one that was taken out.
                return false;
            }
            let (mut first, mut last) = (KEYS, 0);
            for (number, block) in left.as_chunks::<BLOCK>().0.iter().enumerate() {
                let equal = Predicate::Equal(best).bitmask(simd, block);
                let (low, high) = (equal.trailing_zeros() as usize, (equal | 1).ilog2() as usize);
                first = first.min(select_unpredictable(equal != 0, number * BLOCK + low, KEYS));
                last = select_unpredictable(equal != 0, number * BLOCK + high, last);
            }
            let index = if rules.ties == Ties::First { first } else { last };
            left[index] = K::Ordered::ZERO;
            sink.item(place, index);
        }
        true
    }
}

/// The ranks, and zeros behind the last.
#[inline(always)]
fn padded<K: Key, const KEYS: usize>(ranks: Ranks<'_, K>) -> [K::Ordered; KEYS] {
    let (len, mut out) = (ranks.len(), [K::Ordered::ZERO; KEYS]);
    for block in 0..len / BLOCK {
        out[block * BLOCK..][..BLOCK].copy_from_slice(&ranks.block::<BLOCK>(block * BLOCK));
    }
    // The last block overlaps the one before.
    out[len - BLOCK..len].copy_from_slice(&ranks.block::<BLOCK>(len - BLOCK));
    out
}
