//! Ordered keys: unsigned integers that compare in the order of the call, so that the best key is the
//! smallest.
//!
//! A key is converted to its ordered key in these steps:
//!
//! 1. The order-preserving map of `abi::key_order` turns the key's bits into an unsigned integer that grows
//!    with the key. It XORs the bits with two [`KeyMasks`]: `m1` flips all bits of a negative float, and `m2`
//!    flips the sign bit of any other signed key.
//! 2. An XOR with the *direction mask* reverses the order if the call selects the largest keys. The mask is
//!    all ones in that case, and otherwise 0.
//! 3. After step 2, the NaNs of one sign are at the start of the order, and those of the other sign are at
//!    its end. If the call wants all NaNs at one end, a constant is added, so that the NaNs of one sign wrap
//!    around. This constant is the *NaN shift*. The result is the key's value in the *total order*, in which
//!    −0.0 and +0.0 are adjacent but distinct.
//! 4. To make the two zeros equal, 1 is subtracted from every value above that of the zero that comes first
//!    in the total order.
//!
//! A key can be recovered from its ordered key, except for the sign of a zero.

use super::warp_sort::WarpSortItem;
use crate::arch::shared::Shared;
use crate::arch::warp::Shuffle;
use crate::arch::{Scalar, Vec16, opaque};
use cluster_topk_abi::key_order::{Direction, KeyBits, KeyMasks, KeyType};
use cluster_topk_abi::params::KernelParams;

/// The integer type of an ordered key. It is `u64` for 64-bit keys, and `u32` for all narrower keys, because
/// a GPU has no narrower arithmetic.
pub trait OrderedKey: Scalar + Shuffle + Ord + core::ops::BitXor<Output = Self> {
    /// The largest value, which is at least as bad as every ordered key. It also fills slots that have no
    /// key.
    const WORST: Self;
    /// The smallest value, 0, which is at least as good as every ordered key.
    const BEST: Self;
    /// Whether [`warp_min`](Self::warp_min) takes only one instruction.
    const HAS_NATIVE_WARP_REDUCE: bool;
    /// Returns `self - other`, which wraps around if `other` is larger.
    fn wrapping_sub(self, other: Self) -> Self;
    /// Returns `self + other`, or [`WORST`](Self::WORST) if the sum overflows.
    fn saturating_add(self, other: Self) -> Self;
    /// Returns `self >> shift`. `shift` must be below the type's width.
    fn shr(self, shift: u32) -> Self;
    /// Returns `value << shift`, computed in this type. `shift` must be below the type's width, and the
    /// result must fit. Generic code converts a `u32` to this type with `from_shifted(value, 0)`.
    fn from_shifted(value: u32, shift: u32) -> Self;
    /// Returns the low 32 bits.
    fn low_u32(self) -> u32;
    /// Returns the number of bits up to and including the highest set bit, or 0 if no bit is set.
    fn bit_length(self) -> u32;
    /// Applies the [`KeyMasks`] `m1` and `m2` and the direction mask to a key's bits, whose sign is bit
    /// `sign_position`. The result is `self ^ ((is_negative ? m1 : 0) | m2) ^ direction`.
    ///
    /// The implementation combines the three masks so that they occupy only two registers.
    fn apply_order_masks(self, sign_position: u32, m1: Self, m2: Self, direction: Self) -> Self;
    /// An ordered key paired with an index, which compares by key and then by index. It can be
    /// [sorted by a warp](super::warp_sort).
    type Item: WarpSortItem;
    /// Pairs this ordered key with `index`.
    fn with_index(self, index: u32) -> Self::Item;
    /// Splits an item into its ordered key and its index.
    fn split_item(item: Self::Item) -> (Self, u32);
    /// Returns the minimum over the warp, in every lane.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    unsafe fn warp_min(self) -> Self;
    /// Returns the maximum over the warp, in every lane.
    ///
    /// # Safety
    ///
    /// All 32 lanes must call this function together.
    unsafe fn warp_max(self) -> Self;
}

