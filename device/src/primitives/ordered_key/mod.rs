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

use super::warp_sort::Item;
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
    const REDUCES: bool;
    /// `self - other`, where `other` ≤ `self`; wraps otherwise.
    fn minus(self, other: Self) -> Self;
    /// `self + other`, or [`WORST`](Self::WORST) if that overflows.
    fn plus(self, other: Self) -> Self;
    /// `self >> by`, `by` below the width.
    fn shr(self, by: u32) -> Self;
    /// `value << by`, `by` below the width; no bit is lost.
    fn shifted(value: u32, by: u32) -> Self;
    /// The low 32 bits.
    fn low(self) -> u32;
    /// The number of bits up to the highest that is set: 0 for 0.
    fn bit_length(self) -> u32;
    /// The order-preserving map of a key's bits, of which bit `sign` is the sign: `self ^ ((sign ? m1 : 0) |
    /// m2) ^ direction`. The masks are combined so that two of them take up registers, not three.
    fn mapped(self, sign: u32, m1: Self, m2: Self, direction: Self) -> Self;
    /// The ordered key with an index, for a [sort by a warp](super::warp_sort).
    type Item: Item;
    /// Puts an index behind it.
    fn with_index(self, index: u32) -> Self::Item;
    /// The ordered key and the index of an item.
    fn of_item(item: Self::Item) -> (Self, u32);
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

