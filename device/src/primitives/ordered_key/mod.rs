//! Ordered keys: unsigned integers that compare as the call orders its keys, the best key being the least.
//!
//! The order-preserving map of `abi::key_order` turns the bits of a key into an unsigned integer that grows
//! with the key; an exclusive or with the direction's mask reverses that where the largest keys are wanted.
//! In this *total order* −0.0 and +0.0 are neighbours. To make them equal, an ordered key is the value in the
//! total order, less one if it is above the lower of the two zeros. It leads back to its key, except that it
//! does not tell the sign of a zero.
//!
//! A call may put all NaNs at one end. Its total order is then *shifted*: a number is added, so that the NaNs
//! of one sign wrap around.

use super::warp_sort::WarpSortItem;
use crate::arch::shared::Shared;
use crate::arch::warp::Shuffle;
use crate::arch::{Scalar, Vec16, opaque};
use cluster_topk_abi::key_order::{Direction, KeyBits, KeyMasks, KeyType};
use cluster_topk_abi::params::KernelParams;

/// The type of an ordered key: `u32` for keys of up to 32 bits, since a GPU has no narrower arithmetic, or
/// `u64`.
pub trait OrderedKey: Scalar + Shuffle + Ord + core::ops::BitXor<Output = Self> {
    /// The greatest value: that of no better key, and of places without a key.
    const WORST: Self;
    /// The least value.
    const BEST: Self;
    /// Whether the minimum over a warp is one instruction.
    const HAS_NATIVE_WARP_REDUCE: bool;
    /// `self - other`, where `other` ≤ `self`; wraps otherwise.
    fn wrapping_sub(self, other: Self) -> Self;
    /// `self + other`, or [`WORST`](Self::WORST) if that overflows.
    fn saturating_add(self, other: Self) -> Self;
    /// `self >> by`, `by` below the width.
    fn shr(self, by: u32) -> Self;
    /// `value << by`, `by` below the width; no bit is lost.
    fn from_shifted(value: u32, by: u32) -> Self;
    /// The low 32 bits.
    fn low_u32(self) -> u32;
    /// The number of bits up to the highest that is set: 0 for 0.
    fn bit_length(self) -> u32;
    /// The order-preserving map of a key's bits, of which bit `sign` is the sign: `self ^ ((sign ? m1 : 0) |
    /// m2) ^ direction`. The masks are combined so that two of them take up registers, not three.
    fn apply_order_masks(self, sign: u32, m1: Self, m2: Self, direction: Self) -> Self;
    /// The ordered key with an index, for a [sort by a warp](super::warp_sort).
    type Item: WarpSortItem;
    /// Puts an index behind it.
    fn with_index(self, index: u32) -> Self::Item;
    /// The ordered key and the index of an item.
    fn split_item(item: Self::Item) -> (Self, u32);
    /// The least value over the warp.
    ///
    /// # Safety
    ///
    /// All 32 lanes execute this call together.
    unsafe fn warp_min(self) -> Self;
    /// The greatest value over the warp.
    ///
    /// # Safety
    ///
    /// All 32 lanes execute this call together.
    unsafe fn warp_max(self) -> Self;
}

macro_rules! impl_ordered_key {
    ($($t:ident, $signed:ident, $item:ty: $min:expr, $max:expr, $with_index:expr, $of_item:expr;)*) => {$(
        impl OrderedKey for $t {
            const WORST: Self = $t::MAX;
            const BEST: Self = 0;
            const HAS_NATIVE_WARP_REDUCE: bool = $t::BITS == 32;
            #[inline(always)]
            fn wrapping_sub(self, other: Self) -> Self {
                self.wrapping_sub(other)
            }
            #[inline(always)]
            fn saturating_add(self, other: Self) -> Self {
                self.saturating_add(other)
            }
            #[inline(always)]
            fn shr(self, by: u32) -> Self {
                self.wrapping_shr(by)
            }
            #[inline(always)]
            fn from_shifted(value: u32, by: u32) -> Self {
                $t::from(value).wrapping_shl(by)
            }
            #[inline(always)]
            fn low_u32(self) -> u32 {
                self as u32
            }
            #[inline(always)]
            fn bit_length(self) -> u32 {
                $t::BITS - self.leading_zeros()
            }
            #[inline(always)]
            fn apply_order_masks(self, sign: u32, m1: Self, m2: Self, direction: Self) -> Self {
                const TOP: u32 = $t::BITS - 1;
                let spread = (self.wrapping_shl(TOP - sign) as $signed).wrapping_shr(TOP) as $t;
                self ^ (spread & (m1 & !m2)) ^ (m2 ^ direction)
            }
            type Item = $item;
            #[inline(always)]
            fn with_index(self, index: u32) -> $item {
                $with_index(self, index)
            }
            #[inline(always)]
            fn split_item(item: $item) -> (Self, u32) {
                $of_item(item)
            }
            #[inline(always)]
            unsafe fn warp_min(self) -> Self {
                $min(self)
            }
            #[inline(always)]
            unsafe fn warp_max(self) -> Self {
                $max(self)
            }
        }
    )*};
}
impl_ordered_key! {
    u32, i32, u64: |value| crate::arch::warp::reduce_min(crate::arch::warp::FULL_MASK, value),
         |value| crate::arch::warp::reduce_max(crate::arch::warp::FULL_MASK, value),
         |ordered, index| u64::from(ordered) << 32 | u64::from(index), |item: u64| ((item >> 32) as u32, item as u32);
    u64, i64, (u64, u32): |value| crate::primitives::warp_reduce(value, core::cmp::min),
         |value| crate::primitives::warp_reduce(value, core::cmp::max),
         |ordered, index| (ordered, index), |item| item;
}

