//! Run-time descriptions of the supported key types.

use core::fmt;

use super::KeyMasks;

/// The width of a key. Kernels are compiled per width.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum KeyWidth {
    /// 1 byte.
    W8 = 1,
    /// 2 bytes.
    W16 = 2,
    /// 4 bytes.
    W32 = 4,
    /// 8 bytes.
    W64 = 8,
}

impl KeyWidth {
    /// All four widths, in ascending order.
    pub const ALL: [Self; 4] = [Self::W8, Self::W16, Self::W32, Self::W64];

    /// Returns the width in bytes, which is also the required alignment: 1, 2, 4 or 8.
    #[must_use]
    pub const fn bytes(self) -> u32 {
        self as u32
    }

    /// Returns the width in bits: 8, 16, 32 or 64.
    #[must_use]
    pub const fn bits(self) -> u32 {
        self.bytes() << 3
    }

    /// Returns a mask with the low [`bits`](Self::bits) bits set.
    #[must_use]
    pub const fn mask(self) -> u64 {
        match self {
            Self::W8 => 0xFF,
            Self::W16 => 0xFFFF,
            Self::W32 => 0xFFFF_FFFF,
            Self::W64 => u64::MAX,
        }
    }

    /// Returns a mask with only the highest bit of a key set.
    #[must_use]
    pub const fn sign_bit(self) -> u64 {
        match self {
            Self::W8 => 1 << 7,
            Self::W16 => 1 << 15,
            Self::W32 => 1 << 31,
            Self::W64 => 1 << 63,
        }
    }
}

/// How the bits of a key are interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum KeyKind {
    /// An unsigned integer.
    Unsigned = 0,
    /// A two's complement integer.
    Signed = 1,
    /// A sign-magnitude float: the highest bit is the sign, and the magnitude increases with the remaining
    /// bits.
    Float = 2,
}

/// The data type of a key, as a run-time value. Twelve types are supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum KeyType {
    /// `u8`.
    U8 = 0,
    /// `i8`.
    I8 = 1,
    /// `u16`.
    U16 = 2,
    /// `i16`.
    I16 = 3,
    /// `u32`.
    U32 = 4,
    /// `i32`.
    I32 = 5,
    /// `u64`.
    U64 = 6,
    /// `i64`.
    I64 = 7,
    /// IEEE 754 binary16.
    F16 = 8,
    /// bfloat16: the upper half of a binary32.
    BF16 = 9,
    /// IEEE 754 binary32.
    F32 = 10,
    /// IEEE 754 binary64.
    F64 = 11,
}

impl KeyType {
    /// All twelve key types.
    pub const ALL: [Self; 12] = [
        Self::U8,
        Self::I8,
        Self::U16,
        Self::I16,
        Self::U32,
        Self::I32,
        Self::U64,
        Self::I64,
        Self::F16,
        Self::BF16,
        Self::F32,
        Self::F64,
    ];

    /// Returns the width of a key of this type.
    #[must_use]
    pub const fn width(self) -> KeyWidth {
        match self {
            Self::U8 | Self::I8 => KeyWidth::W8,
            Self::U16 | Self::I16 | Self::F16 | Self::BF16 => KeyWidth::W16,
            Self::U32 | Self::I32 | Self::F32 => KeyWidth::W32,
            Self::U64 | Self::I64 | Self::F64 => KeyWidth::W64,
        }
    }

    /// Returns whether this type is an unsigned integer, a signed integer or a floating-point type.
    #[must_use]
    pub const fn kind(self) -> KeyKind {
        match self {
            Self::U8 | Self::U16 | Self::U32 | Self::U64 => KeyKind::Unsigned,
            Self::I8 | Self::I16 | Self::I32 | Self::I64 => KeyKind::Signed,
            Self::F16 | Self::BF16 | Self::F32 | Self::F64 => KeyKind::Float,
        }
    }

    /// Returns the bitmasks that map a key to an unsigned integer in an order-preserving way. The masks
    /// occupy the low [`width`](Self::width) bits.
    #[must_use]
    pub const fn masks(self) -> KeyMasks<u64> {
        let width = self.width();
        // `m1` holds the bits to flip in a negative key, and `m2` the bits to flip in every key.
        match self.kind() {
            KeyKind::Unsigned => KeyMasks { m1: 0, m2: 0, negative_zero: 0 },
            KeyKind::Signed => KeyMasks { m1: 0, m2: width.sign_bit(), negative_zero: 0 },
            KeyKind::Float => {
                KeyMasks { m1: width.mask(), m2: width.sign_bit(), negative_zero: width.sign_bit() }
            }
        }
    }

    /// Returns the Rust name of this type. The two 16-bit floating-point types use their names from the
    /// `half` crate.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::U8 => "u8",
            Self::I8 => "i8",
            Self::U16 => "u16",
            Self::I16 => "i16",
            Self::U32 => "u32",
            Self::I32 => "i32",
            Self::U64 => "u64",
            Self::I64 => "i64",
            Self::F16 => "f16",
            Self::BF16 => "bf16",
            Self::F32 => "f32",
            Self::F64 => "f64",
        }
    }
}

impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
