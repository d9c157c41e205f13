//! Absolute values of keys, for selection by magnitude.

use super::{KeyBits, KeyKind, KeyType};

/// Maps keys to their absolute values. A NaN becomes the positive NaN with the same payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Magnitude {
    /// The bits that are flipped in a negative key.
    pub flipped: u64,
    /// The value that is added after the flip: 1 for signed integers, otherwise 0.
    pub carry: u64,
}

impl Magnitude {
    /// The map that leaves keys unchanged.
    pub const NONE: Self = Self { flipped: 0, carry: 0 };

    /// Returns the map for keys of type `key_type`.
    #[must_use]
    #[inline(always)]
    pub const fn of(key_type: KeyType) -> Self {
        match key_type.kind() {
            KeyKind::Unsigned => Self::NONE,
            KeyKind::Signed => Self { flipped: u64::MAX, carry: 1 },
            KeyKind::Float => Self { flipped: key_type.width().sign_bit(), carry: 0 },
        }
    }

    /// Returns the bits of the absolute value of `key`.
    #[must_use]
    #[inline(always)]
    pub fn apply<K: KeyBits>(self, key: K) -> K {
        let negated = K::from_u64((key.to_u64() ^ self.flipped).wrapping_add(self.carry));
        if key >= K::from_u64(K::WIDTH.sign_bit()) { negated } else { key }
    }
}

impl KeyType {
    /// Returns the type that holds the absolute values of this type.
    ///
    /// A signed integer type maps to the unsigned type of the same width, because the absolute value of its
    /// minimum needs the sign bit. All other types map to themselves.
    #[must_use]
    pub const fn of_magnitudes(self) -> Self {
        match self {
            Self::I8 => Self::U8,
            Self::I16 => Self::U16,
            Self::I32 => Self::U32,
            Self::I64 => Self::U64,
            other => other,
        }
    }
}
