//! Applies a mask, skipped keys and magnitudes to a segment's keys as they are read, without making a copy.

use super::KEYS_PER_WORD;
use crate::cpu::ranks::{KEYS_PER_BLOCK, SegmentRanks};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use fearless_simd::{SimdBase, SimdInt};

/// A view of a contiguous segment that hides the keys which must not be selected.
#[derive(Clone, Copy)]
pub(crate) struct AllowedKeys<'a, K: Key> {
    /// The keys from the start of the segment to the end of its interior.
    pub(crate) ranks: SegmentRanks<'a, K>,
    /// The start of the interior. Earlier keys are not allowed.
    pub(crate) first_index: usize,
    /// The segment's row of the mask, if there is one. It has a bit for every key of `ranks`.
    pub(crate) mask: Option<&'a [u32]>,
    /// The [rank](crate::cpu#ranks) of the key that the call skips, before any magnitude is taken.
    pub(crate) skipped_rank: Option<K::Ordered>,
    /// The transform that is applied to each key before its rank is computed, if the call selects by
    /// magnitude.
    pub(crate) magnitude: Option<Magnitude>,
}

impl<'a, K: Key> AllowedKeys<'a, K> {
    /// Creates a view that allows every key.
    pub(crate) const fn all(ranks: SegmentRanks<'a, K>) -> Self {
        Self { ranks, first_index: 0, mask: None, skipped_rank: None, magnitude: None }
    }

    /// Returns the rank of key `i`, or of its magnitude, whether or not the key is allowed.
    #[inline(always)]
    pub(crate) fn rank(self, i: usize) -> K::Ordered {
        let key = bytemuck::cast::<K, K::Ordered>(self.ranks.keys[i]);
        self.ranks
            .order
            .rank::<K>(bytemuck::cast(self.magnitude.map_or(key, |magnitude| magnitude.apply(key))))
    }

    /// Returns the rank of key `i` if it is allowed, and otherwise zero.
    #[inline(always)]
    pub(crate) fn rank_or_zero(self, i: usize) -> K::Ordered {
        let is_set = self.mask.is_none_or(|words| words[i / KEYS_PER_WORD] >> (i % KEYS_PER_WORD) & 1 == 1);
        let is_allowed = is_set & (i >= self.first_index) & (self.skipped_rank != Some(self.ranks.rank(i)));
        core::hint::select_unpredictable(is_allowed, self.rank(i), K::Ordered::ZERO)
    }

    /// Returns the number of blocks of [`KEYS_PER_BLOCK`] keys, including a partial last block.
    pub(crate) const fn block_count(self) -> usize {
        self.ranks.len().div_ceil(KEYS_PER_BLOCK)
    }
}

impl<K: Key<Ordered: SimdRank>> AllowedKeys<'_, K> {
    /// Returns a bitmask of the keys in block number `block` that are allowed and whose rank matches
    /// `predicate`. The keys are not read if the mask excludes the whole block.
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
                // Clear the bits of the zeros that pad a partial last block.
                passed & u64::MAX >> (start + KEYS_PER_BLOCK).saturating_sub(self.ranks.len())
            }
        };
        if bits == 0 {
            return 0;
        }
        // Without magnitudes, skipped keys can have passed only if their rank matches the predicate.
        if let Some(skipped) =
            self.skipped_rank.filter(|&skipped| self.magnitude.is_some() || predicate.matches(skipped))
        {
            bits &= !self.ranks.bitmask(simd, start, RankPredicate::Equal(skipped));
        }
        // Clear the bits of the keys before the interior.
        bits & u64::MAX.unbounded_shl(self.first_index.saturating_sub(start) as u32)
    }

    /// Returns the number of allowed keys that have this rank.
    pub(crate) fn count_equal(self, rank: K::Ordered) -> u32 {
        dispatch(CountEqualOp { allowed: self, rank })
    }
}

/// Applies [`Magnitude::apply`] to a vector of keys, which are given as their bit patterns.
#[inline(always)]
pub(crate) fn vector_magnitudes<S: Simd, R: SimdRank, V: SimdInt<S, Element = R, Unsigned = V>>(
    magnitude: Magnitude,
    keys: V,
) -> V {
    // `carry` is nonzero only for signed integers. A float only needs its sign bit cleared.
    if magnitude.carry == 0 {
        keys & !R::from_u64(magnitude.flipped)
    } else {
        keys.cast_signed().unsigned_abs()
    }
}

/// Returns the magnitudes of the first `N` keys, padded with zeros if there are fewer. `N` must be a multiple
/// of 16.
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

/// Copies at most `N` keys to an array that is padded with zeros. It replaces a load that would run past the
/// end of the buffer.
#[cold]
pub(crate) fn zero_padded<R: KeyBits, const N: usize>(keys: &[R]) -> [R; N] {
    let mut block = [R::ZERO; N];
    block[..keys.len()].copy_from_slice(keys);
    block
}

/// The loop of [`AllowedKeys::count_equal`].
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
