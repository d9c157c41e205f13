//! The keys of one segment where they lie, and a bit for each that may be selected.

use super::KEYS_PER_WORD;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use fearless_simd::{SimdBase, SimdInt};

/// The keys that may be selected from a contiguous segment.
#[derive(Clone, Copy)]
pub(crate) struct AllowedKeys<'a, K: Key> {
    /// From the first key of the segment to the last that may be selected.
    pub(crate) ranks: SegmentRanks<'a, K>,
    /// The keys before this one are left out.
    pub(crate) first_index: usize,
    /// The words of the segment's mask, if it has one. They cover `ranks`.
    pub(crate) mask: Option<&'a [u32]>,
    /// The rank of the keys that are skipped, if any are.
    pub(crate) skipped_rank: Option<K::Ordered>,
    /// What becomes of the other keys before they are ranked, if anything does.
    pub(crate) magnitude: Option<Magnitude>,
}

impl<'a, K: Key> AllowedKeys<'a, K> {
    /// Every key.
    pub(crate) const fn all(ranks: SegmentRanks<'a, K>) -> Self {
        Self { ranks, first_index: 0, mask: None, skipped_rank: None, magnitude: None }
    }

    /// The rank of key `i`.
    #[inline(always)]
    pub(crate) fn rank(self, i: usize) -> K::Ordered {
        let key = bytemuck::cast::<K, K::Ordered>(self.ranks.keys[i]);
        self.ranks
            .order
            .rank::<K>(bytemuck::cast(self.magnitude.map_or(key, |magnitude| magnitude.apply(key))))
    }

    /// The rank of key `i`, or zero if it may not be selected.
    #[inline(always)]
    pub(crate) fn rank_or_zero(self, i: usize) -> K::Ordered {
        let is_set = self.mask.is_none_or(|words| words[i / KEYS_PER_WORD] >> (i % KEYS_PER_WORD) & 1 == 1);
        let is_allowed = is_set & (i >= self.first_index) & (self.skipped_rank != Some(self.ranks.rank(i)));
        core::hint::select_unpredictable(is_allowed, self.rank(i), K::Ordered::ZERO)
    }

    /// The number of blocks of [`KEYS_PER_BLOCK`] keys.
    pub(crate) const fn block_count(self) -> usize {
        self.ranks.len().div_ceil(KEYS_PER_BLOCK)
    }
}

impl<K: Key<Ordered: SimdRank>> AllowedKeys<'_, K> {
    /// A bit for each key of a block that may be selected, and for which `predicate` holds. Keys are not read
    /// if the mask excludes them all.
    #[inline(always)]
    pub(crate) fn bitmask_where(
        self,
        simd: impl Simd,
        block: usize,
        predicate: RankPredicate<K::Ordered>,
    ) -> u64 {
        let start = block * KEYS_PER_BLOCK;
        let mut bits = match self.mask.map(|words| &words[start / KEYS_PER_WORD..]) {
            Some(&[low, high, ..]) => u64::from(high) << KEYS_PER_WORD | u64::from(low),
            Some(&[low]) => low.into(),
            _ => u64::MAX,
        };
        if bits == 0 {
            return 0;
        }
        self.ranks.prefetch_ahead(start, KEYS_PER_BLOCK);
        bits &= match self.magnitude {
            None => self.ranks.bitmask(simd, start, predicate),
            Some(magnitude) => {
                let keys = block_magnitudes::<_, _, KEYS_PER_BLOCK>(
                    simd,
                    magnitude,
                    bytemuck::cast_slice::<K, K::Ordered>(&self.ranks.keys[start..]),
                );
                let passed = SegmentRanks::<K>::new(bytemuck::cast_slice(&keys), self.ranks.order)
                    .bitmask(simd, 0, predicate);
                passed & u64::MAX >> (start + KEYS_PER_BLOCK).saturating_sub(self.ranks.len())
            }
        };
        if bits == 0 {
            return 0;
        }
        if let Some(skipped) =
            self.skipped_rank.filter(|&skipped| self.magnitude.is_some() || predicate.matches(skipped))
        {
            bits &= !self.ranks.bitmask(simd, start, RankPredicate::Equal(skipped));
        }
        bits & u64::MAX.unbounded_shl(self.first_index.saturating_sub(start) as u32)
    }

    /// The number of keys that may be selected and have this rank.
    pub(crate) fn count_equal(self, rank: K::Ordered) -> u32 {
        dispatch(CountEqualOp { allowed: self, rank })
    }
}

/// [`Magnitude::apply`] for the bits of a vector of keys.
#[inline(always)]
pub(crate) fn vector_magnitudes<S: Simd, R: SimdRank, V: SimdInt<S, Element = R, Unsigned = V>>(
    magnitude: Magnitude,
    keys: V,
) -> V {
    // Only the negation of an integer has a carry.
    if magnitude.carry == 0 {
        keys & !R::from_u64(magnitude.flipped)
    } else {
        keys.cast_signed().unsigned_abs()
    }
}

/// The magnitudes of the first `N` keys, followed by zeros if they are fewer. `N` is a multiple of 16.
#[inline(always)]
fn block_magnitudes<S: Simd, R: SimdRank, const N: usize>(
    simd: S,
    magnitude: Magnitude,
    keys: &[R],
) -> [R; N] {
    let (from, mut block): (&[R; N], _) =
        (if let Some(all) = keys.first_chunk() { all } else { &zero_padded(keys) }, [R::ZERO; N]);
    for (to, from) in block.chunks_exact_mut(R::Vector::<S>::LEN).zip(from.chunks_exact(R::Vector::<S>::LEN))
    {
        vector_magnitudes(magnitude, R::Vector::<S>::from_slice(simd, from)).store_slice(to);
    }
    block
}

/// The last keys of the buffer, followed by zeros.
#[cold]
pub(crate) fn zero_padded<R: KeyBits, const N: usize>(keys: &[R]) -> [R; N] {
    let mut block = [R::ZERO; N];
    block[..keys.len()].copy_from_slice(keys);
    block
}

/// The work of [`AllowedKeys::count_equal`].
struct CountEqualOp<'a, K: Key> {
    allowed: AllowedKeys<'a, K>,
    rank: K::Ordered,
}

impl<K: Key<Ordered: SimdRank>> SimdOp for CountEqualOp<'_, K> {
    type Output = u32;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> u32 {
        let mut count = 0;
        for block in 0..self.allowed.block_count() {
            count += self.allowed.bitmask_where(simd, block, RankPredicate::Equal(self.rank)).count_ones();
        }
        count
    }
}
