//! Keys as ranks: unsigned bits of the key's width, larger meaning preferred.

use crate::cpu::runtime::prefetch::{Cache, LINE, prefetch};
use crate::cpu::runtime::simd::{Lane, Predicate, Simd};
use crate::key::{Direction, Key, KeyType, Ranked};
use cluster_topk_abi::key_order::{KeyBits, KeyKind};
use core::ops::Range;
use fearless_simd::{Select, SimdBase, SimdInt};

/// Keys that are compared at once: one for each bit of a bitmask.
pub(super) const BLOCK: usize = 64;
/// How far ahead keys are prefetched.
pub(super) const AHEAD_BYTES: usize = 4096;

/// How ranks come from keys, and keys from ranks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order<R> {
    /// All ones where the smallest keys are wanted. Applied after −0.0 was folded into +0.0, so that the fold holds in
    /// either direction.
    flip: R,
}

impl<R: Ranked> Order<R> {
    /// The order of unsigned keys that are ranks already.
    pub(super) const PLAIN: Self = Self { flip: R::ZERO };

    /// The order of keys of type `key`, whose bits a `K` holds. Signed integers are held as unsigned ones, and then their sign bit is flipped here.
    pub(super) fn of<K: Key<Ordered = R>>(key: KeyType, direction: Direction) -> Self {
        let sign = R::narrow_masks(key.masks()).m2 ^ R::narrow_masks(K::TYPE.masks()).m2;
        let reversed = match direction {
            Direction::Largest => R::ZERO,
            Direction::Smallest => R::ONES,
        };
        Self { flip: sign ^ reversed }
    }

    /// Applies the direction, and flips the sign bit of signed integers that are held as unsigned ones.
    #[inline(always)]
    fn directed(self, ordered: R) -> R {
        ordered ^ self.flip
    }

    /// The rank of a key.
    ///
    /// Floats compare as by [`Key::key_cmp`]. Offset binary needs no test for −0.0, and so takes four vector instructions instead of six.
    /// For a negative float it is one more than `Key::ordered`, so the two must not be compared.
    #[inline(always)]
    fn rank<K: Key<Ordered = R>>(self, key: K) -> R {
        self.directed(if is_float::<K>() {
            bytemuck::cast::<K, R>(key).to_offset_binary()
        } else {
            key.ordered()
        })
    }

    /// [`rank`](Self::rank) for the bits of a vector of keys.
    #[inline(always)]
    pub(super) fn ranks<K: Key<Ordered = R>, S: Simd, V: SimdInt<S, Element = R, Unsigned = V>>(
        self,
        bits: V,
    ) -> V
    where
        R: Lane,
    {
        // The sign bit for floats and signed integers, otherwise zero.
        let sign = K::zeroed().ordered();
        let converted =
            if is_float::<K>() { bits.cast_signed().unsigned_abs() ^ (bits & sign) } else { bits };
        converted ^ self.directed(sign)
    }

    /// The rank of a key, with NaNs where `shift` moves them. It builds on [`Key::ordered`], so it must not be compared with [`rank`](Self::rank).
    #[inline(always)]
    pub(super) fn shifted_rank<K: Key<Ordered = R>>(self, key: K, shift: R) -> R {
        self.directed(R::from_u64(key.ordered().to_u64().wrapping_add(shift.to_u64())))
    }

    /// [`shifted_rank`](Self::shifted_rank) for the bits of a vector of keys.
    #[inline(always)]
    pub(super) fn shifted_ranks<K: Key<Ordered = R>, S: Simd>(
        self,
        bits: R::Vector<S>,
        shift: R,
    ) -> R::Vector<S>
    where
        R: Lane,
    {
        let mut ordered = Self::PLAIN.ranks::<K, S, _>(bits);
        if is_float::<K>() {
            ordered = ordered.simd_lt(K::zeroed().ordered()).select(ordered - R::from_u64(1), ordered);
        }
        (ordered + shift) ^ self.flip
    }

    /// The key of a rank, unless the zeros of a float share it.
    #[inline(always)]
    pub(super) fn key<K: Key<Ordered = R>>(self, rank: R) -> K {
        let masks = R::narrow_masks(K::TYPE.masks());
        let ordered = rank ^ self.flip;
        bytemuck::cast(if is_float::<K>() {
            ordered.to_sign_magnitude()
        } else {
            R::from_ordered(ordered, masks)
        })
    }

    /// Whether each rank above `rank`, and `rank` itself, belongs to one bit pattern of `K` only.
    pub(super) fn names_keys<K: Key<Ordered = R>>(self, rank: R) -> bool {
        !is_float::<K>() || rank > self.rank(K::zeroed())
    }
}

#[inline(always)]
const fn is_float<K: Key>() -> bool {
    const { matches!(K::TYPE.kind(), KeyKind::Float) }
}

/// The ranks of one segment, by position. Its keys lie side by side.
#[derive(Clone, Copy)]
pub(super) struct Ranks<'a, K: Key> {
    pub(super) keys: &'a [K],
    /// The last index that is prefetched: that of the buffer's last key.
    last: usize,
    pub(super) order: Order<K::Ordered>,
    /// The keys that this thread selects from next, for a [`Prefetcher`](crate::cpu::runtime::prefetch::Prefetcher). May be empty.
    pub(super) upcoming: &'a [K],
}

