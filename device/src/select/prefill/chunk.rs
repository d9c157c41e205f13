//! Compares the [codes](super::code) (bucket numbers) of a *chunk* with the code of the splitter, which is
//! the k-th key's bucket. A chunk is 32 adjacent [positions](super::row) of the row, which correspond to one
//! word of the bitmap of selected keys. Each code is one byte, so 32-bit arithmetic compares four at a time.

use super::code::MAX_CODE;
use super::row::PrefillRow;
use crate::arch::integer::add_byte_products;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::policy::PrefillMemory;

/// The result of comparing a chunk with the splitter. Each mask has one bit per position of the chunk.
#[derive(Clone, Copy)]
pub(super) struct ChunkMasks {
    /// The keys in buckets that are better than the splitter.
    pub(super) better: u32,
    /// The keys in the splitter's own bucket.
    pub(super) in_splitter: u32,
}

/// The lowest bit of each byte. Multiplying by it copies a byte into all four bytes of a word.
const BYTE_LOW_BITS: u32 = 0x0101_0101;
/// The highest bit of each byte.
const BYTE_HIGH_BITS: u32 = 0x8080_8080;

/// Compares the 32 codes of `chunk` with `splitter_code`. Positions outside the row are clear in both masks.
/// `chunk` must be below the row's `chunk_count`, and a [counting pass](super::count) must have finished.
#[inline(always)]
pub(super) fn compare_with_splitter<K: Key, const THREADS: u32>(
    row: &PrefillRow<K, THREADS>,
    chunk: u32,
    splitter_code: u32,
) -> ChunkMasks {
    let first_position = chunk * PrefillMemory::KEYS_PER_CHUNK;
    let codes = row.memory().codes;
    let [a, b, c, d] = codes.load16(first_position).0;
    let [e, f, g, h] = codes.load16(first_position + 16).0;
    let words = [a, b, c, d, e, f, g, h];

    // Adding `complement` to a code overflows the byte exactly if the code is greater than the splitter's.
    // With a carry-in of 1, it also overflows if the codes are equal.
    let complement = (MAX_CODE - splitter_code) * BYTE_LOW_BITS;
    let worse = pack_high_bits(words.map(|word| byte_carries(word, complement, 0)));
    let equal_or_worse = pack_high_bits(words.map(|word| byte_carries(word, complement, BYTE_LOW_BITS)));

    // The mask of the chunk's positions before the end of the row. A shift by 32 or more gives 0, so the mask
    // is full unless the row ends inside this chunk.
    let before_end = !u32::MAX.unbounded_shl(row.end - first_position);
    let in_row = if chunk == 0 { before_end & u32::MAX << row.start } else { before_end };
    ChunkMasks { better: in_row & !equal_or_worse, in_splitter: in_row & equal_or_worse & !worse }
}

/// Adds `a`, `b` and `carries_in` byte by byte, and returns each byte's carry-out in the highest bit of that
/// byte. All other bits are clear. Each byte of `carries_in` must be 0 or 1.
#[inline(always)]
fn byte_carries(a: u32, b: u32, carries_in: u32) -> u32 {
    // With the highest bits masked off, no byte can carry into the next one.
    let low_sums = (a & !BYTE_HIGH_BITS) + ((b & !BYTE_HIGH_BITS) + carries_in);
    // The carry-out is the majority of the highest bits of `a`, `b` and `low_sums`.
    (a & b | (a | b) & low_sums) & BYTE_HIGH_BITS
}

/// Packs the highest bits of 32 bytes into one word, so that byte `i` gives bit `i`. All other bits of the
/// bytes must be clear.
#[inline(always)]
fn pack_high_bits(words: [u32; 8]) -> u32 {
    // Each byte is 0 or 128, so a dot product with the weights 1, 2, …, 128 packs eight bits, scaled by 128.
    // The shifts below remove that factor.
    let eight_bits = |i: usize| {
        let low = add_byte_products(words[2 * i], 0x0804_0201, 0);
        add_byte_products(words[2 * i + 1], 0x8040_2010, low)
    };
    (eight_bits(0) >> 7) + (eight_bits(1) << 1) + (eight_bits(2) << 9) + (eight_bits(3) << 17)
}