/// The bits of a key as they lie in memory. Kernels are compiled for each width, not for each key type.
pub trait Key: Scalar + KeyBits + core::ops::BitXor<Output = Self> {
    /// The type of its ordered key.
    type Ordered: OrderedKey;
    /// The bits, zero-extended.
    fn zero_extended(self) -> Self::Ordered;
    /// Maps the bits of a float to 2^(width − 1) + m, or 2^(width − 1) − m if the sign is set, where m is the
    /// other bits. Both zeros give the same value.
    fn float_ascending(self) -> Self::Ordered;
    /// The complement of [`float_ascending`](Self::float_ascending).
    fn float_descending(self) -> Self::Ordered;
}

macro_rules! impl_key {
    ($($t:ty, $signed:ty => $ordered:ty, $wide:ty);*) => {$(
        impl Key for $t {
            type Ordered = $ordered;
            #[inline(always)]
            fn zero_extended(self) -> $ordered {
                self.into()
            }
            #[inline(always)]
            fn float_ascending(self) -> $ordered {
                // The absolute value of the bits as a two's complement integer is right but for the highest bit of positive keys.
                let sign = const { 1 << (<$t>::BITS - 1) };
                <$wide>::from(self as $signed).wrapping_abs() as $ordered | (!self.zero_extended() & sign)
            }
            #[inline(always)]
            fn float_descending(self) -> $ordered {
                // As above, the other way round.
                let others = const { (1 << (<$t>::BITS - 1)) - 1 };
                !(<$wide>::from(self as $signed).wrapping_abs() as $ordered) & (self.zero_extended() | others)
            }
        }
    )*};
}
impl_key!(u8, i8 => u32, i32; u16, i16 => u32, i32; u32, i32 => u32, i32; u64, i64 => u64, i64);

/// The same key, of which the compiler does not know that it is.
#[inline(always)]
fn opaque_key<K: Scalar>(key: K) -> K {
    let (low, high) = (key.widen() as u32, (key.widen() >> 32) as u32);
    K::truncate(if K::BYTES == 8 {
        u64::from(opaque(high)) << 32 | u64::from(low)
    } else {
        opaque(low).into()
    })
}

/// The map from keys to ordered keys of one call: its key type's masks and its direction.
#[derive(Clone, Copy, Debug)]
pub struct KeyOrder<K: Key> {
    masks: KeyMasks<K>,
    direction_mask: K,
    nan_shift: K,
}

impl<K: Key> KeyOrder<K> {
    /// The map that the parameters ask for.
    #[inline(always)]
    pub fn from_params(params: &KernelParams) -> Self {
        let direction = <K as KeyBits>::from_u64(params.flags.direction().mask());
        Self {
            masks: K::narrow_masks(params.key_masks),
            direction_mask: direction,
            nan_shift: <K as Scalar>::truncate(params.key_shift),
        }
    }

    /// The map for keys of type `key_type`, whose width is that of `K`.
    #[inline(always)]
    pub fn by(key_type: KeyType, direction: Direction) -> Self {
        let direction = <K as KeyBits>::from_u64(direction.mask());
        Self { masks: K::narrow_masks(key_type.masks()), direction_mask: direction, nan_shift: K::ZERO }
    }

