//! Integer arguments, such as sizes and `k`, that are either known on the host or stored in device memory.

use core::fmt;

/// The integer types that sizes, offsets and `k` may have in device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ScalarType {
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
}

impl ScalarType {
    /// All eight types.
    pub const ALL: [Self; 8] =
        [Self::U8, Self::I8, Self::U16, Self::I16, Self::U32, Self::I32, Self::U64, Self::I64];

    /// Returns the size of one element in bytes, which is also its alignment: 1, 2, 4 or 8.
    #[must_use]
    pub const fn bytes(self) -> u32 {
        // The variants come in pairs of the same size, with the unsigned type first.
        1 << (self as u32 >> 1)
    }

    /// Returns whether the type is signed.
    #[must_use]
    pub const fn is_signed(self) -> bool {
        self as u8 & 1 == 1
    }

    /// Returns the largest value of the type.
    #[must_use]
    pub const fn max(self) -> u64 {
        let bits = 8 * self.bytes() - self.is_signed() as u32;
        u64::MAX >> (64 - bits)
    }

    /// Decodes an element from the low [`bytes`](Self::bytes) bytes of `bits`, and ignores the higher bytes.
    /// A `u64` above `i64::MAX` saturates, which is harmless because no valid size or offset is that large.
    #[must_use]
    pub const fn value_from_bits(self, bits: u64) -> i64 {
        match self {
            Self::U8 => bits as u8 as i64,
            Self::I8 => bits as i8 as i64,
            Self::U16 => bits as u16 as i64,
            Self::I16 => bits as i16 as i64,
            Self::U32 => bits as u32 as i64,
            Self::I32 => bits as i32 as i64,
            Self::U64 => {
                if bits > i64::MAX as u64 {
                    i64::MAX
                } else {
                    bits as i64
                }
            }
            Self::I64 => bits as i64,
        }
    }
}

impl fmt::Display for ScalarType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::U8 => "u8",
            Self::I8 => "i8",
            Self::U16 => "u16",
            Self::I16 => "i16",
            Self::U32 => "u32",
            Self::I32 => "i32",
            Self::U64 => "u64",
            Self::I64 => "i64",
        })
    }
}

/// Where a [`ScalarSource`] gets the value for a segment. A *deferred* value is unknown to the host: the
/// kernel reads it from device memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ScalarForm {
    /// Every segment uses [`immediate`](ScalarSource::immediate).
    Immediate = 0,
    /// Every segment uses element 0 of a buffer in device memory.
    Deferred = 1,
    /// Segment `s` uses element `s` of a buffer in device memory.
    DeferredSequence = 2,
}

/// The source of an integer that each segment needs, such as its size, its offset or its `k`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub struct ScalarSource {
    /// Device address of the buffer, aligned to its elements; 0 for an immediate.
    pub address: u64,
    /// Length of the buffer, in elements; 0 for an immediate.
    pub len: u64,
    /// The value, if the form is [`Immediate`](ScalarForm::Immediate). It has not been clamped to `max`. The
    /// other forms ignore this field.
    pub immediate: i64,
    /// The inclusive upper bound of the values. For sizes and `k`, it is the bound that the caller has
    /// declared, from 0 to 2^31 − 1. For other values, such as offsets, it may be as large as `i64::MAX`.
    pub max: i64,
    /// Type of the buffer's elements; unused for an immediate.
    pub element_type: ScalarType,
    /// Where the value comes from.
    pub form: ScalarForm,
    /// Padding; always 0.
    pub reserved_16: u16,
    /// Padding; always 0.
    pub reserved_32: u32,
}

impl ScalarSource {
    /// Returns a source whose value is known on the host. Its upper bound is the value itself, or 0 if the
    /// value is negative.
    #[must_use]
    pub const fn immediate(value: i64) -> Self {
        Self {
            address: 0,
            len: 0,
            immediate: value,
            max: if value > 0 { value } else { 0 },
            element_type: ScalarType::I64,
            form: ScalarForm::Immediate,
            reserved_16: 0,
            reserved_32: 0,
        }
    }

    /// Returns a source in which all segments share the one value at the device address `address`.
    #[must_use]
    pub const fn deferred(address: u64, element_type: ScalarType, max: i64) -> Self {
        Self {
            address,
            len: 1,
            immediate: 0,
            max,
            element_type,
            form: ScalarForm::Deferred,
            reserved_16: 0,
            reserved_32: 0,
        }
    }

    /// Returns a source with one value per segment, in a buffer of `len` elements at the device address
    /// `address`.
    #[must_use]
    pub const fn deferred_sequence(address: u64, len: u64, element_type: ScalarType, max: i64) -> Self {
        Self {
            address,
            len,
            immediate: 0,
            max,
            element_type,
            form: ScalarForm::DeferredSequence,
            reserved_16: 0,
            reserved_32: 0,
        }
    }

    /// Returns the device address of the value for `segment`.
    ///
    /// Returns `None` if the value is an immediate, or if the element would be outside the buffer. The
    /// segment then uses [`fallback_value`](Self::fallback_value).
    #[must_use]
    pub const fn address_of(&self, segment: u64) -> Option<u64> {
        let element = match self.form {
            ScalarForm::Immediate => return None,
            ScalarForm::Deferred => 0,
            ScalarForm::DeferredSequence => segment,
        };
        if element < self.len {
            Some(self.address.wrapping_add(element.wrapping_mul(self.element_type.bytes() as u64)))
        } else {
            None
        }
    }

    /// Returns the value to use when [`address_of`](Self::address_of) returns `None`: the immediate if there
    /// is one, otherwise 0.
    #[must_use]
    pub const fn fallback_value(&self) -> i64 {
        match self.form {
            ScalarForm::Immediate => self.immediate,
            ScalarForm::Deferred | ScalarForm::DeferredSequence => 0,
        }
    }
}

const _: () = {
    use core::mem::{align_of, offset_of, size_of};
    assert!(size_of::<ScalarSource>() == 40 && align_of::<ScalarSource>() == 8);
    assert!(offset_of!(ScalarSource, address) == 0);
    assert!(offset_of!(ScalarSource, len) == 8);
    assert!(offset_of!(ScalarSource, immediate) == 16);
    assert!(offset_of!(ScalarSource, max) == 24);
    assert!(offset_of!(ScalarSource, element_type) == 32);
    assert!(offset_of!(ScalarSource, form) == 33);
};
