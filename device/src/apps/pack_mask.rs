//! Packs rows of booleans into a bitmask. Most selection kernels read a mask only in packed form, so this
//! kernel runs before them if the caller passes one byte per key. Each thread writes one 32-bit word.

use crate::arch::global::Global;
use crate::arch::{Vec16, thread};
use crate::primitives::strided;
use cluster_topk_abi::params::PackMaskParams;
use core::array::from_fn;

/// The number of one-byte loads that [`pack_strided_bytes`] has in flight together.
const LOADS_PER_BATCH: usize = 16;

/// Packs up to 32 booleans per thread into one word of the mask.
///
/// # Safety
///
/// The kernel must be launched with blocks of [`PackMaskParams::THREADS`] threads, and with at least one
/// thread per word of the mask. `params` must describe live device memory, with at least one row and at least
/// one boolean per row.
#[inline(always)]
pub unsafe fn run(params: &PackMaskParams) {
    let global_thread =
        u64::from(thread::block_index()) * u64::from(PackMaskParams::THREADS) + u64::from(thread::index());
    let (rows, words_per_row) = (params.rows.max(1), params.length.div_ceil(32).max(1));
    if global_thread >= rows * words_per_row {
        return;
    }
    // To coalesce the loads, adjacent threads take adjacent words of one row if a row's booleans are
    // contiguous, and the same word of adjacent rows otherwise.
    let is_contiguous = params.stride == 1;
    let (row, word) = if is_contiguous {
        (global_thread / words_per_row, global_thread % words_per_row)
    } else {
        (global_thread % rows, global_thread / rows)
    };
    let first_byte = params.axis.first_key_offset(row) + 32 * word * params.stride;
    let count = (params.length - 32 * word).min(32) as u32;

    let booleans = Global::<u8>::new(params.booleans, params.readable_bytes);
    // If the booleans are contiguous, load the aligned 16-byte vectors that cover them, and then shift out
    // the `misalignment` bits that come from the bytes before the first boolean.
    let misalignment = (params.booleans + first_byte) as u32 % 16;
    let vector_bytes = u64::from((misalignment + count).next_multiple_of(16));
    // At either end of the buffer, the aligned vectors that cover the booleans may extend outside it.
    let vectors_are_readable = first_byte >= misalignment.into()
        && first_byte - u64::from(misalignment) + vector_bytes <= params.readable_bytes;
    let bits = if is_contiguous && vectors_are_readable {
        (pack_vectors(booleans.slice(first_byte - u64::from(misalignment), vector_bytes)) >> misalignment)
            as u32
    } else {
        pack_strided_bytes(booleans, first_byte, params.stride, count)
    };
    let words = Global::<u32>::new(params.mask_out, rows * words_per_row);
    // Only the lowest `count` bits belong to the row.
    words.store(row * words_per_row + word, bits & u32::MAX.wrapping_shr(32 - count));
}

/// Packs `booleans`, which must be one to three aligned 16-byte vectors, into one bit each. The remaining
/// bits of the result are unspecified.
#[inline(always)]
fn pack_vectors(booleans: Global<u8>) -> u64 {
    // Offsets past the end are clamped to the last vector. This avoids a branch, so all loads are in flight
    // together.
    let vectors = [0, 16, 32].map(|offset: u64| booleans.load16(offset.min(booleans.len() - 16)));
    let [low, middle, high] = vectors.map(|vector| u64::from(pack_vector(vector)));
    high << 32 | middle << 16 | low
}

/// Returns a 16-bit mask in which bit `i` is set if byte `i` of the vector is not 0.
#[inline(always)]
fn pack_vector(Vec16(words): Vec16) -> u32 {
    const LOW_BITS: u32 = 0x7f7f_7f7f;
    /// Multiplying by this constant gathers the top bits of a word's four bytes in the word's top four bits.
    const GATHER_MULTIPLIER: u32 = 1 << 21 | 1 << 14 | 1 << 7 | 1;
    let [a, b, c, d] = words.map(|bytes| {
        // Set the top bit of each nonzero byte, and clear all other bits. The addition carries into a byte's
        // top bit if any of its other seven bits is set.
        let highest_bits = (((bytes & LOW_BITS) + LOW_BITS) | bytes) & !LOW_BITS;
        highest_bits.wrapping_mul(GATHER_MULTIPLIER) >> 28
    });
    d << 12 | c << 8 | b << 4 | a
}

/// Packs `count` booleans, at most 32, into one bit each. They start at byte `first_byte`, and are `stride`
/// bytes apart.
#[inline(always)]
fn pack_strided_bytes(booleans: Global<u8>, first_byte: u64, stride: u64, count: u32) -> u32 {
    let mut bits = 0;
    for first_bit in strided(0, count, LOADS_PER_BATCH as u32) {
        let bytes: [u8; LOADS_PER_BATCH] = from_fn(|i| {
            let bit = first_bit + i as u32;
            // If `bit` is not below `count`, this loads nothing and returns 0.
            booleans.load_once_if_below(
                first_byte.wrapping_add(u64::from(bit).wrapping_mul(stride)),
                bit,
                count,
                0,
            )
        });
        bits |= bytes
            .iter()
            .rev()
            .fold(0, |bits, &byte| bits << 1 | u32::from(byte != 0))
            .wrapping_shl(first_bit);
    }
    bits
}
