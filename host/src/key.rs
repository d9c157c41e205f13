//! The key types and their order.

pub use cluster_topk_abi::key_order::{Direction, KeyType, NanOrder};
use cluster_topk_abi::key_order::{KeyBits, KeyMasks};
use half::{bf16, f16};

mod sealed {
    pub trait Sealed {}
}

/// A supported key type: `u8`, `i8`, `u16`, `i16`, `u32`, `i32`, `u64`, `i64`, `f16`, `bf16`, `f32` or `f64`.
///
/// Keys are compared by numeric value, so −0.0 and +0.0 tie. NaNs are the largest keys, as in PyTorch and
/// NumPy, unless you change that with [`nan_order`](crate::Request::nan_order). Selected keys are copied to
/// the output bit for bit.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a key type",
    label = "items cannot be selected by this type",
    note = "keys are u8, i8, u16, i16, u32, i32, u64, i64, half::f16, half::bf16, f32 or f64",
    note = "to select by another type, convert it to one of these (`u64::from`, `to_bits`, a rank) and request indices",
    note = "rows are one buffer, not a vector of vectors: pass `rows.concat()` with `Segments::rows`, or \
            `Segments::ragged` for rows of unequal length"
)]
pub trait Key: sealed::Sealed + bytemuck::Pod + Send + Sync + core::fmt::Debug {
    /// The run-time tag of this type.
    const TYPE: KeyType;

    /// The unsigned integer type that is as wide as the key.
    #[doc(hidden)]
    type Ordered: RankBits;
    /// Maps the key to an unsigned integer that ascends with the key, whatever the direction of a call. −0.0
    /// and +0.0 get the same integer. Negative NaNs get the smallest integers, and positive NaNs the largest.
    #[doc(hidden)]
    fn to_ordered_bits(self) -> Self::Ordered;

    /// Compares two keys in the library's default order.
    ///
    /// ```
    /// use cluster_topk::Key;
    /// use std::cmp::Ordering::{Equal, Less};
    /// assert_eq!((-0.0f32).key_cmp(0.0), Equal);
    /// assert_eq!(f32::INFINITY.key_cmp(-f32::NAN), Less);
    /// assert_eq!(f32::INFINITY.key_cmp(f32::NAN), Less);
    /// ```
    fn key_cmp(self, other: Self) -> core::cmp::Ordering {
        // The negative NaNs have the smallest ordered bits. Adding this offset, and truncating the sum to the
        // key's width, wraps them around to the top, so that all NaNs are larger than all numbers.
        let nan_offset = NanOrder::Largest.shift(Self::TYPE, Direction::Largest);
        let rank =
            |key: Self| key.to_ordered_bits().to_u64().wrapping_add(nan_offset) & Self::TYPE.width().mask();
        rank(self).cmp(&rank(other))
    }
}

/// Implements [`Key`]. Each line has the key type, its [`KeyType`], the unsigned type of the same width, and
/// an expression for the bit pattern of a key.
macro_rules! impl_key {
    ($($t:ty, $type:ident, $bits:ty, $key:ident => $to_bits:expr;)*) => {$(
        impl sealed::Sealed for $t {}
        impl Key for $t {
            const TYPE: KeyType = KeyType::$type;
            type Ordered = $bits;
            #[inline(always)]
            fn to_ordered_bits(self) -> $bits {
                const MASKS: KeyMasks<$bits> = KeyMasks::<$bits>::narrowed(KeyType::$type.masks());
                let $key = self;
                MASKS.ordered($to_bits)
            }
        }
    )*};
}
impl_key! {
    u8, U8, u8, key => key;
    i8, I8, u8, key => key.cast_unsigned();
    u16, U16, u16, key => key;
    i16, I16, u16, key => key.cast_unsigned();
    u32, U32, u32, key => key;
    i32, I32, u32, key => key.cast_unsigned();
    u64, U64, u64, key => key;
    i64, I64, u64, key => key.cast_unsigned();
    f16, F16, u16, key => key.to_bits();
    bf16, BF16, u16, key => key.to_bits();
    f32, F32, u32, key => key.to_bits();
    f64, F64, u64, key => key.to_bits();
}

/// An unsigned integer type that holds a *rank*: a key that the CPU engine has mapped to an integer of the
/// same width, such that a better key has a larger rank.
#[doc(hidden)]
pub trait RankBits: KeyBits + bytemuck::Pod + core::ops::BitXor<Output = Self> {
    /// A wider integer that holds `rank << 32 | index`, so that it compares by rank first and by index
    /// second.
    type Packed: Copy + Default + Ord + Send + Sync;
    fn pack_with_index(self, index: u32) -> Self::Packed;
    fn unpack_rank(packed: Self::Packed) -> Self;
    fn unpack_index(packed: Self::Packed) -> u32;
    /// Inverts the bits of the index in `packed`, which reverses the order among equal ranks.
    fn flip_index(packed: Self::Packed) -> Self::Packed;
    /// Returns the larger of two ranks. It is written so that a loop over it compiles to vector instructions
    /// if the target has them.
    fn vectorizable_max(self, other: Self) -> Self;
    /// Converts the bits of a float from sign and magnitude to *offset binary*: the midpoint of the integer
    /// range, plus or minus the magnitude. −0.0 and +0.0 both map to the midpoint.
    fn to_offset_binary(self) -> Self;
    /// Reverses [`to_offset_binary`](Self::to_offset_binary). A zero is always returned as +0.0.
    fn to_sign_magnitude(self) -> Self;
}

/// Implements [`RankBits`] for pairs of a rank type and its [`Packed`](RankBits::Packed) type.
macro_rules! impl_rank_bits {
    ($($bits:ty, $packed:ty;)*) => {$(
        impl RankBits for $bits {
            type Packed = $packed;
            #[inline(always)]
            fn pack_with_index(self, index: u32) -> $packed {
                <$packed>::from(self) << 32 | <$packed>::from(index)
            }
            #[inline(always)]
            fn unpack_rank(packed: $packed) -> Self {
                (packed >> 32) as Self
            }
            #[inline(always)]
            fn unpack_index(packed: $packed) -> u32 {
                packed as u32
            }
            #[inline(always)]
            fn flip_index(packed: $packed) -> $packed {
                packed ^ <$packed>::from(u32::MAX)
            }
            #[inline(always)]
            fn vectorizable_max(self, other: Self) -> Self {
                if self > other { self } else { other }
            }
            #[inline(always)]
            fn to_offset_binary(self) -> Self {
                // A negative float, read as a signed integer, is `magnitude - midpoint`, so its absolute
                // value is already `midpoint - magnitude`. For a positive float, the XOR sets the top bit,
                // which adds the midpoint.
                self.cast_signed().unsigned_abs() ^ (!self & 1 << (Self::BITS - 1))
            }
            #[inline(always)]
            fn to_sign_magnitude(self) -> Self {
                // Below the midpoint, `self` is `midpoint - magnitude`. Negating it wraps around to
                // `midpoint + magnitude`, which is the magnitude with the sign bit set.
                self.checked_sub(1 << (Self::BITS - 1)).unwrap_or(self.wrapping_neg())
            }
        }
    )*};
}
impl_rank_bits! { u8, u64; u16, u64; u32, u64; u64, u128; }
