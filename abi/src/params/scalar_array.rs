//! The lengths, starts, row maps and page tables that the fast path and the prefill kernel take.

use super::{ScalarForm, ScalarSource, ScalarType};

/// An array of numbers of 32 or 64 bits, or one number that the host knows in place of them all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct ScalarArray {
    /// Their device address; 0 if the host knows the number.
    pub address: u64,
    /// The number that the host knows; 0 if there is an array.
    pub immediate: u64,
    /// A number in the array has two to this power of words: 0 or 1.
    pub word_shift: u32,
    /// The highest bit of a word if the numbers in the array have a sign.
    pub sign_mask: u32,
}

impl ScalarArray {
    /// Whether an array may have numbers of this type.
    #[must_use]
    pub const fn supports(scalar: ScalarType) -> bool {
        scalar.bytes() >= 4
    }

    /// Numbers that the host knows, or of a type that it [takes](Self::supports).
    pub(super) fn from_source(numbers: &ScalarSource) -> Self {
        match numbers.form {
            ScalarForm::Immediate => Self { immediate: numbers.immediate as u64, ..Self::default() },
            ScalarForm::Deferred | ScalarForm::DeferredSequence => {
                Self::from_address(numbers.address, numbers.element_type)
            }
        }
    }

    /// An array of a type that it [takes](Self::supports).
    pub(super) fn from_address(address: u64, scalar: ScalarType) -> Self {
        debug_assert!(Self::supports(scalar));
        Self {
            address,
            immediate: 0,
            word_shift: scalar.bytes() / 8,
            sign_mask: u32::from(scalar.is_signed()) << 31,
        }
    }

    /// Whether the numbers in the array have 64 bits.
    #[must_use]
    #[inline(always)]
    pub const fn is_wide(&self) -> bool {
        self.word_shift != 0
    }
}
