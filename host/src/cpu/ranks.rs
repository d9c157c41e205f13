//! Converts keys to [ranks](super#ranks): unsigned integers of the key's width, where larger is better.

use crate::cpu::runtime::prefetch::{CACHE_LINE_BYTES, CacheLevel, prefetch};
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdRank};
use crate::key::{Direction, Key, KeyType, NanOrder, RankBits};
use cluster_topk_abi::key_order::{KeyBits, KeyKind, Ranking};
use core::hint::select_unpredictable;
use core::ops::Range;
use fearless_simd::SimdInt;

/// The number of keys that are tested together, one for each bit of a `u64` bitmask.
pub(super) const KEYS_PER_BLOCK: usize = 64;
/// How far beyond the current key a pass over a segment prefetches.
pub(super) const PREFETCH_DISTANCE_BYTES: usize = 4096;

/// The mapping between keys and ranks, for one key type, direction and order of NaNs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RankOrder<R> {
    /// The bits that are flipped as the last step: all bits if the smallest keys are the best, and otherwise
    /// none. The mask's sign bit is inverted for signed integers that are stored as unsigned ones. Before
    /// that step, −0.0 has been merged with +0.0, so the two zeros tie in either direction.
    flip_mask: R,
    /// Added to a float's [offset-binary](Self::rank) form, so that the NaNs of one sign wrap around to the
    /// other end of the range.
    nan_offset: R,
}

impl<R: RankBits> RankOrder<R> {
    /// The order of unsigned keys that already are ranks.
    pub(super) const IDENTITY: Self = Self { flip_mask: R::ZERO, nan_offset: R::ZERO };

    /// Creates the order for keys of type `key_type` that are stored as `K`. The two types may differ: a
    /// signed integer can be stored as an unsigned one, and a `bf16` as an `f16`.
    pub(crate) fn new<K: Key<Ordered = R>>(key_type: KeyType, direction: Direction, nans: NanOrder) -> Self {
        // The mask `m2` is the sign bit of a signed integer or a float, and zero for an unsigned integer.
        let sign_bit = R::narrow_masks(key_type.masks()).m2;
        let sign_flip = sign_bit ^ R::narrow_masks(K::TYPE.masks()).m2;
        let direction_flip = match direction {
            Direction::Largest => R::ZERO,
            Direction::Smallest => R::ONES,
        };
        // The value that the key zero must have before the direction is applied. It is inverted because
        // `Ranking` gives the best key the smallest number, whereas here it has the largest.
        let zero = R::from_u64(Ranking::of(key_type, direction, nans).zero()) ^ direction_flip ^ R::ONES;
        Self { flip_mask: sign_flip ^ direction_flip, nan_offset: zero ^ sign_bit }
    }

    /// Applies the direction, and flips the sign bit of signed integers that are stored as unsigned ones.
    #[inline(always)]
    fn apply_direction(self, ordered: R) -> R {
        ordered ^ self.flip_mask
    }

    /// Returns the rank of a key. Numbers compare as they do in [`Key::key_cmp`].
    ///
    /// A float is converted to *offset binary*: its magnitude is added to a midpoint if it is positive, and
    /// subtracted if it is negative. That merges the two zeros without a test for −0.0, and takes four vector
    /// instructions including the order of NaNs and the direction. For a negative float, offset binary is one
    /// more than `to_ordered_bits`, so never compare a rank with the result of that method.
    #[inline(always)]
    pub(crate) fn rank<K: Key<Ordered = R>>(self, key: K) -> R {
        if !is_float::<K>() {
            return self.apply_direction(key.to_ordered_bits());
        }
        let bits = bytemuck::cast::<K, R>(key);
        // The ordered bits of zero are just the sign bit.
        let sign = K::zeroed().to_ordered_bits();
        let negative = R::from_u64(self.nan_offset.to_u64().wrapping_sub(bits.to_u64()));
        let positive = R::from_u64((self.nan_offset ^ sign).to_u64().wrapping_add(bits.to_u64()));
        self.apply_direction(select_unpredictable(bits >= sign, negative, positive))
    }

    /// Returns the [ranks](Self::rank) of a vector of keys, which are given as their bit patterns.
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
            // For short rows, this formula was faster than selecting between two sums as `rank` does.
            ((bits.cast_signed().unsigned_abs() ^ (bits & sign)) + (self.nan_offset ^ sign)) ^ self.flip_mask
        } else {
            bits ^ self.apply_direction(sign)
        }
    }

    /// Returns the key that has this rank. For the rank that −0.0 and +0.0 share, it returns +0.0.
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

    /// Returns the key with the lowest rank. The two zeros of a float share a rank, which leaves one rank
    /// unused. If the unused rank is 0, the worst key has rank 1.
    #[inline(always)]
    pub(super) fn worst_key<K: Key<Ordered = R>>(self) -> K {
        let key = self.key_from_rank::<K>(R::ZERO);
        if self.rank(key) == R::ZERO { key } else { self.key_from_rank(R::from_u64(1)) }
    }

    /// Returns whether every rank from `rank` upwards belongs to only one bit pattern of `K`, so that
    /// [`key_from_rank`](Self::key_from_rank) restores those keys exactly.
    pub(super) fn is_invertible_from<K: Key<Ordered = R>>(self, rank: R) -> bool {
        !is_float::<K>() || rank > self.rank(K::zeroed())
    }
}

