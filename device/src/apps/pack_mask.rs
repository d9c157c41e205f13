//! Packs rows of booleans into a bitmask. Each thread writes one word.

use crate::arch::global::Global;
use crate::arch::{Vec16, thread};
use crate::primitives::strided;
use cluster_topk_abi::params::PackMaskParams;
use core::array::from_fn;

/// The single booleans whose loads are in flight together.
const LOADS_PER_BATCH: usize = 16;

/// Writes all words.
///
/// # Safety
///
/// Launched with blocks of [`PackMaskParams::THREADS`] threads, at least as many threads as there are words;
/// `params` describes live device memory.
#[inline(always)]
pub unsafe fn run(params: &PackMaskParams) {
    let own =
        u64::from(thread::block_index()) * u64::from(PackMaskParams::THREADS) + u64::from(thread::index());
    let (rows, words_of_row) = (params.rows.max(1), params.length.div_ceil(32).max(1));
    if own >= rows * words_of_row {
        return;
    }
    // Neighbouring threads read neighbouring bytes: those of one row, or of rows that lie side by side.
    let is_adjacent = params.stride == 1;
    let (row, word) =
        if is_adjacent { (own / words_of_row, own % words_of_row) } else { (own % rows, own / rows) };
    let first = params.axis.first_key_offset(row) + 32 * word * params.stride;
    let count = (params.length - 32 * word).min(32) as u32;

    let booleans = Global::<u8>::new(params.booleans, params.readable_bytes);
    let skipped = (params.booleans + first) as u32 % 16;
    let covered = u64::from((skipped + count).next_multiple_of(16));
    // At the ends of the buffer a whole vector may reach beyond it.
    let has_vectors =
        first >= skipped.into() && first - u64::from(skipped) + covered <= params.readable_bytes;
    let bits = if is_adjacent && has_vectors {
        (pack_vectors(booleans.slice(first - u64::from(skipped), covered)) >> skipped) as u32
    } else {
        pack_strided_bytes(booleans, first, params.stride, count)
    };
    let words = Global::<u32>::new(params.mask_out, rows * words_of_row);
    words.store(row * words_of_row + word, bits & u32::MAX.wrapping_shr(32 - count));
}

/// A bit for each boolean of one to three aligned vectors. The bits above these are arbitrary.
#[inline(always)]
fn pack_vectors(booleans: Global<u8>) -> u64 {
    // Beyond the end the last vector is loaded again: without a branch all loads are in flight together.
    let vectors = [0, 16, 32].map(|first: u64| booleans.load16(first.min(booleans.len() - 16)));
    let [low, middle, high] = vectors.map(|vector| u64::from(pack_vector(vector)));
    high << 32 | middle << 16 | low
}

/// A bit for each byte, which is set unless the byte is 0.
#[inline(always)]
fn pack_vector(Vec16(words): Vec16) -> u32 {
    const LOW_BITS: u32 = 0x7f7f_7f7f;
    /// Moves the highest bits of the four bytes to the four highest bits of the product.
    const GATHER_MULTIPLIER: u32 = 1 << 21 | 1 << 14 | 1 << 7 | 1;
    let [a, b, c, d] = words.map(|bytes| {
        let highest_bits = (((bytes & LOW_BITS) + LOW_BITS) | bytes) & !LOW_BITS;
        highest_bits.wrapping_mul(GATHER_MULTIPLIER) >> 28
    });
    d << 12 | c << 8 | b << 4 | a
}

/// A bit for each of `count` booleans, at most 32, that lie `stride` apart.
#[inline(always)]
fn pack_strided_bytes(booleans: Global<u8>, first: u64, stride: u64, count: u32) -> u32 {
    let mut bits = 0;
    for batch in strided(0, count, LOADS_PER_BATCH as u32) {
        let bytes: [u8; LOADS_PER_BATCH] = from_fn(|nth| {
            let bit = batch + nth as u32;
            booleans.load_once_if_below(
                first.wrapping_add(u64::from(bit).wrapping_mul(stride)),
                bit,
                count,
                0,
            )
        });
        bits |=
            bytes.iter().rev().fold(0, |bits, &byte| bits << 1 | u32::from(byte != 0)).wrapping_shl(batch);
    }
    bits
}
