//! Selects a few items from a short segment, without allocating or sorting.
//!
//! The keys are divided into 32 groups, as for [`delegates`](super::delegates), and the k-th largest group
//! maximum is the bound. Each candidate's output slot is then the number of better candidates.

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
/// The segment lengths for which this method is the fastest. With fewer keys, the maxima give a poor bound.
const SUPPORTED_LENGTHS: core::ops::RangeInclusive<usize> = 2 * GROUP_COUNT..=4096;
/// With a larger k, many groups contain two of the best keys, so too many keys pass the bound.
const MAX_K: usize = 16;
/// The capacity of the array of candidates. The method gives up if more keys pass the bound.
const MAX_CANDIDATES: usize = 64;

/// Writes the `k` best items, best first. If this method does not apply, or too many keys pass the bound, it
/// writes nothing and returns false.
#[inline]
pub(super) fn select<K: Key<Ordered: RankWithScratch>>(
    ranks: SegmentRanks<'_, K>,
    k: usize,
    rules: SelectionRules,
    writer: &mut RowWriter<'_, '_, K>,
) -> bool {
    // LLVM 22.1 hangs in instruction selection for 64-bit keys on AArch64.
    if const { cfg!(target_arch = "aarch64") && size_of::<K>() == 8 } {
        return false;
    }
    k <= MAX_K
        && SUPPORTED_LENGTHS.contains(&ranks.len())
        && rules.selects_in_output_order()
        && dispatch(GroupMaximaSelectOp { ranks, k, rules, writer })
}

/// The vectorised part of [`select`].
struct GroupMaximaSelectOp<'s, 'r, 'o, K: Key> {
    ranks: SegmentRanks<'s, K>,
    k: usize,
    rules: SelectionRules,
    writer: &'s mut RowWriter<'r, 'o, K>,
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for GroupMaximaSelectOp<'_, '_, '_, K> {
    type Output = bool;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> bool {
        let Self { ranks, k, rules, writer } = self;
        let maxima = group_maxima(simd, ranks);
        let bound = kth_largest(&maxima, k);
        // If more than k maxima reach the bound, several equal it, and many keys may equal it too. In that
        // case only the keys above the bound are candidates, and ties fill the remaining slots afterwards.
        // The search for candidates begins at `start`.
        let has_ties = bisection::count_where(&maxima, |rank| rank >= bound) > k;
        let (min_rank, mut start) = if !has_ties {
            (bound, 0)
        } else if bound == K::Ordered::ONES {
            // No rank can be above the bound, so skip the search.
            (bound, ranks.len())
        } else {
            // If no maximum is above the bound, only the last keys, which belong to no group, can be above
            // it.
            let is_bound_max = bisection::count_where(&maxima, |rank| rank > bound) == 0;
            (
                K::Ordered::from_u64(bound.to_u64() + 1),
                if is_bound_max { ranks.len() / GROUP_COUNT * GROUP_COUNT } else { 0 },
            )
        };
        let mut candidates = [<K::Ordered as RankBits>::Packed::default(); MAX_CANDIDATES];
        let mut count = 0;
        while start < ranks.len() {
            let mut reached = ranks.bitmask(simd, start, RankPredicate::AtLeast(min_rank));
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
            // Candidates include their index, so no two are equal, and each gets a different slot.
            let slot = candidates[..count].iter().filter(|&&other| other > candidate).count();
            if slot < k {
                let index = <K::Ordered as RankBits>::unpack_index(candidate);
                writer.write_item(
                    slot,
                    if rules.ties == PreferredTies::First { !index } else { index } as usize,
                );
            }
        }
        if count < k {
            for_each_equal(ranks, 0..ranks.len(), bound, k - count, rules.ties, |index| {
                writer.write_item(count, index);
                count += 1;
            });
        }
        true
    }
}

/// Returns the largest rank of each group. The last `len % 32` keys belong to no group. Ignoring them can
/// only lower the bound.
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

/// Returns the k-th largest of `ranks`, which is the smallest rank that fewer than `k` ranks exceed.
#[inline(always)]
fn kth_largest<R: RankBits>(ranks: &[R; GROUP_COUNT], k: usize) -> R {
    let mut larger_counts = [0u32; GROUP_COUNT];
    for &other in ranks {
        for group in 0..GROUP_COUNT {
            larger_counts[group] += u32::from(other > ranks[group]);
        }
    }
    let mut kth = R::ONES;
    for group in 0..GROUP_COUNT {
        let rank = if larger_counts[group] < k as u32 { ranks[group] } else { R::ONES };
        kth = if rank < kth { rank } else { kth };
    }
    kth
}
