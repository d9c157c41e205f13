//! A *chunk* is 32 adjacent positions, which share a word of the bitmap. Their codes are compared with the
//! splitter four at a time.

use super::code::MAX_CODE;
use super::row::PrefillRow;
use crate::arch::integer::add_byte_products;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::PrefillMemory;

/// A bit for each position of a chunk.
#[derive(Clone, Copy)]
pub(super) struct ChunkMasks {
    /// The keys that are better than all of the splitter.
    pub(super) better: u32,
    /// The keys of the splitter.
    pub(super) in_splitter: u32,
}

/// 1 in each byte.
const BYTE_LOW_BITS: u32 = 0x0101_0101;
/// The highest bit of each byte.
const BYTE_HIGH_BITS: u32 = 0x8080_8080;

/// Compares the codes of a chunk of the row with that of the `splitter`. Any thread, after a pass.
#[inline(always)]
pub(super) fn compare_with_splitter<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    chunk: u32,
    splitter: u32,
) -> ChunkMasks {
    let first = chunk * PrefillMemory::KEYS_PER_CHUNK;
    let codes = row.memory().codes;
    let [a, b, c, d] = codes.load16(first).0;
    let [e, f, g, h] = codes.load16(first + 16).0;
    let words = [a, b, c, d, e, f, g, h];

    // A code is worse than the splitter if its sum with `rest` carries, and at least as bad if one more does.
    let rest = (MAX_CODE - splitter) * BYTE_LOW_BITS;
    let worse = pack_high_bits(words.map(|word| byte_carries(word, rest, 0)));
    let not_better = pack_high_bits(words.map(|word| byte_carries(word, rest, BYTE_LOW_BITS)));

    let before_end = !u32::MAX.unbounded_shl(row.end - first);
    let in_row = if chunk == 0 { before_end & u32::MAX << row.start } else { before_end };
    ChunkMasks { better: in_row & !not_better, in_splitter: in_row & not_better & !worse }
}

/// Adds the bytes of three words, of which the last are 0 or 1. The highest bit of each byte of the result
/// says whether that sum carries, and the other bits are clear.
#[inline(always)]
fn byte_carries(a: u32, b: u32, carries_in: u32) -> u32 {
    // Without their highest bits the bytes do not carry into each other.
    let low_sums = (a & !BYTE_HIGH_BITS) + ((b & !BYTE_HIGH_BITS) + carries_in);
    (a & b | (a | b) & low_sums) & BYTE_HIGH_BITS
}

/// The highest bits of 32 bytes, whose other bits are clear, in one word.
#[inline(always)]
fn pack_high_bits(words: [u32; 8]) -> u32 {
    // Each product is 128 times the bit's value in its byte of the result.
    let eight_bits = |nth: usize| {
        let low = add_byte_products(words[2 * nth], 0x0804_0201, 0);
        add_byte_products(words[2 * nth + 1], 0x8040_2010, low)
    };
    (eight_bits(0) >> 7) + (eight_bits(1) << 1) + (eight_bits(2) << 9) + (eight_bits(3) << 17)
}
