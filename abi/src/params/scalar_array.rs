//! Arrays of 32-bit or 64-bit integers. The serving kernel's fast path and the prefill kernel receive their
//! per-row arguments and page tables in this form, which is cheaper to decode than a [`ScalarSource`].

use super::{ScalarForm, ScalarSource, ScalarType};

/// An array of 32-bit or 64-bit integers in device memory, or one immediate value that stands for every
/// element.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct ScalarArray {
    /// Device address of the array; 0 if the value is an immediate.
    pub address: u64,
    /// The immediate value; 0 if there is an array.
    pub immediate: u64,
    /// Log2 of the number of 32-bit words per element: 0 or 1.
    pub word_shift: u32,
    /// `1 << 31` if the elements are signed, otherwise 0.
    pub sign_mask: u32,
}

impl ScalarArray {
    /// Returns whether a `ScalarArray` can have elements of this type.
    #[must_use]
    pub const fn supports(element_type: ScalarType) -> bool {
        element_type.bytes() >= 4
    }

    /// Converts `source`, which must be an immediate or have a [supported](Self::supports) element type. A
    /// [`ScalarForm::Deferred`] value becomes an array of one element, so the caller must ensure that all
    /// rows read element 0.
    pub(super) fn from_source(source: &ScalarSource) -> Self {
        match source.form {
            ScalarForm::Immediate => Self { immediate: source.immediate as u64, ..Self::default() },
            // A deferred value is stored in device memory.
            ScalarForm::Deferred | ScalarForm::DeferredSequence => {
                Self::from_address(source.address, source.element_type)
            }
        }
    }

    /// Describes the array at `address`, which must have a [supported](Self::supports) element type.
    pub(super) fn from_address(address: u64, element_type: ScalarType) -> Self {
        debug_assert!(Self::supports(element_type));
        Self {
            address,
            immediate: 0,
            word_shift: element_type.bytes() / 8,
            sign_mask: u32::from(element_type.is_signed()) << 31,
        }
    }

    /// Returns whether the elements of the array have 64 bits.
    #[must_use]
    #[inline(always)]
    pub const fn is_wide(&self) -> bool {
        self.word_shift != 0
    }
}