    /// The number of elements that [`store`](Self::store) takes.
    pub const SHARED_WORDS: u32 = 4;

    /// Stores the map in shared memory, from where [`load`](Self::load) gets it: registers are scarce while
    /// keys are held. One thread.
    #[inline(always)]
    pub fn store_to_shared(self, words: Shared<K>) {
        words.store(0, self.nan_shift);
        words.store(1, self.masks.m2);
        words.store(2, self.masks.negative_zero);
        words.store(3, self.direction_mask);
    }

    /// Loads the map that [`store`](Self::store) has stored. Any thread, after a barrier.
    #[inline(always)]
    pub fn load_from_shared(words: Shared<K>) -> Self {
        let negative_zero = words.load(2);
        let masks = KeyMasks {
            m1: if negative_zero == K::ZERO { K::ZERO } else { K::ONES },
            m2: words.load(1),
            negative_zero,
        };
        Self { masks, direction_mask: words.load(3), nan_shift: words.load(0) }
    }

    /// Whether NaNs have moved. Keys of 8 bits are integers.
    #[inline(always)]
    pub fn has_nan_shift(self) -> bool {
        K::BYTES > 1 && self.nan_shift != K::ZERO
    }

    /// A value of the total order as it is before the shift.
    #[inline(always)]
    fn undo_nan_shift(self, total: K::Ordered) -> K {
        K::truncate(total.widen().wrapping_sub(if K::BYTES > 1 { self.nan_shift.widen() } else { 0 }))
    }

    /// The ordered key of a key.
    #[inline(always)]
    pub fn ordered(self, key: K) -> K::Ordered {
        if K::BYTES == 1 {
            // Keys of 8 bits are integers, whose ordered key is their value in the total order. The
            // comparison with zero has no effect on the result. Without it the compiler keeps
            // more values in registers, and the kernels for large k spill.
            let bits = key.zero_extended();
            let bits = if bits == self.masks.negative_zero.zero_extended() { K::Ordered::BEST } else { bits };
            let (m1, m2) = (self.masks.m1.zero_extended(), self.masks.m2.zero_extended());
            return bits.apply_order_masks(K::WIDTH.bits() - 1, m1, m2, self.direction_mask.zero_extended());
        }
        self.merge_zeros(self.total_order(key))
    }

    /// The ordered keys of several keys, in one to three instructions each instead of five.
    #[inline(always)]
    pub fn ordered_array<const N: usize>(self, keys: &[K; N]) -> [K::Ordered; N] {
        #[inline(always)]
        fn map_keys<K: Key, const N: usize>(keys: &[K; N], of: impl Fn(K) -> K::Ordered) -> [K::Ordered; N] {
            let mut ordered = [K::Ordered::WORST; N];
            ordered.iter_mut().zip(keys).for_each(|(ordered, key)| *ordered = of(*key));
            ordered
        }
        if self.masks.negative_zero == K::ZERO {
            let flip = self.masks.m2.zero_extended() ^ self.direction_mask.zero_extended();
            return map_keys(keys, |key| key.zero_extended() ^ flip);
        }
        let mut ordered = if self.direction_mask == K::ZERO {
            map_keys(keys, |key| {
                // Otherwise the compiler moves what both directions compute ahead of the branch, where it
                // takes twice the registers.
                let key = if const { N >= 64 } { opaque_key(key) } else { key };
                key.float_ascending().wrapping_sub(K::Ordered::from_shifted(1, 0))
            })
        } else {
            map_keys(keys, K::float_descending)
        };
        if self.has_nan_shift() {
            // Floats have one ordered key less than they have values, so the shift is a rotation of so many.
            // In place it takes no register.
            let (count, shift) = (K::ONES.widen(), opaque_key(self.nan_shift).widen());
            let by = K::Ordered::truncate(shift - (shift >> (8 * K::BYTES - 1)));
            let first_wrapped = K::Ordered::truncate(count).wrapping_sub(by);
            for ordered in &mut ordered {
                let back =
                    if *ordered >= first_wrapped { first_wrapped } else { K::Ordered::BEST.wrapping_sub(by) };
                *ordered = ordered.wrapping_sub(back);
            }
        }
        ordered
    }

