//! Helpers for reading a row of 16-bit or 32-bit keys in aligned *vectors* of 16 bytes.
//!
//! If the row is not aligned, its first vector starts with a *head* of keys that do not belong to the row. A
//! key's *position* counts from the start of the first vector, and its *index* counts from the start of the
//! row. In a register, a key is *left-aligned*: it occupies the highest bits of a 32-bit word.

use super::ordered_key::Key;
use crate::arch::Vec16;
#[cfg(target_arch = "nvptx64")]
use crate::arch::float::f16_to_f32;
use crate::arch::global::Global;

/// Returns the number of keys that precede the row at `address` in its first aligned vector. The result is 0
/// if the row is aligned.
#[inline(always)]
pub fn head_len<K: Key>(address: u64) -> u32 {
    address as u32 % 16 / K::BYTES
}

/// Returns an array of `end` keys that starts at the 16-byte boundary at or before `address`. It is indexed
/// by [position](self), so the row's first key is element [`head_len`].
///
/// # Safety
///
/// The conditions of [`Global::new`] apply to the keys from `address` on. The keys before `address` may be
/// outside the buffer.
#[inline(always)]
pub unsafe fn keys_by_position<K: Key>(address: u64, end: u64) -> Global<K> {
    Global::new(address & !15, end)
}

/// Returns a word that has `key` in its highest bits, and zeros in any remaining bits.
#[inline(always)]
pub fn left_aligned_bits<K: Key>(key: K) -> u32 {
    (key.widen() as u32) << (32 - 8 * K::BYTES)
}

/// Extracts key `i` of a vector from `word`, the word that contains it, and returns it in the highest bits.
/// For 16-bit keys, an even `i` selects the low half of the word, and an odd `i` the high half.
#[inline(always)]
pub fn key_bits_in_word<K: Key>(word: u32, i: usize) -> u32 {
    match (K::BYTES, i % 2) {
        (4, _) => word,
        (_, 0) => word << 16,
        _ => word & 0xffff_0000,
    }
}

/// Returns key `i` of `vector`, in the highest bits of a word.
#[inline(always)]
pub fn key_bits_in_vector<K: Key>(vector: Vec16, i: usize) -> u32 {
    key_bits_in_word::<K>(vector.0[i * K::BYTES as usize / 4], i)
}

/// Packs `keys` as they would be stored in memory, and returns the 16-byte vector number `vector_index`.
/// Positions past the end of `keys` are zero.
#[inline(always)]
pub fn pack_vector<K: Key, const N: usize>(keys: &[K; N], vector_index: usize) -> Vec16 {
    let bits = |i: usize| if i < N { keys[i].widen() as u32 } else { 0 };
    let word = |i: usize| if K::BYTES == 4 { bits(i) } else { bits(2 * i) | bits(2 * i + 1) << 16 };
    Vec16(core::array::from_fn(|i| word(4 * vector_index + i)))
}

/// Converts a float key, given in the highest bits of `bits`, to an `f32`. `is_f16` must be true for an `f16`
/// key. A `bf16` needs no conversion, because it is the upper half of an `f32`.
#[cfg(target_arch = "nvptx64")]
#[inline(always)]
pub fn key_bits_to_f32(bits: u32, is_f16: bool) -> f32 {
    if is_f16 { f16_to_f32((bits >> 16) as u16) } else { f32::from_bits(bits) }
}

/// Converts an `f32` back to a float key. The key type must be able to represent `value`, which must not be a
/// NaN. `is_f16` must be true for an `f16` key.
#[inline(always)]
pub fn f32_to_key<K: Key>(value: f32, is_f16: bool) -> K {
    /// 2^−112, where 112 is the difference between the exponent biases of `f32` and `f16`. Multiplying by it
    /// rebiases the exponent, and turns a subnormal `f16` value into a subnormal `f32`.
    const F16_BIAS_SCALE: f32 = f32::from_bits(15 << 23);
    let bits = value.to_bits();
    // The sign, followed by the 15 bits of the rebiased exponent and the mantissa.
    let f16_bits = bits >> 16 & 0x8000 | (value * F16_BIAS_SCALE).to_bits() >> 13 & 0x7fff;
    K::truncate((if is_f16 { f16_bits } else { bits >> (32 - 8 * K::BYTES) }).into())
}
