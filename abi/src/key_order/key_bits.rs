//! The unsigned integer types that hold the bits of a key.

use core::fmt::Debug;
use core::hash::Hash;

use super::{KeyMasks, KeyWidth};

mod sealed {
    pub trait Sealed {}
    impl Sealed for u8 {}
    impl Sealed for u16 {}
    impl Sealed for u32 {}
    impl Sealed for u64 {}
}

/// An unsigned integer that holds the bits of one key: `u8`, `u16`, `u32` or `u64`.
///
/// This trait is for code that is generic over the key width. For `const` contexts, [`KeyMasks`] has
/// equivalent inherent methods.
pub trait KeyBits: sealed::Sealed + Copy + Ord + Hash + Debug + Send + Sync + 'static {
    /// The width of the key.
    const WIDTH: KeyWidth;
    /// The value with no bit set.
    const ZERO: Self;
    /// The value with every bit set.
    const ONES: Self;

    /// Truncates 64-bit masks to this width.
    fn narrow_masks(wide: KeyMasks<u64>) -> KeyMasks<Self>;

    /// Maps the bits of a key to an unsigned integer of the same order.
    fn to_ordered(self, masks: KeyMasks<Self>) -> Self;

    /// The inverse of [`to_ordered`](Self::to_ordered), except that −0.0 comes back as +0.0.
    fn from_ordered(ordered: Self, masks: KeyMasks<Self>) -> Self;

    /// Truncates `wide` to this width.
    fn from_u64(wide: u64) -> Self;

    /// Zero-extends the bits to 64 bits.
    fn to_u64(self) -> u64;
}

macro_rules! impl_key_bits {
    ($($unsigned:ident => $width:ident;)*) => {$(
        impl KeyBits for $unsigned {
            const WIDTH: KeyWidth = KeyWidth::$width;
            const ZERO: Self = 0;
            const ONES: Self = Self::MAX;

            #[inline(always)]
            fn narrow_masks(wide: KeyMasks<u64>) -> KeyMasks<Self> {
                KeyMasks::<Self>::narrowed(wide)
            }

            #[inline(always)]
            fn to_ordered(self, masks: KeyMasks<Self>) -> Self {
                masks.ordered(self)
            }

            #[inline(always)]
            fn from_ordered(ordered: Self, masks: KeyMasks<Self>) -> Self {
                masks.bits(ordered)
            }

            #[inline(always)]
            fn from_u64(wide: u64) -> Self {
                wide as Self
            }

            #[inline(always)]
            fn to_u64(self) -> u64 {
                self as u64
            }

        }
    )*};
}

impl_key_bits! {
    u8 => W8;
    u16 => W16;
    u32 => W32;
    u64 => W64;
}
