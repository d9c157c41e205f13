//! Clears the bits of skipped keys in the words of a mask. From there on they are masked keys.

use super::KEYS_PER_WORD;
use super::searched::IndexedMaskWord;
use crate::cpu::runtime::simd::{RankPredicate, Simd, SimdOp, SimdRank, dispatch};
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};

/// The keys of a segment, as bytes: this code is then compiled once, and not with the engine for each key
/// type.
#[derive(Clone, Copy)]
pub(super) struct RawKeys<'k> {
    /// From the segment's first key to the end of the buffer.
    pub(super) bytes: &'k [u8],
    /// The bytes of a key, which is a float.
    pub(super) key_bytes: usize,
    pub(super) stride: usize,
}

/// Clears the bits of the keys that equal `skipped`, and moves the words that still have a set bit to the
/// front. Returns their number.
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
    for from in 0..words.len() {
        words[count] = words[from];
        count += usize::from(words[from].bits != 0);
    }
    count
}

/// The work of [`clear_skipped_bits`] for some of the words.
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
                let mut left = *bits;
                while left != 0 {
                    let bit = left.trailing_zeros();
                    *bits ^= u32::from(keys[bit as usize * stride] == skipped) << bit;
                    left &= left - 1;
                }
            }
        }
    }
}
