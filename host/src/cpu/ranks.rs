//! Keys as ranks: unsigned bits of the key's width, larger meaning preferred.

use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdRank};
use crate::key::{Direction, Key, KeyType, NanOrder, RankBits};
use cluster_topk_abi::key_order::{KeyBits, KeyKind, Ranking};
use core::hint::select_unpredictable;
use core::ops::Range;
use fearless_simd::SimdInt;

/// Keys that are compared at once: one for each bit of a bitmask.
pub(super) const KEYS_PER_BLOCK: usize = 64;
/// How far ahead keys are prefetched.
pub(super) const PREFETCH_DISTANCE_BYTES: usize = 4096;

/// How ranks come from keys, and keys from ranks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RankOrder<R> {
    /// All ones where the smallest keys are wanted. Applied after −0.0 was folded into +0.0, so that the
    /// fold holds in either direction.
    flip_mask: R,
    /// What is added to a float in offset binary, so that the NaNs of one sign wrap around to the other end.
    nan_offset: R,
}

impl<R: RankBits> RankOrder<R> {
    /// The order of unsigned keys that are ranks already.
    pub(super) const IDENTITY: Self = Self { flip_mask: R::ZERO, nan_offset: R::ZERO };

    /// The order of keys of type `key`, whose bits a `K` holds. Signed integers are held as unsigned ones,
    /// and then their sign bit is flipped here.
    pub(crate) fn new<K: Key<Ordered = R>>(key: KeyType, direction: Direction, nans: NanOrder) -> Self {
        let sign = R::narrow_masks(key.masks()).m2 ^ R::narrow_masks(K::TYPE.masks()).m2;
        let reversed = match direction {
            Direction::Largest => R::ZERO,
            Direction::Smallest => R::ONES,
        };
        // The best key has the greatest rank here, and zero is added before the direction is applied.
        let zero = R::from_u64(Ranking::of(key, direction, nans).zero()) ^ reversed ^ R::ONES;
        Self { flip_mask: sign ^ reversed, nan_offset: zero ^ R::narrow_masks(key.masks()).m2 }
    }

    /// Applies the direction, and flips the sign bit of signed integers that are held as unsigned ones.
    #[inline(always)]
    fn apply_direction(self, ordered: R) -> R {
        ordered ^ self.flip_mask
    }

    /// The rank of a key.
    ///
    /// Numbers compare as by [`Key::key_cmp`]. A float becomes offset binary, which needs no test for −0.0:
    /// one of two sums by its sign, four vector instructions with the order of NaNs and the direction.
    /// For a negative float that is one more than `Key::ordered`, so the two must not be compared.
    #[inline(always)]
    pub(crate) fn rank<K: Key<Ordered = R>>(self, key: K) -> R {
        if !is_float::<K>() {
            return self.apply_direction(key.to_ordered_bits());
        }
        let (bits, sign) = (bytemuck::cast::<K, R>(key), K::zeroed().to_ordered_bits());
        let negative = R::from_u64(self.nan_offset.to_u64().wrapping_sub(bits.to_u64()));
        let positive = R::from_u64((self.nan_offset ^ sign).to_u64().wrapping_add(bits.to_u64()));
        self.apply_direction(select_unpredictable(bits >= sign, negative, positive))
    }

    /// [`rank`](Self::rank) for the bits of a vector of keys.
    #[inline(always)]
    pub(super) fn rank_vector<K: Key<Ordered = R>, S: Simd, V: SimdInt<S, Element = R, Unsigned = V>>(
        self,
        bits: V,
    ) -> V
    where
        R: SimdRank,
    {
        // The sign bit for floats and signed integers, otherwise zero.
        let sign = K::zeroed().to_ordered_bits();
        if is_float::<K>() {
            // For short rows this was faster than the choice between two sums.
            ((bits.cast_signed().unsigned_abs() ^ (bits & sign)) + (self.nan_offset ^ sign)) ^ self.flip_mask
        } else {
            bits ^ self.apply_direction(sign)
        }
    }