#[inline(always)]
const fn is_float<K: Key>() -> bool {
    const { matches!(K::TYPE.kind(), KeyKind::Float) }
}

/// A view of one segment's contiguous keys, which computes their ranks as they are read. It is usually
/// created over the rest of the buffer, and ends with the segment only once it has been
/// [truncated](Self::truncated).
#[derive(Clone, Copy)]
pub(super) struct SegmentRanks<'a, K: Key> {
    pub(super) keys: &'a [K],
    /// The highest index that may be prefetched. It is that of the last key in the slice that
    /// [`new`](Self::new) received, which can be past the end of the segment.
    last_buffer_index: usize,
    pub(super) order: RankOrder<K::Ordered>,
    /// The keys of this thread's next segment, for a
    /// [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher). The slice may be empty.
    pub(super) upcoming_keys: &'a [K],
}

impl<'a, K: Key> SegmentRanks<'a, K> {
    pub(super) const fn new(keys: &'a [K], order: RankOrder<K::Ordered>) -> Self {
        Self { keys, last_buffer_index: keys.len().saturating_sub(1), order, upcoming_keys: &[] }
    }

    /// Returns a view of the first `len` keys. The later keys can still be prefetched.
    #[inline(always)]
    pub(super) fn truncated(self, len: usize) -> Self {
        Self { keys: &self.keys[..len], ..self }
    }

    pub(super) const fn with_upcoming_keys(self, upcoming_keys: &'a [K]) -> Self {
        Self { upcoming_keys, ..self }
    }

    #[inline(always)]
    pub(super) const fn len(self) -> usize {
        self.keys.len()
    }

    /// Returns the rank of key `i`, which must be within the segment.
    #[inline(always)]
    pub(super) fn rank(self, i: usize) -> K::Ordered {
        self.order.rank(self.keys[i])
    }

    /// Returns the ranks of the keys with these indices.
    #[inline(always)]
    pub(super) fn iter_range(self, indices: Range<usize>) -> impl Iterator<Item = K::Ordered> {
        self.keys[indices].iter().map(move |&key| self.order.rank(key))
    }

    /// Prefetches the cache line of key `i`, which may be past the end of the segment.
    ///
    /// Prefetching stops at the end of the buffer, because each prefetch from an unmapped page walks the page
    /// table.
    #[inline(always)]
    pub(super) fn prefetch(self, i: usize) {
        prefetch(self.keys.as_ptr().wrapping_add(i.min(self.last_buffer_index)), CacheLevel::L1);
    }

    /// Prefetches the `count` keys that begin [`PREFETCH_DISTANCE_BYTES`] after key `start`, provided that
    /// they are all within the buffer.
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

    /// Tests a block of keys. Bit `i` of the result is set if the rank of key `start + i` matches
    /// `predicate`.
    ///
    /// `start` must be within the segment. Bits past the end of the segment are zero.
    #[inline(always)]
    pub(super) fn bitmask(self, simd: impl Simd, start: usize, predicate: RankPredicate<K::Ordered>) -> u64
    where
        K::Ordered: SimdRank,
    {
        if let Some(last_start) = self.len().checked_sub(KEYS_PER_BLOCK) {
            // A partial last block is loaded so that it overlaps the previous block. The shift drops the
            // overlap.
            let first = start.min(last_start);
            return predicate.bitmask(simd, &self.load_block::<KEYS_PER_BLOCK>(first)) >> (start - first);
        }
        (start..self.len()).rev().fold(0, |bits, i| bits << 1 | u64::from(predicate.matches(self.rank(i))))
    }

    /// Returns the ranks of the `W` keys that begin at `start`. They must all be within the segment.
    #[inline(always)]
    pub(super) fn load_block<const W: usize>(self, start: usize) -> [K::Ordered; W] {
        // Do not replace this loop by `from_fn`. It is not always inlined, and would then be compiled for the
        // baseline instruction set.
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
    fn f16_ranks_follow_each_nan_order_and_only_zeros_tie() {
        let mut in_total_order: Vec<f16> = (0..=u16::MAX).map(f16::from_bits).collect();
        in_total_order.sort_by(f16::total_cmp);
        let negative_nans = in_total_order.iter().take_while(|key| key.is_nan()).count();
        for (direction, nans) in
            Direction::ALL.into_iter().flat_map(|direction| NanOrder::ALL.map(|nans| (direction, nans)))
        {
            let order = RankOrder::new::<f16>(KeyType::F16, direction, nans);
            let mut keys = in_total_order.clone();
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