impl<'a, K: Key> Ranks<'a, K> {
    pub(super) const fn new(keys: &'a [K], order: Order<K::Ordered>) -> Self {
        Self { keys, last: keys.len().saturating_sub(1), order, upcoming: &[] }
    }

    /// The ranks of the first `len` keys. The others can still be prefetched.
    #[inline(always)]
    pub(super) fn prefix(self, len: usize) -> Self {
        Self { keys: &self.keys[..len], ..self }
    }

    /// The same ranks, with [`upcoming`](Self::upcoming) keys.
    pub(super) const fn followed_by(self, upcoming: &'a [K]) -> Self {
        Self { upcoming, ..self }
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
    pub(super) fn range(self, indices: Range<usize>) -> impl Iterator<Item = K::Ordered> {
        self.keys[indices].iter().map(move |&key| self.order.rank(key))
    }

    /// Has the processor load the cache line with key `i` ahead. That may lie beyond the segment.
    ///
    /// Prefetching stops at the end of the buffer, since each prefetch from an unmapped page walks the page table.
    #[inline(always)]
    pub(super) fn prefetch(self, i: usize) {
        prefetch(self.keys.as_ptr().wrapping_add(i.min(self.last)), Cache::L1);
    }

    /// Prefetches `count` keys, from [`AHEAD_BYTES`] after key `start` on, if they lie within the buffer.
    #[inline(always)]
    pub(super) fn prefetch_ahead(self, start: usize, count: usize) {
        let first = start + AHEAD_BYTES / size_of::<K>();
        if first + count <= self.last + 1 {
            for line in 0..(count * size_of::<K>()).div_ceil(LINE) {
                prefetch(self.keys.as_ptr().wrapping_add(first).wrapping_byte_add(line * LINE), Cache::L1);
            }
        }
    }

    /// Bit `i` says whether `predicate` holds for key `start + i`. Bits beyond the segment are zero; `start` is within it.
    #[inline(always)]
    pub(super) fn bitmask(self, simd: impl Simd, start: usize, predicate: Predicate<K::Ordered>) -> u64
    where
        K::Ordered: Lane,
    {
        if let Some(last) = self.len().checked_sub(BLOCK) {
            // The last block overlaps the one before.
            let first = start.min(last);
            return predicate.bitmask(simd, &self.block::<BLOCK>(first)) >> (start - first);
        }
        (start..self.len()).rev().fold(0, |bits, i| bits << 1 | u64::from(predicate.holds(self.rank(i))))
    }

    /// The ranks of `W` neighbouring keys from `start`, all within the segment.
    #[inline(always)]
    pub(super) fn block<const W: usize>(self, start: usize) -> [K::Ordered; W] {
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

    fn vector_rank<S: Simd>(simd: S, order: Order<u16>, key: f16) -> u16 {
        order.ranks::<f16, S, _>(u16x16::splat(simd, key.to_bits()))[0]
    }

    fn vector_shifted_rank<S: Simd>(simd: S, order: Order<u16>, key: f16, shift: u16) -> u16 {
        order.shifted_ranks::<f16, S>(u16x16::splat(simd, key.to_bits()), shift)[0]
    }

    #[test]
    fn shifted_ranks_of_vectors_are_those_of_single_keys() {
        for key in (0..=u16::MAX).map(f16::from_bits) {
            for (direction, shift) in
                [(Direction::Largest, 1023), (Direction::Smallest, 1023u16.wrapping_neg())]
            {
                let order = Order::of::<f16>(KeyType::F16, direction);
                let found = fearless_simd::dispatch!(Level::new(), simd => vector_shifted_rank(simd, order, key, shift));
                assert_eq!(found, order.shifted_rank(key, shift), "{:#x}", key.to_bits());
            }
        }
    }

    #[test]
    fn ranks_of_all_half_floats_follow_the_total_order_and_zeros_tie() {
        let mut keys: Vec<f16> = (0..=u16::MAX).map(f16::from_bits).collect();
        keys.sort_by(f16::total_cmp);
        for direction in [Direction::Largest, Direction::Smallest] {
            let order = Order::of::<f16>(KeyType::F16, direction);
            for &[worse, better] in keys.array_windows() {
                let are_zeros = worse == f16::ZERO && better == f16::ZERO;
                assert_eq!(order.rank(worse) == order.rank(better), are_zeros);
                assert!(order.rank(worse) <= order.rank(better), "{worse}, {better}");
            }
            for &key in &keys {
                let rank = order.rank(key);
                assert_eq!(
                    fearless_simd::dispatch!(Level::new(), simd => vector_rank(simd, order, key)),
                    rank
                );
                assert_eq!(
                    order.key::<f16>(rank).to_bits(),
                    if key == f16::ZERO { 0 } else { key.to_bits() }
                );
            }
            keys.reverse();
        }
    }
}
