//! Implements skipping −∞ for the [copy](super::copy) of a segment, by clearing the mask bits of those keys.
//! Later steps then treat them like any masked key.

use super::KEYS_PER_WORD;
use super::searched::IndexedMaskWord;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch};
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};

/// The keys of a segment as bytes. Erasing the key type lets this module be compiled once, instead of once
/// for each instance of the engine.
#[derive(Clone, Copy)]
pub(super) struct RawKeys<'k> {
    /// The buffer, starting at the segment's first key.
    pub(super) bytes: &'k [u8],
    /// The size of a key. Only floats are skipped, so it is 2, 4 or 8.
    pub(super) key_bytes: usize,
    pub(super) stride: usize,
}

/// Clears the mask bits of the keys whose bit pattern is `skipped`. It then moves the words that are still
/// nonzero to the front of `words`, and returns their number.
pub(super) fn clear_skipped_bits(
    keys: RawKeys<'_>,
    skipped: u64,
    words: &mut [IndexedMaskWord],
    workers: SegmentWorkers,
) -> usize {
    let RawKeys { bytes, key_bytes, stride } = keys;
    workers.for_each_part(words, KEYS_PER_STRIPE / KEYS_PER_WORD, |_, words| match key_bytes {
        2 => dispatch(ClearSkippedBitsOp {
            keys: bytemuck::cast_slice(bytes),
            stride,
            skipped: skipped as u16,
            words,
        }),
        4 => dispatch(ClearSkippedBitsOp {
            keys: bytemuck::cast_slice(bytes),
            stride,
            skipped: skipped as u32,
            words,
        }),
        _ => dispatch(ClearSkippedBitsOp { keys: bytemuck::cast_slice(bytes), stride, skipped, words }),
    });
    let mut count = 0;
    for i in 0..words.len() {
        words[count] = words[i];
        count += usize::from(words[i].bits != 0);
    }
    count
}

/// The loop of [`clear_skipped_bits`] over one thread's words.
struct ClearSkippedBitsOp<'c, R> {
    keys: &'c [R],
    stride: usize,
    skipped: R,
    words: &'c mut [IndexedMaskWord],
}

impl<R: SimdRank> SimdOp for ClearSkippedBitsOp<'_, R> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { keys, stride, skipped, words } = self;
        for IndexedMaskWord { first_index, bits } in words {
            let keys = &keys[*first_index as usize * stride..];
            if let (1, Some(keys)) = (stride, keys.first_chunk::<KEYS_PER_WORD>()) {
                *bits &= !(RankPredicate::Equal(skipped).bitmask(simd, keys) as u32);
            } else {
                let mut untested = *bits;
                while untested != 0 {
                    let bit = untested.trailing_zeros();
                    *bits ^= u32::from(keys[bit as usize * stride] == skipped) << bit;
                    untested &= untested - 1;
                }
            }
        }
    }
}
