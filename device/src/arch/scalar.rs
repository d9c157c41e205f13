//! The types that memory operations load and store.

use super::machine::access::Access;

/// The element type of a memory handle: an unsigned integer of 1, 2, 4 or 8 bytes. Keys of every type are
/// loaded and stored as their raw bits.
pub trait Scalar: Copy + Access {
    /// The size in bytes, which is also the alignment.
    const BYTES: u32;
    /// The number of elements in a [`Vec16`].
    const PER_VEC16: usize = 16 / Self::BYTES as usize;
    /// Returns the low bits of `wide`.
    fn truncate(wide: u64) -> Self;
    /// Returns the value, zero-extended to 64 bits.
    fn widen(self) -> u64;
}

macro_rules! scalar {
    ($($t:ty)*) => {$(
        impl Scalar for $t {
            const BYTES: u32 = size_of::<$t>() as u32;
            #[inline(always)]
            fn truncate(wide: u64) -> Self {
                wide as $t
            }
            #[inline(always)]
            fn widen(self) -> u64 {
                u64::from(self)
            }
        }
    )*};
}
scalar!(u8 u16 u32 u64);

/// A 16-byte vector in registers, which is the unit of the widest loads and stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vec16(pub [u32; 4]);

impl Vec16 {
    /// Builds a vector whose element `i` is `element(i)`. Element 0 has the lowest address in memory.
    #[inline(always)]
    pub fn from_fn<T: Scalar>(mut element: impl FnMut(usize) -> T) -> Self {
        let mut words = [0; 4];
        for i in 0..T::PER_VEC16 {
            let (byte, bits) = (i * T::BYTES as usize, element(i).widen());
            // The word always exists. Unlike indexing, `get_mut` leaves no path to a panic.
            if let Some(word) = words.get_mut(byte / 4) {
                *word |= (bits << (8 * (byte % 4))) as u32;
            }
            if T::BYTES == 8
                && let Some(word) = words.get_mut(byte / 4 + 1)
            {
                *word = (bits >> 32) as u32;
            }
        }
        Self(words)
    }

    /// Adds two vectors as four 32-bit words, with wraparound.
    #[inline(always)]
    #[must_use]
    pub fn wrapping_add(self, Self([e, f, g, h]): Self) -> Self {
        let Self([a, b, c, d]) = self;
        Self([a.wrapping_add(e), b.wrapping_add(f), c.wrapping_add(g), d.wrapping_add(h)])
    }

    /// Returns element `i`, which must be below `T::PER_VEC16`. Element 0 has the lowest address in memory.
    ///
    /// `i` should be a constant after loop unrolling. A run-time index would move the vector to local memory.
    #[inline(always)]
    pub fn get<T: Scalar>(self, i: usize) -> T {
        let byte = i * T::BYTES as usize;
        // The word always exists. Unlike indexing, `get` leaves no path to a panic.
        let word = |index: usize| if let Some(value) = self.0.get(index) { u64::from(*value) } else { 0 };
        let low = word(byte / 4);
        if T::BYTES == 8 {
            T::truncate(low | word(byte / 4 + 1) << 32)
        } else {
            T::truncate(low >> (8 * (byte % 4)))
        }
    }
}