    /// A key's value in IEEE 754's total order, in which −0.0 and +0.0 are neighbours, not equal. This takes
    /// two instructions less than [`ordered`](Self::ordered), which matters in loops over all keys.
    #[inline(always)]
    pub fn total_order(self, key: K) -> K::Ordered {
        let (m1, m2) = (self.masks.m1.zero_extended(), self.masks.m2.zero_extended());
        if K::BYTES == 1 || K::BYTES == 8 {
            let total = key.zero_extended().apply_order_masks(
                K::WIDTH.bits() - 1,
                m1,
                m2,
                self.direction_mask.zero_extended(),
            );
            return K::Ordered::truncate(total.widen().wrapping_add(if K::BYTES > 1 {
                self.nan_shift.widen()
            } else {
                0
            }));
        }
        // In the highest bits of a word, one multiplication flips the sign bit, reverses the direction and
        // shifts.
        let high = |bits: K::Ordered| bits.low_u32() << const { 32u32.saturating_sub(8 * K::BYTES) };
        let (key, direction) = (high(key.zero_extended()), high(self.direction_mask.zero_extended()));
        let flipped = key ^ (key as i32 >> 31) as u32 & high(m1) & !high(m2);
        let addend = (high(m2) ^ direction).wrapping_add(high(self.nan_shift.zero_extended()));
        let total = flipped.wrapping_mul((direction as i32 >> 31 | 1) as u32).wrapping_add(addend);
        K::Ordered::from_shifted(total >> const { 32u32.saturating_sub(8 * K::BYTES) }, 0)
    }

    /// The best ordered key of a vector, in two instructions for each key.
    ///
    /// All keys are flipped as those with the better sign are. That is right for all integers. Floats with
    /// the worse sign then come last, but in reverse order. So if there are no others, the greatest is
    /// the best.
    #[inline(always)]
    pub fn best_in_vector(self, vector: Vec16) -> K::Ordered {
        if self.has_nan_shift() {
            let totals = (0..K::PER_VEC16).map(|lane| self.total_order(opaque_key(vector.get(lane))));
            return self.merge_zeros(totals.fold(K::Ordered::WORST, Ord::min));
        }
        let flip = self.unshifted_key_limit(K::ZERO).flip_mask;
        let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
        let mut add = |flipped: K::Ordered| (least, greatest) = (least.min(flipped), greatest.max(flipped));
        for nth in 0..K::PER_VEC16 {
            add(if K::BYTES < 4 {
                // A narrow key is compared in the highest bits of a word, whatever the others hold.
                let (word, lane) = (nth as u32 * K::BYTES / 4, nth as u32 * K::BYTES % 4);
                K::Ordered::from_shifted((vector.0[word as usize] ^ flip.low_u32()) << (8 * lane), 0)
            } else {
                vector.get::<K>(nth).zero_extended() ^ flip
            });
        }
        let below = 8 * (<K::Ordered as Scalar>::BYTES - K::BYTES);
        let (least, greatest) = (least.shr(below), greatest.shr(below));
        let reversed = K::Ordered::truncate(self.masks.m1.widen() & !self.masks.m2.widen());
        let has_better_sign = K::BYTES == 1 || reversed == K::Ordered::BEST || least <= reversed;
        self.merge_zeros(if has_better_sign { least } else { greatest ^ reversed })
    }

    /// The ordered key of both zeros, if keys are floats. For integers it is the greatest value.
    #[inline(always)]
    pub fn ordered_zero(self) -> K::Ordered {
        if K::BYTES == 1 {
            // No floats are that short.
            return K::Ordered::WORST;
        }
        K::truncate(self.masks.negative_zero.widen().wrapping_add(self.nan_shift.widen()))
            .zero_extended()
            .wrapping_sub(K::Ordered::from_shifted(1, 0))
    }

    /// The ordered key of a value in the total order.
    #[inline(always)]
    fn merge_zeros(self, total: K::Ordered) -> K::Ordered {
        total.wrapping_sub(K::Ordered::from_shifted(u32::from(total > self.ordered_zero()), 0))
    }

    /// Turns the ends of an interval of the total order into the ends of an interval of ordered keys that has
    /// all of its keys.
    #[inline(always)]
    pub fn from_total_order(self, least: K::Ordered, greatest: K::Ordered) -> (K::Ordered, K::Ordered) {
        (self.merge_zeros(least), self.merge_zeros(greatest))
    }

    /// The greatest value in the total order of the keys whose ordered key is at most `greatest`.
    #[inline(always)]
    pub fn total_order_limit(self, greatest: K::Ordered) -> K::Ordered {
        greatest.saturating_add(K::Ordered::from_shifted(u32::from(greatest >= self.ordered_zero()), 0))
    }

