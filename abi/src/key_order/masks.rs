//! The bitmasks that map a key to an unsigned integer of the same order.

/// The bitmasks that map a key, whose bits are held in a `U`, to an unsigned integer of the same order.
///
/// [`KeyType::masks`](super::KeyType::masks) returns 64-bit masks, which is how kernels receive them. A
/// kernel [narrows](KeyMasks::narrowed) them to its key width once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct KeyMasks<U> {
    /// The bits that are flipped if the sign bit is set: all ones for floats, otherwise 0.
    pub m1: U,
    /// The bits that are always flipped: the sign bit for signed integers and floats, otherwise 0.
    pub m2: U,
    /// The bit pattern that is replaced by 0: −0.0 for floats, and otherwise 0, which has no effect.
    pub negative_zero: U,
}

macro_rules! impl_key_masks {
    ($($unsigned:ident, $signed:ident;)*) => {$(
        impl KeyMasks<$unsigned> {
            /// Truncates 64-bit masks to this width.
            #[must_use]
            pub const fn narrowed(wide: KeyMasks<u64>) -> Self {
                Self {
                    m1: wide.m1 as $unsigned,
                    m2: wide.m2 as $unsigned,
                    negative_zero: wide.negative_zero as $unsigned,
                }
            }

            /// Maps the bits of a key to an unsigned integer of the same order. −0.0 and +0.0 map to the same
            /// integer, and all other bit patterns stay distinct.
            #[must_use]
            #[inline(always)]
            pub const fn ordered(self, bits: $unsigned) -> $unsigned {
                let bits = if bits == self.negative_zero { 0 } else { bits };
                bits ^ ((((bits as $signed) >> ($unsigned::BITS - 1)) as $unsigned & self.m1) | self.m2)
            }

            /// Returns the bits of the key that [`ordered`](Self::ordered) maps to `ordered`. A zero is
            /// always returned as +0.0.
            #[must_use]
            #[inline(always)]
            pub const fn bits(self, ordered: $unsigned) -> $unsigned {
                // The mapping flips the sign bit of every float, so a clear top bit in `ordered` means that
                // the key was negative.
                ordered ^ ((((!ordered as $signed) >> ($unsigned::BITS - 1)) as $unsigned & self.m1) | self.m2)
            }
        }
    )*};
}

impl_key_masks! {
    u8, i8;
    u16, i16;
    u32, i32;
    u64, i64;
}