    /// The key of a rank, unless the zeros of a float share it.
    #[inline(always)]
    pub(super) fn key_from_rank<K: Key<Ordered = R>>(self, rank: R) -> K {
        let masks = R::narrow_masks(K::TYPE.masks());
        let ordered = rank ^ self.flip_mask;
        bytemuck::cast(if is_float::<K>() {
            R::from_u64(ordered.to_u64().wrapping_sub(self.nan_offset.to_u64())).to_sign_magnitude()
        } else {
            R::from_ordered(ordered, masks)
        })
    }

    /// The key of the least rank. The zeros of a float share a rank, so one rank has no key: it may be 0.
    #[inline(always)]
    pub(super) fn worst_key<K: Key<Ordered = R>>(self) -> K {
        let of_zero = self.key_from_rank::<K>(R::ZERO);
        if self.rank(of_zero) == R::ZERO { of_zero } else { self.key_from_rank(R::from_u64(1)) }
    }

    /// Whether each rank above `rank`, and `rank` itself, belongs to one bit pattern of `K` only.
    pub(super) fn is_invertible_from<K: Key<Ordered = R>>(self, rank: R) -> bool {
        !is_float::<K>() || rank > self.rank(K::zeroed())
    }
}

#[inline(always)]
const fn is_float<K: Key>() -> bool {
    const { matches!(K::TYPE.kind(), KeyKind::Float) }
}

/// The ranks of one segment, by position. Its keys lie side by side.
#[derive(Clone, Copy)]
pub(super) struct SegmentRanks<'a, K: Key> {
    pub(super) keys: &'a [K],
    /// The last index that is prefetched: that of the buffer's last key.
    last_buffer_index: usize,
    pub(super) order: RankOrder<K::Ordered>,
    /// The keys that this thread selects from next, for a
    /// [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher). May be empty.
    pub(super) upcoming_keys: &'a [K],
}

impl<'a, K: Key> SegmentRanks<'a, K> {
    pub(super) const fn new(keys: &'a [K], order: RankOrder<K::Ordered>) -> Self {
        Self { keys, last_buffer_index: keys.len().saturating_sub(1), order, upcoming_keys: &[] }
    }

    /// The ranks of the first `len` keys. The others can still be prefetched.
    #[inline(always)]
    pub(super) fn truncated(self, len: usize) -> Self {
        Self { keys: &self.keys[..len], ..self }
    }

    /// The same ranks, with [`upcoming`](Self::upcoming) keys.
    pub(super) const fn with_upcoming_keys(self, upcoming_keys: &'a [K]) -> Self {
        Self { upcoming_keys, ..self }
    }

    /// The number of keys.
    #[inline(always)]
    pub(super) const fn len(self) -> usize {
        self.keys.len()
    }

    /// The rank of key `i`, `i` < [`len`](Self::len).
    #[inline(always)]
    pub(super) fn rank(self, i: usize) -> K::Ordered {
        self.order.rank(self.keys[i])
    }

    /// The ranks of the keys with these indices.
    #[inline(always)]
    pub(super) fn iter_range(self, indices: Range<usize>) -> impl Iterator<Item = K::Ordered> {
        self.keys[indices].iter().map(move |&key| self.order.rank(key))
    }

    /// Has the processor load the cache line with key `i` ahead. That may lie beyond the segment.
    ///
    /// Prefetching stops at the end of the buffer, since each prefetch from an unmapped page walks the page
    /// table.
    #[inline(always)]
    pub(super) fn prefetch(self, i: usize) {
        prefetch(self.keys.as_ptr().wrapping_add(i.min(self.last_buffer_index)), CacheLevel::L1);
    }

