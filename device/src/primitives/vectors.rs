//! A row of keys of 16 or 32 bits, read in aligned *vectors* of 16 bytes.
//!
//! The first vector may have a *head* of keys that are not the row's. A key's *position* counts these, too,
//! and its *index* does not. In a register a key lies in the highest bits of a word.

use super::ordered_key::Key;
use crate::arch::Vec16;
#[cfg(target_arch = "nvptx64")]
use crate::arch::float::f16_to_f32;
use crate::arch::global::Global;

/// The head of the row whose first key has this address.
#[inline(always)]
pub fn head_len<K: Key>(address: u64) -> u32 {
    address as u32 % 16 / K::BYTES
}

/// The keys of that row by their positions, up to position `end`.
///
/// # Safety
///
/// That of [`Global::new`], for the keys from the head on. The others may lie outside the buffer.
#[inline(always)]
pub unsafe fn keys_by_position<K: Key>(address: u64, end: u64) -> Global<K> {
    Global::new(address & !15, end)
}

/// The bits of a key, in the highest ones of a word.
#[inline(always)]
pub fn left_aligned_bits<K: Key>(key: K) -> u32 {
    (key.widen() as u32) << (32 - 8 * K::BYTES)
}

/// The same of key `nth` of a word.
#[inline(always)]
pub fn key_bits_in_word<K: Key>(word: u32, nth: usize) -> u32 {
    match (K::BYTES, nth % 2) {
        (4, _) => word,
        (_, 0) => word << 16,
        _ => word & 0xffff_0000,
    }
}

/// The same of a vector.
#[inline(always)]
pub fn key_bits_in_vector<K: Key>(vector: Vec16, nth: usize) -> u32 {
    key_bits_in_word::<K>(vector.0[nth * K::BYTES as usize / 4], nth)
}

/// Vector `nth` of some `keys`, as it would lie in memory. It has zeros where they end.
#[inline(always)]
pub fn pack_vector<K: Key, const N: usize>(keys: &[K; N], nth: usize) -> Vec16 {
    let bits = |at: usize| if at < N { keys[at].widen() as u32 } else { 0 };
    let word = |at: usize| if K::BYTES == 4 { bits(at) } else { bits(2 * at) | bits(2 * at + 1) << 16 };
    Vec16(core::array::from_fn(|at| word(4 * nth + at)))
}

/// The number of a float with these highest bits. A `bf16` is the upper half of an `f32`, and an `f16` needs
/// a conversion.
#[cfg(target_arch = "nvptx64")]
#[inline(always)]
pub fn key_bits_to_f32(bits: u32, is_half: bool) -> f32 {
    if is_half { f16_to_f32((bits >> 16) as u16) } else { f32::from_bits(bits) }
}

/// The key that has this `number`, which is no NaN.
#[inline(always)]
pub fn f32_to_key<K: Key>(number: f32, is_half: bool) -> K {
    /// 2^−112, the difference of the two biases. It also makes a subnormal `f16` a subnormal `f32`.
    const F16_BIAS_SCALE: f32 = f32::from_bits(15 << 23);
    let bits = number.to_bits();
    let of_half = bits >> 16 & 0x8000 | (number * F16_BIAS_SCALE).to_bits() >> 13 & 0x7fff;
    K::truncate((if is_half { of_half } else { bits >> (32 - 8 * K::BYTES) }).into())
}
