//! Few items of a short segment: a bound from the maxima of groups, and places by counting. Nothing is
//! allocated or sorted.
//!
//! The groups are those of [`delegates`](super::delegates), but there are always 32.

use super::bisection;
use super::delegates::Maxima;
use super::filter::equal_to;
use crate::cpu::io::output::RowSink;
use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::rules::{Rules, Ties};
use crate::cpu::runtime::scratch::Pooled;
use crate::cpu::runtime::simd::{Predicate, Simd, Vectorized, dispatch};
use crate::key::{Key, Ranked};
use cluster_topk_abi::key_order::KeyBits;

const GROUPS: usize = 32;
/// The lengths for which it is faster: with fewer keys the maxima say little.
const LENGTHS: core::ops::RangeInclusive<usize> = 2 * GROUPS..=4096;
/// With more items many groups hold two of them, and the bound lets many keys through.
const MOST_ITEMS: usize = 16;
/// Places for keys that reach the bound.
const CANDIDATES: usize = 64;

/// Selects `k` items, best first. Returns false, and writes nothing, if this method does not apply.
#[inline]
pub(super) fn select<K: Key<Ordered: Pooled>>(
    ranks: Ranks<'_, K>,
    k: usize,
    rules: Rules,
    sink: &mut RowSink<'_, '_, K>,
) -> bool {
    // LLVM 22.1 never finishes selecting the instructions for these instances.
    if const { cfg!(target_arch = "aarch64") && size_of::<K>() == 8 } {
        return false;
    }
    k <= MOST_ITEMS
        && LENGTHS.contains(&ranks.len())
        && rules.selects_in_output_order()
        && dispatch(Short { ranks, k, rules, sink })
}

/// The work of [`select`].
struct Short<'s, 'r, 'o, K: Key> {
    ranks: Ranks<'s, K>,
    k: usize,
    rules: Rules,
    sink: &'s mut RowSink<'r, 'o, K>,
}

impl<K: Key<Ordered: Pooled>> Vectorized for Short<'_, '_, '_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, sink } = self;
        let maxima = maxima(simd, ranks);
        let bound = kth(&maxima, k);
        // If maxima tie at the bound, many keys may. Then only larger keys are candidates, and ties fill the
        // row.
        let has_ties = bisection::count(&maxima, |rank| rank >= bound) > k;
        let (least, mut start) = if !has_ties {
            (bound, 0)
        } else if bound == K::Ordered::ONES {
            (bound, ranks.len())
        } else {
            // If no maximum is larger, only a key that belongs to no group can be.
            let is_largest = bisection::count(&maxima, |rank| rank > bound) == 0;
            (
                K::Ordered::from_u64(bound.to_u64() + 1),
                if is_largest { ranks.len() / GROUPS * GROUPS } else { 0 },
            )
        };
        let mut candidates = [<K::Ordered as Ranked>::Packed::default(); CANDIDATES];
        let mut count = 0;
        while start < ranks.len() {
            let mut reached = ranks.bitmask(simd, start, Predicate::AtLeast(least));
            if count + reached.count_ones() as usize > CANDIDATES {
                return false;
            }
            while reached != 0 {
                let index = start + reached.trailing_zeros() as usize;
                candidates[count] = ranks.rank(index).pack(match rules.ties {
                    Ties::First => !(index as u32),
                    Ties::Last => index as u32,
                });
                count += 1;
                reached &= reached - 1;
            }
            start += BLOCK;
        }
        for &candidate in &candidates[..count] {
            // No two candidates are equal.
            let place = candidates[..count].iter().filter(|&&other| other > candidate).count();
            if place < k {
                let index = <K::Ordered as Ranked>::index(candidate);
                sink.item(place, if rules.ties == Ties::First { !index } else { index } as usize);
            }
        }
        if count < k {
            equal_to(ranks, 0..ranks.len(), bound, k - count, rules.ties, |index| {
                sink.item(count, index);
                count += 1;
            });
        }
        true
    }
}

/// The largest key of each group. The keys behind the last whole group are left out, which only lowers the
/// bound.
#[inline(always)]
fn maxima<K: Key>(simd: impl Simd, ranks: Ranks<'_, K>) -> [K::Ordered; GROUPS] {
    let mut out = [K::Ordered::ZERO; GROUPS];
    let (rows, start) = (ranks.len() / GROUPS, 0);
    match size_of::<K::Ordered>() {
        4 => Maxima::<K, 16> { ranks, rows, start, out: &mut out }.call(simd),
        8 => Maxima::<K, 8> { ranks, rows, start, out: &mut out }.call(simd),
        _ => Maxima::<K, 32> { ranks, rows, start, out: &mut out }.call(simd),
    }
    out
}

/// The k-th largest of `ranks`: the least one that fewer than `k` are above.
#[inline(always)]
fn kth<R: Ranked>(ranks: &[R; GROUPS], k: usize) -> R {
    let mut above = [0u32; GROUPS];
    for &other in ranks {
        for group in 0..GROUPS {
            above[group] += u32::from(other > ranks[group]);
        }
    }
    let mut kth = R::ONES;
    for group in 0..GROUPS {
        let rank = if above[group] < k as u32 { ranks[group] } else { R::ONES };
        kth = if rank < kth { rank } else { kth };
    }
    kth
}
