//! Copies the keys of a segment as ranks, with the mask applied.
//!
//! The copy proceeds by words of the mask, with vector instructions. Keys that the mask excludes, or that are
//! [skipped](skip), get rank zero. Words without a set bit are left out, so the copy is short if the mask is
//! sparse.

use super::allowed::{Allowed, magnitudes_of, padded};
use super::searched::{Searched, Word};
use super::skip::{self, RawKeys};
use super::{Division, Eligibility, WORD};
use crate::cpu::ranks::{Order, Ranks};
use crate::cpu::runtime::prefetch::LINE;
use crate::cpu::runtime::scratch::{Pooled, aligned};
use crate::cpu::runtime::simd::{Simd, Vectorized, dispatch};
use crate::cpu::runtime::workers::{STRIPE, Workers};
use crate::key::Key;
use cluster_topk_abi::params as abi;
use core::iter;
use core::ops::Range;
use fearless_simd::{Select, SimdBase, SimdMask};

/// An upper bound of the bytes that the copy of a segment of `len` keys takes.
pub(crate) const fn scratch_bytes<K>(len: usize) -> u64 {
    (len.div_ceil(WORD) * (WORD * size_of::<K>() + size_of::<Word>()) + LINE) as u64
}

/// The memory for a copy. The vectors only grow, so that they are not filled twice.
pub(crate) struct RankCopy<R> {
    ranks: Vec<R>,
    /// One for every [`WORD`] ranks.
    words: Vec<Word>,
}

impl<R: Pooled> RankCopy<R> {
    pub(crate) const fn new() -> Self {
        Self { ranks: Vec::new(), words: Vec::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.ranks.capacity() * size_of::<R>() + self.words.capacity() * size_of::<Word>()
    }

    /// Copies the keys between the ends of segment `number`, which are every `stride`-th of `keys`, and says
    /// how many of them are selected. The `division` leaves a `k` for them.
    pub(crate) fn fill<K: Key<Ordered = R>>(
        &mut self,
        (keys, stride): (Ranks<'_, K>, usize),
        (number, division): (usize, &Division),
        eligibility: &Eligibility<'_>,
        workers: Workers,
    ) -> (Searched<'_, R>, usize) {
        let (between, most) = (division.between.clone(), division.between.end.div_ceil(WORD));
        if self.words.len() < most {
            self.words.resize(most, Word { first_index: 0, bits: 0 });
        }
        let mut listed = match eligibility.words(number) {
            Some(mask) => {
                nonzero_words(mask[between.start / WORD..].iter().copied(), between, &mut self.words)
            }
            None => nonzero_words(iter::repeat(u32::MAX), between, &mut self.words),
        };
        if let Some(skipped) = eligibility.skipped {
            let keys = RawKeys { bytes: bytemuck::cast_slice(keys.keys), width: size_of::<K>(), stride };
            listed = skip::clear(keys, skipped, &mut self.words[..listed], workers);
        }
        let (words, ranks) = (&self.words[..listed], aligned(&mut self.ranks, listed * WORD));
        let keys = Allowed { magnitude: eligibility.magnitude, ..Allowed::all(keys) };
        workers.for_each_part(ranks.as_chunks_mut().0, STRIPE / WORD, |first, out| {
            dispatch(Copying { keys, stride, words: &words[first..], out });
        });
        // The copy ends with the last key that is allowed.
        let len = words.last().map_or(0, |last| listed * WORD - last.bits.leading_zeros() as usize);
        // Each word allows a key, so `k` words are enough to know that there are `k` keys.
        let allowed: usize = words.iter().take(division.k).map(|word| word.bits.count_ones() as usize).sum();
        (Searched { ranks: Ranks::new(&ranks[..len], Order::PLAIN), words }, division.k.min(allowed))
    }
}

/// Lists the words that have a set bit for the keys `between`, and returns their number. `mask` starts with
/// the word of the first of these keys.
#[inline(always)]
fn nonzero_words(mask: impl Iterator<Item = u32>, between: Range<usize>, out: &mut [Word]) -> usize {
    let (first_word, end, mut count) = (between.start / WORD, between.end.div_ceil(WORD), 0);
    for (word, mut bits) in (first_word..end).zip(mask) {
        if word == first_word || word + 1 == end {
            bits =
                abi::Eligibility::clip_mask_word(bits, word as u32, between.start as u32, between.end as u32);
        }
        // A branch on the bits would often be mispredicted.
        out[count] = Word { first_index: (word * WORD) as u32, bits };
        count += usize::from(bits != 0);
    }
    count
}

/// Fills `out` with the keys of the first `words`.
struct Copying<'c, K: Key> {
    keys: Allowed<'c, K>,
    stride: usize,
    words: &'c [Word],
    out: &'c mut [[K::Ordered; WORD]],
}

impl<K: Key<Ordered: Pooled>> Vectorized for Copying<'_, K> {
    type Output = ();

    #[inline(always)]
    fn call<S: Simd>(self, simd: S) {
        let Self { keys, stride, words, out } = self;
        for (out, word) in out.iter_mut().zip(words) {
            let start = word.first_index as usize * stride;
            if stride == 1 {
                copy_word(simd, keys, start, word.bits, out);
            } else {
                copy_strided_word(keys, start, stride, word.bits, out);
            }
        }
    }
}

/// Stores the ranks of the keys from `start` on whose bit is set, and zero for the others. `start` is within
/// the buffer.
#[inline(always)]
fn copy_word<S: Simd, R: Pooled, K: Key<Ordered = R>>(
    simd: S,
    Allowed { ranks: keys, magnitude, .. }: Allowed<'_, K>,
    start: usize,
    bits: u32,
    out: &mut [R; WORD],
) {
    keys.prefetch_ahead(start, WORD);
    let rest: &[R] = bytemuck::cast_slice(&keys.keys[start..]);
    let word: &[R; WORD] = if let Some(word) = rest.first_chunk() { word } else { &padded(rest) };
    let (lanes, zero) = (R::Vector::<S>::LEN, R::Vector::<S>::splat(simd, R::ZERO));
    for first in (0..WORD / lanes).map(|vector| vector * lanes) {
        let own = R::Vector::<S>::from_slice(simd, &word[first..][..lanes]);
        let ranks =
            keys.order.ranks::<K, S, _>(magnitude.map_or(own, |magnitude| magnitudes_of(magnitude, own)));
        let allowed = <R::Vector<S> as SimdBase<S>>::Mask::from_bitmask(simd, u64::from(bits >> first));
        allowed.select(ranks, zero).store_slice(&mut out[first..][..lanes]);
    }
}

/// Like [`copy_word`], for strided keys. It reads only those whose bit is set.
#[inline(always)]
fn copy_strided_word<R: Pooled, K: Key<Ordered = R>>(
    keys: Allowed<'_, K>,
    start: usize,
    stride: usize,
    mut bits: u32,
    out: &mut [R; WORD],
) {
    *out = [R::ZERO; WORD];
    while bits != 0 {
        let bit = bits.trailing_zeros() as usize;
        out[bit] = keys.rank(start + bit * stride);
        bits &= bits - 1;
    }
}