macro_rules! impl_ordered_key {
    ($($t:ident, $signed:ident, $item:ty: $min:expr, $max:expr, $with_index:expr, $split_item:expr;)*) => {$(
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
            fn shr(self, shift: u32) -> Self {
                self.wrapping_shr(shift)
            }
            #[inline(always)]
            fn from_shifted(value: u32, shift: u32) -> Self {
                $t::from(value).wrapping_shl(shift)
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
            fn apply_order_masks(self, sign_position: u32, m1: Self, m2: Self, direction: Self) -> Self {
                const TOP: u32 = $t::BITS - 1;
                // All ones if the key's sign bit is set, and otherwise 0.
                let sign_fill = (self.wrapping_shl(TOP - sign_position) as $signed).wrapping_shr(TOP) as $t;
                self ^ (sign_fill & (m1 & !m2)) ^ (m2 ^ direction)
            }
            type Item = $item;
            #[inline(always)]
            fn with_index(self, index: u32) -> $item {
                $with_index(self, index)
            }
            #[inline(always)]
            fn split_item(item: $item) -> (Self, u32) {
                $split_item(item)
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
// Each entry lists the type, its signed counterpart and its `Item`, and then the implementations of
// `warp_min`, `warp_max`, `with_index` and `split_item`.
impl_ordered_key! {
    u32, i32, u64: |value| crate::arch::warp::reduce_min(crate::arch::warp::FULL_MASK, value),
         |value| crate::arch::warp::reduce_max(crate::arch::warp::FULL_MASK, value),
         |ordered, index| u64::from(ordered) << 32 | u64::from(index), |item: u64| ((item >> 32) as u32, item as u32);
    u64, i64, (u64, u32): |value| crate::primitives::warp_reduce(value, core::cmp::min),
         |value| crate::primitives::warp_reduce(value, core::cmp::max),
         |ordered, index| (ordered, index), |item| item;
}

/// The raw bits of a key, as stored in memory. Kernels are compiled for each key width, not for each key
/// type.
pub trait Key: Scalar + KeyBits + core::ops::BitXor<Output = Self> {
    /// The type of this key's ordered key.
    type Ordered: OrderedKey;
    /// Returns the key's bits, zero-extended to the type of the ordered key.
    fn zero_extended(self) -> Self::Ordered;
    /// Maps the bits of a float to an unsigned integer that grows with the float, and is equal for both
    /// zeros.
    ///
    /// If `m` is the value of the bits other than the sign, the result is 2^(width − 1) + `m` for a positive
    /// float, and 2^(width − 1) − `m` for a negative one.
    fn float_ascending(self) -> Self::Ordered;
    /// Returns the bitwise complement of [`float_ascending`](Self::float_ascending), within the key's width.
    fn float_descending(self) -> Self::Ordered;
}

macro_rules! impl_key {
    ($($t:ty, $signed:ty => $ordered:ty, $signed_ordered:ty);*) => {$(
        impl Key for $t {
            type Ordered = $ordered;
            #[inline(always)]
            fn zero_extended(self) -> $ordered {
                self.into()
            }
            #[inline(always)]
            fn float_ascending(self) -> $ordered {
                // Read the bits as a two's complement integer. Its absolute value is already the result,
                // except that a positive key still needs its highest bit set.
                let sign = const { 1 << (<$t>::BITS - 1) };
                <$signed_ordered>::from(self as $signed).wrapping_abs() as $ordered | (!self.zero_extended() & sign)
            }
            #[inline(always)]
            fn float_descending(self) -> $ordered {
                // This is the complement of the expression in `float_ascending`.
                let magnitude_mask = const { (1 << (<$t>::BITS - 1)) - 1 };
                !(<$signed_ordered>::from(self as $signed).wrapping_abs() as $ordered) & (self.zero_extended() | magnitude_mask)
            }
        }
    )*};
}
// Each entry is `key type, its signed counterpart => ordered key type, its signed counterpart`.
impl_key!(u8, i8 => u32, i32; u16, i16 => u32, i32; u32, i32 => u32, i32; u64, i64 => u64, i64);

/// Returns `key` unchanged, but hides that fact from the optimiser (see [`opaque`]). For a 64-bit key, only
/// the high half is hidden.
#[inline(always)]
fn opaque_key<K: Scalar>(key: K) -> K {
    let (low, high) = (key.widen() as u32, (key.widen() >> 32) as u32);
    K::truncate(if K::BYTES == 8 {
        u64::from(opaque(high)) << 32 | u64::from(low)
    } else {
        opaque(low).into()
    })
}

/// A call's mapping from keys to ordered keys. It depends on the key type, the direction and the order of
/// NaNs.
#[derive(Clone, Copy, Debug)]
pub struct KeyOrder<K: Key> {
    masks: KeyMasks<K>,
    /// All ones if the call selects the largest keys, and otherwise 0.
    direction_mask: K,
    /// The constant that is added to move all NaNs to one end of the order, or 0 if no NaNs have to move.
    nan_shift: K,
}

impl<K: Key> KeyOrder<K> {
    /// Returns the mapping for the call that `params` describes.
    #[inline(always)]
    pub fn from_params(params: &KernelParams) -> Self {
        let direction_mask = <K as KeyBits>::from_u64(params.flags.direction().mask());
        Self {
            masks: K::narrow_masks(params.key_masks),
            direction_mask,
            nan_shift: <K as Scalar>::truncate(params.key_shift),
        }
    }

    /// Creates the mapping for a key type and a direction, without a NaN shift. `key_type` must be as wide as
    /// `K`.
    #[inline(always)]
    pub fn by(key_type: KeyType, direction: Direction) -> Self {
        let direction_mask = <K as KeyBits>::from_u64(direction.mask());
        Self { masks: K::narrow_masks(key_type.masks()), direction_mask, nan_shift: K::ZERO }
    }

    /// The number of elements that [`store_to_shared`](Self::store_to_shared) writes.
    pub const SHARED_WORDS: u32 = 4;

    /// Saves the mapping in shared memory, so that its registers are free to hold keys. Only one thread may
    /// call this function. [`load_from_shared`](Self::load_from_shared) restores the mapping.
    #[inline(always)]
    pub fn store_to_shared(self, words: Shared<K>) {
        words.store(0, self.nan_shift);
        words.store(1, self.masks.m2);
        words.store(2, self.masks.negative_zero);
        words.store(3, self.direction_mask);
    }

    /// Loads the mapping that [`store_to_shared`](Self::store_to_shared) has saved. A barrier must separate
    /// the store from this call.
    #[inline(always)]
    pub fn load_from_shared(words: Shared<K>) -> Self {
        let negative_zero = words.load(2);
        let masks = KeyMasks {
            // `m1` is not stored. It is all ones for floats, and only floats have a negative zero.
            m1: if negative_zero == K::ZERO { K::ZERO } else { K::ONES },
            m2: words.load(1),
            negative_zero,
        };
        Self { masks, direction_mask: words.load(3), nan_shift: words.load(0) }
    }

    /// Returns whether the order is rotated to put all NaNs at one end. The result is always false for 8-bit
    /// keys, which are integers.
    #[inline(always)]
    pub fn has_nan_shift(self) -> bool {
        K::BYTES > 1 && self.nan_shift != K::ZERO
    }

    /// Subtracts the NaN shift from a value in the total order.
    #[inline(always)]
    fn undo_nan_shift(self, total_value: K::Ordered) -> K {
        K::truncate(total_value.widen().wrapping_sub(if K::BYTES > 1 { self.nan_shift.widen() } else { 0 }))
    }

    /// Returns the ordered key of `key`.
    #[inline(always)]
    pub fn ordered(self, key: K) -> K::Ordered {
        if K::BYTES == 1 {
            // 8-bit keys are integers, so their ordered key is their value in the total order. The comparison
            // with `negative_zero` does not affect the result, but do not remove it: the compiler would then
            // keep more values in registers, and the kernels for large k would spill.
            let bits = key.zero_extended();
            let bits = if bits == self.masks.negative_zero.zero_extended() { K::Ordered::BEST } else { bits };
            let (m1, m2) = (self.masks.m1.zero_extended(), self.masks.m2.zero_extended());
            return bits.apply_order_masks(K::WIDTH.bits() - 1, m1, m2, self.direction_mask.zero_extended());
        }
        self.merge_zeros(self.total_order(key))
    }

    /// Returns the ordered keys of `keys`. Without a NaN shift, this takes one to three instructions per key,
    /// whereas [`ordered`](Self::ordered) takes five.
    #[inline(always)]
    pub fn ordered_array<const N: usize>(self, keys: &[K; N]) -> [K::Ordered; N] {
        #[inline(always)]
        fn map_keys<K: Key, const N: usize>(
            keys: &[K; N],
            convert: impl Fn(K) -> K::Ordered,
        ) -> [K::Ordered; N] {
            let mut ordered = [K::Ordered::WORST; N];
            ordered.iter_mut().zip(keys).for_each(|(ordered, key)| *ordered = convert(*key));
            ordered
        }
        if self.masks.negative_zero == K::ZERO {
            // Without a negative zero, the keys are integers, and one XOR converts them.
            let flip_mask = self.masks.m2.zero_extended() ^ self.direction_mask.zero_extended();
            return map_keys(keys, |key| key.zero_extended() ^ flip_mask);
        }
        let mut ordered = if self.direction_mask == K::ZERO {
            map_keys(keys, |key| {
                // Without `opaque_key`, the compiler hoists the operations that both directions share above
                // the branch, where they need twice as many registers. `opaque_key` is applied only to arrays
                // of 64 or more keys.
                let key = if const { N >= 64 } { opaque_key(key) } else { key };
                // The ordered key of both zeros is 2^(width − 1) − 1, which is 1 less than `float_ascending`
                // gives them.
                key.float_ascending().wrapping_sub(K::Ordered::from_shifted(1, 0))
            })
        } else {
            map_keys(keys, K::float_descending)
        };
        if self.has_nan_shift() {
            // The two zeros share an ordered key, so floats have only 2^width − 1 ordered keys. The NaN shift
            // is therefore a rotation modulo that number. Rotating in place needs no extra registers.
            let (modulus, shift) = (K::ONES.widen(), opaque_key(self.nan_shift).widen());
            // A shift whose top bit is set stands for a negative number, which is 1 less in this modulus.
            let rotation = K::Ordered::truncate(shift - (shift >> (8 * K::BYTES - 1)));
            let first_wrapped = K::Ordered::truncate(modulus).wrapping_sub(rotation);
            for ordered in &mut ordered {
                let subtrahend = if *ordered >= first_wrapped {
                    first_wrapped
                } else {
                    // Subtracting `0 - rotation` adds the rotation.
                    K::Ordered::BEST.wrapping_sub(rotation)
                };
                *ordered = ordered.wrapping_sub(subtrahend);
            }
        }
        ordered
    }

    /// Returns the value of `key` in the [total order](self), in which −0.0 and +0.0 are adjacent but
    /// distinct.
    ///
    /// This takes two instructions fewer than [`ordered`](Self::ordered), which matters in loops over all
    /// keys.
    #[inline(always)]
    pub fn total_order(self, key: K) -> K::Ordered {
        let (m1, m2) = (self.masks.m1.zero_extended(), self.masks.m2.zero_extended());
        if K::BYTES == 1 || K::BYTES == 8 {
            let total_value = key.zero_extended().apply_order_masks(
                K::WIDTH.bits() - 1,
                m1,
                m2,
                self.direction_mask.zero_extended(),
            );
            return K::Ordered::truncate(total_value.widen().wrapping_add(if K::BYTES > 1 {
                self.nan_shift.widen()
            } else {
                0
            }));
        }
        // With the key in the highest bits of a word, one multiply-add flips the sign bit, applies the
        // direction and adds the NaN shift.
        let left_align = |bits: K::Ordered| bits.low_u32() << const { 32u32.saturating_sub(8 * K::BYTES) };
        let (key, direction) =
            (left_align(key.zero_extended()), left_align(self.direction_mask.zero_extended()));
        // Flip all bits of a negative float except its sign.
        let flipped = key ^ (key as i32 >> 31) as u32 & left_align(m1) & !left_align(m2);
        let addend = (left_align(m2) ^ direction).wrapping_add(left_align(self.nan_shift.zero_extended()));
        // The factor is −1 if the call selects the largest keys, and otherwise 1.
        let total_value = flipped.wrapping_mul((direction as i32 >> 31 | 1) as u32).wrapping_add(addend);
        K::Ordered::from_shifted(total_value >> const { 32u32.saturating_sub(8 * K::BYTES) }, 0)
    }

    /// Returns the best ordered key among the keys of `vector`. Without a NaN shift, this takes two
    /// instructions per key.
    ///
    /// The *better sign* is positive if the call selects the largest keys, and otherwise negative. Every key
    /// is XORed with the mask that correctly converts keys of that sign. For integers, the same mask is
    /// correct for all keys. Floats of the other sign end up after all other keys, but in reverse order. So
    /// the best key has the smallest result, unless no key has the better sign, in which case it has the
    /// largest result.
    #[inline(always)]
    pub fn best_in_vector(self, vector: Vec16) -> K::Ordered {
        if self.has_nan_shift() {
            let total_values = (0..K::PER_VEC16).map(|i| self.total_order(opaque_key(vector.get(i))));
            return self.merge_zeros(total_values.fold(K::Ordered::WORST, Ord::min));
        }
        // The limit 0 stands for the best possible key, so its mask is the one for the better sign.
        let flip_mask = self.unshifted_key_limit(K::ZERO).flip_mask;
        let (mut min_flipped, mut max_flipped) = (K::Ordered::WORST, K::Ordered::BEST);
        let mut accumulate = |flipped: K::Ordered| {
            (min_flipped, max_flipped) = (min_flipped.min(flipped), max_flipped.max(flipped))
        };
        for i in 0..K::PER_VEC16 {
            accumulate(if K::BYTES < 4 {
                // Move a narrow key to the highest bits of a word. The lower bits cannot change the order of
                // different keys, so they need not be cleared. The shift visits the keys of a word from last
                // to first, which does not affect the minimum or the maximum.
                let (word, byte_in_word) = (i as u32 * K::BYTES / 4, i as u32 * K::BYTES % 4);
                K::Ordered::from_shifted(
                    (vector.0[word as usize] ^ flip_mask.low_u32()) << (8 * byte_in_word),
                    0,
                )
            } else {
                vector.get::<K>(i).zero_extended() ^ flip_mask
            });
        }
        let padding_bits = 8 * (<K::Ordered as Scalar>::BYTES - K::BYTES);
        let (min_flipped, max_flipped) = (min_flipped.shr(padding_bits), max_flipped.shr(padding_bits));
        // All bits except the sign for floats, and 0 for integers.
        let magnitude_mask = K::Ordered::truncate(self.masks.m1.widen() & !self.masks.m2.widen());
        // After the XOR, a float of the better sign has its top bit clear, so it is at most `magnitude_mask`.
        // For a float of the other sign, flipping the magnitude restores the order.
        let has_better_sign =
            K::BYTES == 1 || magnitude_mask == K::Ordered::BEST || min_flipped <= magnitude_mask;
        self.merge_zeros(if has_better_sign { min_flipped } else { max_flipped ^ magnitude_mask })
    }

    /// Returns the ordered key that −0.0 and +0.0 share. For integer keys, returns [`OrderedKey::WORST`].
    #[inline(always)]
    pub fn ordered_zero(self) -> K::Ordered {
        if K::BYTES == 1 {
            // There are no 8-bit floats.
            return K::Ordered::WORST;
        }
        // Before the NaN shift, the later of the two zeros has the value with only the top bit set, which
        // equals `negative_zero`. For integers, both terms are 0, so the subtraction wraps around.
        K::truncate(self.masks.negative_zero.widen().wrapping_add(self.nan_shift.widen()))
            .zero_extended()
            .wrapping_sub(K::Ordered::from_shifted(1, 0))
    }

    /// Converts a value in the total order to its ordered key.
    #[inline(always)]
    fn merge_zeros(self, total_value: K::Ordered) -> K::Ordered {
        total_value.wrapping_sub(K::Ordered::from_shifted(u32::from(total_value > self.ordered_zero()), 0))
    }

    /// Converts an interval `min..=max` of the total order to an interval of ordered keys. The result
    /// contains every key of the given interval.
    #[inline(always)]
    pub fn from_total_order(self, min: K::Ordered, max: K::Ordered) -> (K::Ordered, K::Ordered) {
        (self.merge_zeros(min), self.merge_zeros(max))
    }

    /// Returns the largest value in the total order whose ordered key is at most `max_ordered`.
    #[inline(always)]
    pub fn total_order_limit(self, max_ordered: K::Ordered) -> K::Ordered {
        max_ordered.saturating_add(K::Ordered::from_shifted(u32::from(max_ordered >= self.ordered_zero()), 0))
    }

    /// Returns the largest value in the total order whose ordered key is less than `ordered`. If `ordered` is
    /// [`OrderedKey::BEST`], there is no such value, and the result wraps around to [`OrderedKey::WORST`].
    #[inline(always)]
    pub fn total_order_limit_below(self, ordered: K::Ordered) -> K::Ordered {
        self.total_order_limit(ordered.wrapping_sub(K::Ordered::from_shifted(1, 0)))
    }

    /// Returns a test for whether a key's value in the total order is at most `limit`.
    ///
    /// If the order [has a NaN shift](Self::has_nan_shift), the test gives the wrong answer for some keys.
    /// [`nan_shift_correction`](Self::nan_shift_correction) identifies them.
    #[inline(always)]
    pub fn key_limit(self, limit: K::Ordered) -> KeyLimit<K> {
        self.unshifted_key_limit(self.undo_nan_shift(limit.min(K::ONES.zero_extended())))
    }

    /// Identifies the keys for which `limit`, a result of [`key_limit`](Self::key_limit), gives the wrong
    /// answer if the order has a NaN shift. Returns `(correction_limit, is_inverted)`.
    ///
    /// A limit *admits* the keys that are within it. If `is_inverted` is false, the answer is wrong for the
    /// keys that `correction_limit` admits. If it is true, the answer is wrong for all other keys.
    #[inline(always)]
    pub fn nan_shift_correction(self, limit: KeyLimit<K>) -> (KeyLimit<K>, bool) {
        let correction_limit = self.unshifted_key_limit(self.undo_nan_shift(K::ONES.zero_extended()));
        (correction_limit, limit.max <= correction_limit.max)
    }

    /// Returns a test for whether a key's value in the total order, before the NaN shift, is at most `limit`.
    #[inline(always)]
    fn unshifted_key_limit(self, limit: K) -> KeyLimit<K> {
        // `from_ordered` undoes step 1 of the conversion, which yields the raw bits of the key at the limit.
        let (key, limit) = (K::from_ordered(limit ^ self.direction_mask, self.masks), limit.zero_extended());
        let repeat_per_key = |bits: K::Ordered| match K::BYTES {
            1 => K::Ordered::truncate(bits.widen() * 0x0101_0101),
            2 => K::Ordered::truncate(bits.widen() * 0x0001_0001),
            _ => bits,
        };
        KeyLimit { flip_mask: repeat_per_key(key.zero_extended() ^ limit), max: repeat_per_key(limit) }
    }

    /// Returns a lower bound on the ordered key of the [worst key](Self::worst_key), for any key type of this
    /// width.
    ///
    /// For integers, the worst key's ordered key is 2^width − 1. For floats it is one less, because the zeros
    /// share an ordered key.
    #[inline(always)]
    pub fn min_ordered_of_worst() -> K::Ordered {
        K::ONES.zero_extended().wrapping_sub(K::Ordered::from_shifted(1, 0))
    }

    /// Returns the key that comes last in the call's order.
    #[inline(always)]
    pub fn worst_key(self) -> K {
        K::from_ordered(self.undo_nan_shift(K::ONES.zero_extended()) ^ self.direction_mask, self.masks)
    }

    /// Recovers the key from its ordered key, or returns `None` if the caller must load the key from memory.
    ///
    /// The result is `None` for a float zero, whose sign is lost. It is also `None` for an integer whose
    /// ordered key is [`OrderedKey::WORST`]. [`ordered_zero`](Self::ordered_zero) returns that value for
    /// integers, and treating it like a zero saves a test of the key type.
    #[inline(always)]
    pub fn key(self, ordered: K::Ordered) -> Option<K> {
        let zero = self.ordered_zero();
        let total_value = ordered.saturating_add(K::Ordered::from_shifted(u32::from(ordered > zero), 0));
        let key = K::from_ordered(self.undo_nan_shift(total_value) ^ self.direction_mask, self.masks);
        if ordered == zero { None } else { Some(key) }
    }
}

/// Tests whether a key is within a limit in the total order, without converting the key. The test takes two
/// instructions, or five for a whole word of 8-bit or 16-bit keys.
///
/// The conversion to the total order is an XOR with a mask, which is the same for all keys that have the
/// limit's sign. The test applies that mask to every key. This may reverse the order among the keys of the
/// other sign, but all of them stay on the correct side of the limit.
#[derive(Clone, Copy, Debug)]
pub struct KeyLimit<K: Key> {
    /// The XOR mask for keys with the limit's sign. For 8-bit and 16-bit keys, it is repeated to fill the
    /// word.
    flip_mask: K::Ordered,
    /// The largest flipped key within the limit. For 8-bit and 16-bit keys, it is repeated to fill the word.
    max: K::Ordered,
}

impl<K: Key> KeyLimit<K> {
    /// Returns whether a 32-bit or 64-bit key is within the limit.
    #[inline(always)]
    pub fn admits(self, key: K) -> bool {
        key.zero_extended() ^ self.flip_mask <= self.max
    }

    /// Tests all 8-bit or 16-bit keys that are packed in the word `keys`. In the result, the highest bit of
    /// each key's field is set if that key is within the limit. All other bits are 0.
    #[inline(always)]
    pub fn admits_packed(self, keys: u32) -> u32 {
        let top_bits = const { if K::BYTES == 1 { 0x8080_8080u32 } else { 0x8000_8000 } };
        let (keys, max) = (keys ^ self.flip_mask.low_u32(), self.max.low_u32());
        // In each key's field, the top bit of the difference shows whether the key's remaining bits are at
        // most those of the limit. No field borrows from the next one.
        let low_bits_within = (max | top_bits).wrapping_sub(keys & !top_bits);
        // A key is within the limit if its top bit is less than the limit's, or if the top bits are equal and
        // the remaining bits are within the limit.
        ((max & !keys) | (!(max ^ keys) & low_bits_within)) & top_bits
    }
}

#[cfg(all(test, not(target_arch = "nvptx64")))]
mod tests;