    /// Prefetches `count` keys, from [`PREFETCH_DISTANCE_BYTES`] after key `start` on, if they lie within the buffer.
    #[inline(always)]
    pub(super) fn prefetch_ahead(self, start: usize, count: usize) {
        let first = start + PREFETCH_DISTANCE_BYTES / size_of::<K>();
        if first + count <= self.last_buffer_index + 1 {
            for line in 0..(count * size_of::<K>()).div_ceil(CACHE_LINE_BYTES) {
                prefetch(
                    self.keys.as_ptr().wrapping_add(first).wrapping_byte_add(line * CACHE_LINE_BYTES),
                    CacheLevel::L1,
                );
            }
        }
    }

    /// Bit `i` says whether `predicate` holds for key `start + i`. Bits beyond the segment are zero; `start`
    /// is within it.
    #[inline(always)]
    pub(super) fn bitmask(self, simd: impl Simd, start: usize, predicate: RankPredicate<K::Ordered>) -> u64
    where
        K::Ordered: SimdRank,
    {
        if let Some(last) = self.len().checked_sub(KEYS_PER_BLOCK) {
            // The last block overlaps the one before.
            let first = start.min(last);
            return predicate.bitmask(simd, &self.load_block::<KEYS_PER_BLOCK>(first)) >> (start - first);
        }
        (start..self.len()).rev().fold(0, |bits, i| bits << 1 | u64::from(predicate.matches(self.rank(i))))
    }

    /// The ranks of `W` neighbouring keys from `start`, all within the segment.
    #[inline(always)]
    pub(super) fn load_block<const W: usize>(self, start: usize) -> [K::Ordered; W] {
        // A loop, not `from_fn`: that one is not always inlined, and then not compiled for the vector unit.
        let mut ranks = [K::Ordered::ZERO; W];
        for (rank, key) in ranks.iter_mut().zip(&self.keys[start..start + W]) {
            *rank = self.order.rank(*key);
        }
        ranks
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fearless_simd::{Level, SimdBase, u16x16};
    use half::f16;

    fn vector_rank<S: Simd>(simd: S, order: RankOrder<u16>, key: f16) -> u16 {
        order.rank_vector::<f16, S, _>(u16x16::splat(simd, key.to_bits()))[0]
    }

    #[test]
    fn ranks_of_all_half_floats_follow_each_order_of_nans_and_zeros_tie() {
        let mut by_sign: Vec<f16> = (0..=u16::MAX).map(f16::from_bits).collect();
        by_sign.sort_by(f16::total_cmp);
        let negative_nans = by_sign.iter().take_while(|key| key.is_nan()).count();
        for (direction, nans) in
            Direction::ALL.into_iter().flat_map(|one| NanOrder::ALL.map(|nans| (one, nans)))
        {
            let (order, mut keys) = (RankOrder::new::<f16>(KeyType::F16, direction, nans), by_sign.clone());
            match (nans, direction) {
                (NanOrder::BySignAndPayload, _) => {}
                (NanOrder::Largest, _) | (NanOrder::Last, Direction::Smallest) => {
                    keys.rotate_left(negative_nans)
                }
                _ => keys.rotate_right(negative_nans),
            }
            if direction == Direction::Smallest {
                keys.reverse();
            }
            for &[worse, better] in keys.array_windows() {
                let are_zeros = worse == f16::ZERO && better == f16::ZERO;
                assert_eq!(order.rank(worse) == order.rank(better), are_zeros);
                assert!(order.rank(worse) <= order.rank(better), "{worse}, {better}");
            }
            assert_eq!(order.worst_key::<f16>().to_bits(), keys[0].to_bits());
            for &key in &keys {
                let rank = order.rank(key);
                assert_eq!(
                    fearless_simd::dispatch!(Level::new(), simd => vector_rank(simd, order, key)),
                    rank
                );
                assert_eq!(
                    order.key_from_rank::<f16>(rank).to_bits(),
                    if key == f16::ZERO { 0 } else { key.to_bits() }
                );
            }
        }
    }
}
