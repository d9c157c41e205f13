//! The keys of one segment where they lie, and a bit for each that may be selected.

use super::WORD;
use crate::cpu::ranks::{BLOCK, Ranks};
use crate::cpu::runtime::simd::{Lane, Predicate, Simd, Vectorized, dispatch};
use crate::key::Key;
use cluster_topk_abi::key_order::{KeyBits, Magnitude};
use fearless_simd::{SimdBase, SimdInt};

/// The keys that may be selected from a contiguous segment.
#[derive(Clone, Copy)]
pub(crate) struct Allowed<'a, K: Key> {
    /// From the first key of the segment to the last that may be selected.
    pub(crate) ranks: Ranks<'a, K>,
    /// The keys before this one are left out.
    pub(crate) first: usize,
    /// The words of the segment's mask, if it has one. They cover `ranks`.
    pub(crate) mask: Option<&'a [u32]>,
    /// The rank of the keys that are skipped, if any are.
    pub(crate) skipped: Option<K::Ordered>,
    /// What becomes of the other keys before they are ranked, if anything does.
    pub(crate) magnitude: Option<Magnitude>,
}

impl<'a, K: Key> Allowed<'a, K> {
    /// Every key.
    pub(crate) const fn all(ranks: Ranks<'a, K>) -> Self {
        Self { ranks, first: 0, mask: None, skipped: None, magnitude: None }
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
        let is_set = self.mask.is_none_or(|words| words[i / WORD] >> (i % WORD) & 1 == 1);
        let is_allowed = is_set & (i >= self.first) & (self.skipped != Some(self.ranks.rank(i)));
        core::hint::select_unpredictable(is_allowed, self.rank(i), K::Ordered::ZERO)
    }

    /// The number of blocks of [`BLOCK`] keys.
    pub(crate) const fn blocks(self) -> usize {
        self.ranks.len().div_ceil(BLOCK)
    }
}

impl<K: Key<Ordered: Lane>> Allowed<'_, K> {
    /// A bit for each key of a block that may be selected, and for which `predicate` holds. Keys are not read
    /// if the mask excludes them all.
    #[inline(always)]
    pub(crate) fn passing(self, simd: impl Simd, block: usize, predicate: Predicate<K::Ordered>) -> u64 {
        let start = block * BLOCK;
        let mut bits = match self.mask.map(|words| &words[start / WORD..]) {
            Some(&[low, high, ..]) => u64::from(high) << WORD | u64::from(low),
            Some(&[low]) => low.into(),
            _ => u64::MAX,
        };
        if bits == 0 {
            return 0;
        }
        self.ranks.prefetch_ahead(start, BLOCK);
        bits &= match self.magnitude {
            None => self.ranks.bitmask(simd, start, predicate),
            Some(magnitude) => {
                let keys = magnitudes::<_, _, BLOCK>(
                    simd,
                    magnitude,
                    bytemuck::cast_slice::<K, K::Ordered>(&self.ranks.keys[start..]),
                );
                let passed = Ranks::<K>::new(bytemuck::cast_slice(&keys), self.ranks.order)
                    .bitmask(simd, 0, predicate);
                passed & u64::MAX >> (start + BLOCK).saturating_sub(self.ranks.len())
            }
        };
        if bits == 0 {
            return 0;
        }
        if let Some(skipped) =
            self.skipped.filter(|&skipped| self.magnitude.is_some() || predicate.holds(skipped))
        {
            bits &= !self.ranks.bitmask(simd, start, Predicate::Equal(skipped));
        }
        bits & u64::MAX.unbounded_shl(self.first.saturating_sub(start) as u32)
    }

    /// The number of keys that may be selected and have this rank.
    pub(crate) fn count_equal(self, rank: K::Ordered) -> u32 {
        dispatch(CountEqual { allowed: self, rank })
    }
}

/// [`Magnitude::apply`] for the bits of a vector of keys.
#[inline(always)]
pub(crate) fn magnitudes_of<S: Simd, R: Lane, V: SimdInt<S, Element = R, Unsigned = V>>(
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
fn magnitudes<S: Simd, R: Lane, const N: usize>(simd: S, magnitude: Magnitude, keys: &[R]) -> [R; N] {
    let (from, mut block): (&[R; N], _) =
        (if let Some(all) = keys.first_chunk() { all } else { &padded(keys) }, [R::ZERO; N]);
    for (to, from) in block.chunks_exact_mut(R::Vector::<S>::LEN).zip(from.chunks_exact(R::Vector::<S>::LEN))
    {
        magnitudes_of(magnitude, R::Vector::<S>::from_slice(simd, from)).store_slice(to);
    }
    block
}

/// The last keys of the buffer, followed by zeros.
#[cold]
pub(crate) fn padded<R: KeyBits, const N: usize>(keys: &[R]) -> [R; N] {
    let mut block = [R::ZERO; N];
    block[..keys.len()].copy_from_slice(keys);
    block
}

/// The work of [`Allowed::count_equal`].
struct CountEqual<'a, K: Key> {
    allowed: Allowed<'a, K>,
    rank: K::Ordered,
}

impl<K: Key<Ordered: Lane>> Vectorized for CountEqual<'_, K> {
    type Output = u32;

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) -> u32 {
        let mut count = 0;
        for block in 0..self.allowed.blocks() {
            count += self.allowed.passing(simd, block, Predicate::Equal(self.rank)).count_ones();
        }
        count
    }
}
