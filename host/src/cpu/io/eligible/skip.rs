//! Clears the bits of skipped keys in the words of a mask. From there on they are masked keys.

use super::WORD;
use super::searched::Word;
use crate::cpu::runtime::simd::{Lane, Predicate, Simd, Vectorized, dispatch};
use crate::cpu::runtime::workers::{STRIPE, Workers};

/// The keys of a segment, as bytes: this code is then compiled once, and not with the engine for each key
/// type.
#[derive(Clone, Copy)]
pub(super) struct RawKeys<'k> {
    /// From the segment's first key to the end of the buffer.
    pub(super) bytes: &'k [u8],
    /// The bytes of a key, which is a float.
    pub(super) width: usize,
    pub(super) stride: usize,
}

/// Clears the bits of the keys that equal `skipped`, and moves the words that still have a set bit to the
/// front. Returns their number.
pub(super) fn clear(keys: RawKeys<'_>, skipped: u64, words: &mut [Word], workers: Workers) -> usize {
    let RawKeys { bytes, width, stride } = keys;
    workers.for_each_part(words, STRIPE / WORD, |_, words| match width {
        2 => dispatch(Clearing { keys: bytemuck::cast_slice(bytes), stride, skipped: skipped as u16, words }),
        4 => dispatch(Clearing { keys: bytemuck::cast_slice(bytes), stride, skipped: skipped as u32, words }),
        _ => dispatch(Clearing { keys: bytemuck::cast_slice(bytes), stride, skipped, words }),
    });
    let mut count = 0;
    for from in 0..words.len() {
        words[count] = words[from];
        count += usize::from(words[from].bits != 0);
    }
    count
}

/// The work of [`clear`] for some of the words.
struct Clearing<'c, R> {
    keys: &'c [R],
    stride: usize,
    skipped: R,
    words: &'c mut [Word],
}

impl<R: Lane> Vectorized for Clearing<'_, R> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { keys, stride, skipped, words } = self;
        for Word { first_index, bits } in words {
            let keys = &keys[*first_index as usize * stride..];
            if let (1, Some(keys)) = (stride, keys.first_chunk::<WORD>()) {
                *bits &= !(Predicate::Equal(skipped).bitmask(simd, keys) as u32);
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
