//! Few items of a short segment: a bound from the maxima of groups, and places by counting. Nothing is
//! allocated or sorted.
//!
//! The groups are those of [`delegates`](super::delegates), but there are always 32.

use super::bisection;
use super::delegates::GroupMaximaOp;
use super::filter::for_each_equal;
use crate::cpu::io::output::RowWriter;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::rules::{PreferredTies, SelectionRules};
use crate::cpu::runtime::scratch::RankWithScratch;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, dispatch};
use crate::key::{Key, RankBits};
use cluster_topk_abi::key_order::KeyBits;

const GROUP_COUNT: usize = 32;
/// The lengths for which it is faster: with fewer keys the maxima say little.
const SUPPORTED_LENGTHS: core::ops::RangeInclusive<usize> = 2 * GROUP_COUNT..=4096;
/// With more items many groups hold two of them, and the bound lets many keys through.
const MAX_K: usize = 16;
/// Places for keys that reach the bound.
const MAX_CANDIDATES: usize = 64;

/// Selects `k` items, best first. Returns false, and writes nothing, if this method does not apply.
#[inline]
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    sink: &mut RowWriter<'_, '_, K>,
) -> bool {
    // LLVM 22.1 never finishes selecting the instructions for these instances.
    if const { cfg!(target_arch = "aarch64") && size_of::<K>() == 8 } {
        return false;
    }
    k <= MAX_K
        && SUPPORTED_LENGTHS.contains(&ranks.len())
        && rules.selects_in_output_order()
        && dispatch(GroupMaximaSelectOp { ranks, k, rules, sink })
}

/// The work of [`select`].
struct GroupMaximaSelectOp<'s, 'r, 'o, K: Key> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    sink: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for GroupMaximaSelectOp<'_, '_, '_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, sink } = self;
        let maxima = group_maxima(simd, ranks);
        let bound = kth_largest(&maxima, k);
        // If maxima tie at the bound, many keys may. Then only larger keys are candidates, and ties fill the
        // row.
        let has_ties = bisection::count_where(&maxima, |rank| rank >= bound) > k;
        let (least, mut start) = if !has_ties {
            (bound, 0)
        } else if bound == K::Ordered::ONES {
            (bound, ranks.len())
        } else {
            // If no maximum is larger, only a key that belongs to no group can be.
            let is_largest = bisection::count_where(&maxima, |rank| rank > bound) == 0;
            (
                K::Ordered::from_u64(bound.to_u64() + 1),
                if is_largest { ranks.len() / GROUP_COUNT * GROUP_COUNT } else { 0 },
            )
        };
        let mut candidates = [<K::Ordered as RankBits>::Packed::default(); MAX_CANDIDATES];
        let mut count = 0;
        while start < ranks.len() {
            let mut reached = ranks.bitmask(simd, start, RankPredicate::AtLeast(least));
            if count + reached.count_ones() as usize > MAX_CANDIDATES {
                return false;
            }
            while reached != 0 {
                let index = start + reached.trailing_zeros() as usize;
                candidates[count] = ranks.rank(index).pack_with_index(match rules.ties {
                    PreferredTies::First => !(index as u32),
                    PreferredTies::Last => index as u32,
                });
                count += 1;
                reached &= reached - 1;
            }
            start += KEYS_PER_BLOCK;
        }
        for &candidate in &candidates[..count] {
            // No two candidates are equal.
            let place = candidates[..count].iter().filter(|&&other| other > candidate).count();
            if place < k {
                let index = <K::Ordered as RankBits>::unpack_index(candidate);
                sink.write_item(
                    place,
                    if rules.ties == PreferredTies::First { !index } else { index } as usize,
                );
            }
        }
        if count < k {
            for_each_equal(ranks, 0..ranks.len(), bound, k - count, rules.ties, |index| {
                sink.write_item(count, index);
                count += 1;
            });
        }
        true
    }
}

/// The largest key of each group. The keys behind the last whole group are left out, which only lowers the
/// bound.
#[inline(always)]
fn group_maxima<K: Key>(simd: impl Simd, ranks: SegmentRanks<'_, K>) -> [K::Ordered; GROUP_COUNT] {
    let mut out = [K::Ordered::ZERO; GROUP_COUNT];
    let (rows, start) = (ranks.len() / GROUP_COUNT, 0);
    match size_of::<K::Ordered>() {
        4 => GroupMaximaOp::<K, 16> { ranks, rows, start, out: &mut out }.call(simd),
        8 => GroupMaximaOp::<K, 8> { ranks, rows, start, out: &mut out }.call(simd),
        _ => GroupMaximaOp::<K, 32> { ranks, rows, start, out: &mut out }.call(simd),
    }
    out
}

/// The k-th largest of `ranks`: the least one that fewer than `k` are above.
#[inline(always)]
fn kth_largest<R: RankBits>(ranks: &[R; GROUP_COUNT], k: usize) -> R {
    let mut above = [0u32; GROUP_COUNT];
    for &other in ranks {
        for group in 0..GROUP_COUNT {
            above[group] += u32::from(other > ranks[group]);
        }
    }
    let mut kth = R::ONES;
    for group in 0..GROUP_COUNT {
        let rank = if above[group] < k as u32 { ranks[group] } else { R::ONES };
        kth = if rank < kth { rank } else { kth };
    }
    kth
}