    /// The greatest value in the total order of the keys whose ordered key is less than `ordered`; wraps if
    /// there are none.
    #[inline(always)]
    pub fn total_order_limit_below(self, ordered: K::Ordered) -> K::Ordered {
        self.total_order_limit(ordered.wrapping_sub(K::Ordered::from_shifted(1, 0)))
    }

    /// The test for keys up to `limit`, a value in the total order. If that [is shifted](Self::has_nan_shift),
    /// it errs as [`nan_shift_correction`](Self::nan_shift_correction) says.
    #[inline(always)]
    pub fn key_limit(self, limit: K::Ordered) -> KeyLimit<K> {
        self.unshifted_key_limit(self.undo_nan_shift(limit.min(K::ONES.zero_extended())))
    }

    /// Which keys `limit` judges wrongly if the order is shifted: those within the result, or if that comes
    /// with `true`, all others.
    #[inline(always)]
    pub fn nan_shift_correction(self, limit: KeyLimit<K>) -> (KeyLimit<K>, bool) {
        let last = self.unshifted_key_limit(self.undo_nan_shift(K::ONES.zero_extended()));
        (last, limit.max <= last.max)
    }

    #[inline(always)]
    fn unshifted_key_limit(self, greatest: K) -> KeyLimit<K> {
        let (key, greatest) =
            (K::from_ordered(greatest ^ self.direction_mask, self.masks), greatest.zero_extended());
        let in_each_lane = |bits: K::Ordered| match K::BYTES {
            1 => K::Ordered::truncate(bits.widen() * 0x0101_0101),
            2 => K::Ordered::truncate(bits.widen() * 0x0001_0001),
            _ => bits,
        };
        KeyLimit { flip_mask: in_each_lane(key.zero_extended() ^ greatest), max: in_each_lane(greatest) }
    }

    /// The least that the ordered key of the [worst](Self::worst_key) key can be: the greatest value for
    /// integers, and one less for floats, whose zeros share an ordered key.
    #[inline(always)]
    pub fn min_ordered_of_worst() -> K::Ordered {
        K::ONES.zero_extended().wrapping_sub(K::Ordered::from_shifted(1, 0))
    }

    /// A key that no other is worse than.
    #[inline(always)]
    pub fn worst_key(self) -> K {
        K::from_ordered(self.undo_nan_shift(K::ONES.zero_extended()) ^ self.direction_mask, self.masks)
    }

    /// The key of an ordered key. `None` where the key must be loaded: for the zeros, whose sign is not
    /// known, and for one value of an integer, which saves a test.
    #[inline(always)]
    pub fn key(self, ordered: K::Ordered) -> Option<K> {
        let zero = self.ordered_zero();
        let total = ordered.saturating_add(K::Ordered::from_shifted(u32::from(ordered > zero), 0));
        let key = K::from_ordered(self.undo_nan_shift(total) ^ self.direction_mask, self.masks);
        if ordered == zero { None } else { Some(key) }
    }
}

/// A test of keys against a limit of the total order, in two instructions, or five for a word of narrow keys.
///
/// The map to the total order flips some bits of a key: the same of all keys on the limit's side of zero.
/// Flipped likewise, the keys of the other side are still all less than the limit, or all greater.
#[derive(Clone, Copy, Debug)]
pub struct KeyLimit<K: Key> {
    /// For keys of less than 32 bits, in each lane of the word.
    flip_mask: K::Ordered,
    /// Likewise.
    max: K::Ordered,
}

impl<K: Key> KeyLimit<K> {
    /// Whether a key of 32 or 64 bits is within the limit.
    #[inline(always)]
    pub fn admits(self, key: K) -> bool {
        key.zero_extended() ^ self.flip_mask <= self.max
    }

    /// Which keys of a word of 8 or 16 bits each are within the limit: the highest bit of their lanes, and no
    /// other.
    #[inline(always)]
    pub fn admits_packed(self, keys: u32) -> u32 {
        let highest = const { if K::BYTES == 1 { 0x8080_8080u32 } else { 0x8000_8000 } };
        let (keys, greatest) = (keys ^ self.flip_mask.low_u32(), self.max.low_u32());
        // The highest bit of a lane of the difference says whether the other bits are within the limit, and
        // no lane borrows from the next.
        let others = (greatest | highest).wrapping_sub(keys & !highest);
        ((greatest & !keys) | (!(greatest ^ keys) & others)) & highest
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests;