macro_rules! ordered_keys {
    ($($t:ident, $signed:ident, $item:ty: $min:expr, $max:expr, $with_index:expr, $of_item:expr;)*) => {$(
        impl OrderedKey for $t {
            const WORST: Self = $t::MAX;
            const BEST: Self = 0;
            const REDUCES: bool = $t::BITS == 32;
            #[inline(always)]
            fn minus(self, other: Self) -> Self {
                self.wrapping_sub(other)
            }
            #[inline(always)]
            fn plus(self, other: Self) -> Self {
                self.saturating_add(other)
            }
            #[inline(always)]
            fn shr(self, by: u32) -> Self {
                self.wrapping_shr(by)
            }
            #[inline(always)]
            fn shifted(value: u32, by: u32) -> Self {
                $t::from(value).wrapping_shl(by)
            }
            #[inline(always)]
            fn low(self) -> u32 {
                self as u32
            }
            #[inline(always)]
            fn bit_length(self) -> u32 {
                $t::BITS - self.leading_zeros()
            }
            #[inline(always)]
            fn mapped(self, sign: u32, m1: Self, m2: Self, direction: Self) -> Self {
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
            fn of_item(item: $item) -> (Self, u32) {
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
ordered_keys! {
    u32, i32, u64: |value| crate::arch::warp::reduce_min(crate::arch::warp::ALL, value),
         |value| crate::arch::warp::reduce_max(crate::arch::warp::ALL, value),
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
    fn widened(self) -> Self::Ordered;
    /// Maps the bits of a float to 2^(width − 1) + m, or 2^(width − 1) − m if the sign is set, where m is the
    /// other bits. Both zeros give the same value.
    fn ascending(self) -> Self::Ordered;
    /// The complement of [`ascending`](Self::ascending).
    fn descending(self) -> Self::Ordered;
}

macro_rules! keys {
    ($($t:ty, $signed:ty => $ordered:ty, $wide:ty);*) => {$(
        impl Key for $t {
            type Ordered = $ordered;
            #[inline(always)]
            fn widened(self) -> $ordered {
                self.into()
            }
            #[inline(always)]
            fn ascending(self) -> $ordered {
                // The absolute value of the bits as a two's complement integer is right but for the highest bit of positive keys.
                let sign = const { 1 << (<$t>::BITS - 1) };
                <$wide>::from(self as $signed).wrapping_abs() as $ordered | (!self.widened() & sign)
            }
            #[inline(always)]
            fn descending(self) -> $ordered {
                // As above, the other way round.
                let others = const { (1 << (<$t>::BITS - 1)) - 1 };
                !(<$wide>::from(self as $signed).wrapping_abs() as $ordered) & (self.widened() | others)
            }
        }
    )*};
}
keys!(u8, i8 => u32, i32; u16, i16 => u32, i32; u32, i32 => u32, i32; u64, i64 => u64, i64);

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
    direction: K,
    shift: K,
}

impl<K: Key> KeyOrder<K> {
    /// The map that the parameters ask for.
    #[inline(always)]
    pub fn of(params: &KernelParams) -> Self {
        let direction = <K as KeyBits>::from_u64(params.flags.direction().mask());
        Self {
            masks: K::narrow_masks(params.key_masks),
            direction,
            shift: <K as Scalar>::truncate(params.key_shift),
        }
    }

    /// The map for keys of type `key_type`, whose width is that of `K`.
    #[inline(always)]
    pub fn by(key_type: KeyType, direction: Direction) -> Self {
        let direction = <K as KeyBits>::from_u64(direction.mask());
        Self { masks: K::narrow_masks(key_type.masks()), direction, shift: K::ZERO }
    }

    /// The number of elements that [`store`](Self::store) takes.
    pub const WORDS: u32 = 4;

    /// Stores the map in shared memory, from where [`load`](Self::load) gets it: registers are scarce while
    /// keys are held. One thread.
    #[inline(always)]
    pub fn store(self, words: Shared<K>) {
        words.store(0, self.shift);
        words.store(1, self.masks.m2);
        words.store(2, self.masks.negative_zero);
        words.store(3, self.direction);
    }

    /// Loads the map that [`store`](Self::store) has stored. Any thread, after a barrier.
    #[inline(always)]
    pub fn load(words: Shared<K>) -> Self {
        let negative_zero = words.load(2);
        let masks = KeyMasks {
            m1: if negative_zero == K::ZERO { K::ZERO } else { K::ONES },
            m2: words.load(1),
            negative_zero,
        };
        Self { masks, direction: words.load(3), shift: words.load(0) }
    }

    /// Whether NaNs have moved. Keys of 8 bits are integers.
    #[inline(always)]
    pub fn is_shifted(self) -> bool {
        K::BYTES > 1 && self.shift != K::ZERO
    }

    /// A value of the total order as it is before the shift.
    #[inline(always)]
    fn unshifted(self, total: K::Ordered) -> K {
        K::truncate(total.widen().wrapping_sub(if K::BYTES > 1 { self.shift.widen() } else { 0 }))
    }

    /// The ordered key of a key.
    #[inline(always)]
    pub fn ordered(self, key: K) -> K::Ordered {
        if K::BYTES == 1 {
            // Keys of 8 bits are integers, whose ordered key is their value in the total order. The
            // comparison with zero has no effect on the result. Without it the compiler keeps
            // more values in registers, and the kernels for large k spill.
            let bits = key.widened();
            let bits = if bits == self.masks.negative_zero.widened() { K::Ordered::BEST } else { bits };
            let (m1, m2) = (self.masks.m1.widened(), self.masks.m2.widened());
            return bits.mapped(K::WIDTH.bits() - 1, m1, m2, self.direction.widened());
        }
        self.merge_zeros(self.total_order(key))
    }

    /// The ordered keys of several keys, in one to three instructions each instead of five.
    #[inline(always)]
    pub fn ordered_each<const N: usize>(self, keys: &[K; N]) -> [K::Ordered; N] {
        #[inline(always)]
        fn each<K: Key, const N: usize>(keys: &[K; N], of: impl Fn(K) -> K::Ordered) -> [K::Ordered; N] {
            let mut ordered = [K::Ordered::WORST; N];
            ordered.iter_mut().zip(keys).for_each(|(ordered, key)| *ordered = of(*key));
            ordered
        }
        if self.masks.negative_zero == K::ZERO {
            let flip = self.masks.m2.widened() ^ self.direction.widened();
            return each(keys, |key| key.widened() ^ flip);
        }
        let mut ordered = if self.direction == K::ZERO {
            each(keys, |key| {
                // Otherwise the compiler moves what both directions compute ahead of the branch, where it
                // takes twice the registers.
                let key = if const { N >= 64 } { opaque_key(key) } else { key };
                key.ascending().minus(K::Ordered::shifted(1, 0))
            })
        } else {
            each(keys, K::descending)
        };
        if self.is_shifted() {
            // Floats have one ordered key less than they have values, so the shift is a rotation of so many.
            // In place it takes no register.
            let (count, shift) = (K::ONES.widen(), opaque_key(self.shift).widen());
            let by = K::Ordered::truncate(shift - (shift >> (8 * K::BYTES - 1)));
            let first_wrapped = K::Ordered::truncate(count).minus(by);
            for ordered in &mut ordered {
                let back = if *ordered >= first_wrapped { first_wrapped } else { K::Ordered::BEST.minus(by) };
                *ordered = ordered.minus(back);
            }
        }
        ordered
    }

    /// A key's value in IEEE 754's total order, in which −0.0 and +0.0 are neighbours, not equal. This takes
    /// two instructions less than [`ordered`](Self::ordered), which matters in loops over all keys.
    #[inline(always)]
    pub fn total_order(self, key: K) -> K::Ordered {
        let (m1, m2) = (self.masks.m1.widened(), self.masks.m2.widened());
        if K::BYTES == 1 || K::BYTES == 8 {
            let total = key.widened().mapped(K::WIDTH.bits() - 1, m1, m2, self.direction.widened());
            return K::Ordered::truncate(total.widen().wrapping_add(if K::BYTES > 1 {
                self.shift.widen()
            } else {
                0
            }));
        }
        // In the highest bits of a word, one multiplication flips the sign bit, reverses the direction and
        // shifts.
        let high = |bits: K::Ordered| bits.low() << const { 32u32.saturating_sub(8 * K::BYTES) };
        let (key, direction) = (high(key.widened()), high(self.direction.widened()));
        let flipped = key ^ (key as i32 >> 31) as u32 & high(m1) & !high(m2);
        let addend = (high(m2) ^ direction).wrapping_add(high(self.shift.widened()));
        let total = flipped.wrapping_mul((direction as i32 >> 31 | 1) as u32).wrapping_add(addend);
        K::Ordered::shifted(total >> const { 32u32.saturating_sub(8 * K::BYTES) }, 0)
    }

    /// The best ordered key of a vector, in two instructions for each key.
    ///
    /// All keys are flipped as those with the better sign are. That is right for all integers. Floats with
    /// the worse sign then come last, but in reverse order. So if there are no others, the greatest is
    /// the best.
    #[inline(always)]
    pub fn best_of(self, vector: Vec16) -> K::Ordered {
        if self.is_shifted() {
            let totals = (0..K::PER_VEC16).map(|lane| self.total_order(opaque_key(vector.get(lane))));
            return self.merge_zeros(totals.fold(K::Ordered::WORST, Ord::min));
        }
        let flip = self.limit_unshifted(K::ZERO).flip;
        let (mut least, mut greatest) = (K::Ordered::WORST, K::Ordered::BEST);
        let mut add = |flipped: K::Ordered| (least, greatest) = (least.min(flipped), greatest.max(flipped));
        for nth in 0..K::PER_VEC16 {
            add(if K::BYTES < 4 {
                // A narrow key is compared in the highest bits of a word, whatever the others hold.
                let (word, lane) = (nth as u32 * K::BYTES / 4, nth as u32 * K::BYTES % 4);
                K::Ordered::shifted((vector.0[word as usize] ^ flip.low()) << (8 * lane), 0)
            } else {
                vector.get::<K>(nth).widened() ^ flip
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
    pub fn zero(self) -> K::Ordered {
        if K::BYTES == 1 {
            // No floats are that short.
            return K::Ordered::WORST;
        }
        K::truncate(self.masks.negative_zero.widen().wrapping_add(self.shift.widen()))
            .widened()
            .minus(K::Ordered::shifted(1, 0))
    }

    /// The ordered key of a value in the total order.
    #[inline(always)]
    fn merge_zeros(self, total: K::Ordered) -> K::Ordered {
        total.minus(K::Ordered::shifted(u32::from(total > self.zero()), 0))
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
        greatest.plus(K::Ordered::shifted(u32::from(greatest >= self.zero()), 0))
    }

    /// The greatest value in the total order of the keys whose ordered key is less than `ordered`; wraps if
    /// there are none.
    #[inline(always)]
    pub fn total_order_limit_below(self, ordered: K::Ordered) -> K::Ordered {
        self.total_order_limit(ordered.minus(K::Ordered::shifted(1, 0)))
    }

    /// The test for keys up to `limit`, a value in the total order. If that [is shifted](Self::is_shifted),
    /// it errs as [`moved`](Self::moved) says.
    #[inline(always)]
    pub fn limit(self, limit: K::Ordered) -> Limit<K> {
        self.limit_unshifted(self.unshifted(limit.min(K::ONES.widened())))
    }

    /// Which keys `limit` judges wrongly if the order is shifted: those within the result, or if that comes
    /// with `true`, all others.
    #[inline(always)]
    pub fn moved(self, limit: Limit<K>) -> (Limit<K>, bool) {
        let last = self.limit_unshifted(self.unshifted(K::ONES.widened()));
        (last, limit.greatest <= last.greatest)
    }

    #[inline(always)]
    fn limit_unshifted(self, greatest: K) -> Limit<K> {
        let (key, greatest) = (K::from_ordered(greatest ^ self.direction, self.masks), greatest.widened());
        let in_each_lane = |bits: K::Ordered| match K::BYTES {
            1 => K::Ordered::truncate(bits.widen() * 0x0101_0101),
            2 => K::Ordered::truncate(bits.widen() * 0x0001_0001),
            _ => bits,
        };
        Limit { flip: in_each_lane(key.widened() ^ greatest), greatest: in_each_lane(greatest) }
    }

    /// The least that the ordered key of the [worst](Self::worst) key can be: the greatest value for
    /// integers, and one less for floats, whose zeros share an ordered key.
    #[inline(always)]
    pub fn least_worst() -> K::Ordered {
        K::ONES.widened().minus(K::Ordered::shifted(1, 0))
    }

    /// A key that no other is worse than.
    #[inline(always)]
    pub fn worst(self) -> K {
        K::from_ordered(self.unshifted(K::ONES.widened()) ^ self.direction, self.masks)
    }

    /// The key of an ordered key. `None` where the key must be loaded: for the zeros, whose sign is not
    /// known, and for one value of an integer, which saves a test.
    #[inline(always)]
    pub fn key(self, ordered: K::Ordered) -> Option<K> {
        let zero = self.zero();
        let total = ordered.plus(K::Ordered::shifted(u32::from(ordered > zero), 0));
        let key = K::from_ordered(self.unshifted(total) ^ self.direction, self.masks);
        if ordered == zero { None } else { Some(key) }
    }
}

/// A test of keys against a limit of the total order, in two instructions, or five for a word of narrow keys.
///
/// The map to the total order flips some bits of a key: the same of all keys on the limit's side of zero.
/// Flipped likewise, the keys of the other side are still all less than the limit, or all greater.
#[derive(Clone, Copy, Debug)]
pub struct Limit<K: Key> {
    /// For keys of less than 32 bits, in each lane of the word.
    flip: K::Ordered,
    /// Likewise.
    greatest: K::Ordered,
}

impl<K: Key> Limit<K> {
    /// Whether a key of 32 or 64 bits is within the limit.
    #[inline(always)]
    pub fn admits(self, key: K) -> bool {
        key.widened() ^ self.flip <= self.greatest
    }

    /// Which keys of a word of 8 or 16 bits each are within the limit: the highest bit of their lanes, and no
    /// other.
    #[inline(always)]
    pub fn admits_packed(self, keys: u32) -> u32 {
        let highest = const { if K::BYTES == 1 { 0x8080_8080u32 } else { 0x8000_8000 } };
        let (keys, greatest) = (keys ^ self.flip.low(), self.greatest.low());
        // The highest bit of a lane of the difference says whether the other bits are within the limit, and
        // no lane borrows from the next.
        let others = (greatest | highest).wrapping_sub(keys & !highest);
        ((greatest & !keys) | (!(greatest ^ keys) & others)) & highest
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests;
