//! Copies the keys of a segment as ranks, with the mask applied.
//!
//! The copy proceeds by words of the mask, with vector instructions. Keys that the mask excludes, or that are
//! [skipped](skip), get rank zero. Words without a set bit are left out, so the copy is short if the mask is
//! sparse.

use super::allowed::{AllowedKeys, vector_magnitudes, zero_padded};
use super::searched::{IndexedMaskWord, SearchedKeys};
use super::skip::{self, RawKeys};
use super::{HostEligibility, KEYS_PER_WORD, SegmentRegions};
use crate::cpu::ranks::{RankOrder, SegmentRanks};
use crate::cpu::runtime::prefetch::CACHE_LINE_BYTES;
use crate::cpu::runtime::scratch::{RankWithScratch, cache_aligned_slice};
use crate::cpu::runtime::simd::{Simd, SimdOp, dispatch};
use crate::cpu::runtime::workers::{KEYS_PER_STRIPE, SegmentWorkers};
use crate::key::Key;
use cluster_topk_abi::params as abi;
use core::iter;
use core::ops::Range;
use fearless_simd::{Select, SimdBase, SimdMask};

/// An upper bound of the bytes that the copy of a segment of `len` keys takes.
pub(crate) const fn scratch_bytes<K>(len: usize) -> u64 {
    (len.div_ceil(KEYS_PER_WORD) * (KEYS_PER_WORD * size_of::<K>() + size_of::<IndexedMaskWord>())
        + CACHE_LINE_BYTES) as u64
}

/// The memory for a copy. The vectors only grow, so that they are not filled twice.
pub(crate) struct RankCopy<R> {
    ranks: Vec<R>,
    /// One for every [`KEYS_PER_WORD`] ranks.
    words: Vec<IndexedMaskWord>,
}

impl<R: RankWithScratch> RankCopy<R> {
    pub(crate) const fn new() -> Self {
        Self { ranks: Vec::new(), words: Vec::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.ranks.capacity() * size_of::<R>() + self.words.capacity() * size_of::<IndexedMaskWord>()
    }

    /// Copies the keys between the ends of segment `number`, which are every `stride`-th of `keys`, and says
    /// how many of them are selected. The `division` leaves a `interior_k` for them.
    pub(crate) fn fill<K: Key<Ordered = R>>(
        &mut self,
        (keys, stride): (SegmentRanks<'_, K>, usize),
        (number, division): (usize, &SegmentRegions),
        eligibility: &HostEligibility<'_>,
        workers: SegmentWorkers,
    ) -> (SearchedKeys<'_, R>, usize) {
        let (between, most) = (division.interior.clone(), division.interior.end.div_ceil(KEYS_PER_WORD));
        if self.words.len() < most {
            self.words.resize(most, IndexedMaskWord { first_index: 0, bits: 0 });
        }
        let mut listed = match eligibility.mask_words(number) {
            Some(mask) => collect_nonzero_words(
                mask[between.start / KEYS_PER_WORD..].iter().copied(),
                between,
                &mut self.words,
            ),
            None => collect_nonzero_words(iter::repeat(u32::MAX), between, &mut self.words),
        };
        if let Some(skipped) = eligibility.skipped_key_bits {
            let keys = RawKeys { bytes: bytemuck::cast_slice(keys.keys), key_bytes: size_of::<K>(), stride };
            listed = skip::clear_skipped_bits(keys, skipped, &mut self.words[..listed], workers);
        }
        let (words, ranks) =
            (&self.words[..listed], cache_aligned_slice(&mut self.ranks, listed * KEYS_PER_WORD));
        let keys = AllowedKeys { magnitude: eligibility.magnitude, ..AllowedKeys::all(keys) };
        workers.for_each_part(ranks.as_chunks_mut().0, KEYS_PER_STRIPE / KEYS_PER_WORD, |first, out| {
            dispatch(CopyRanksOp { keys, stride, words: &words[first..], out });
        });
        // The copy ends with the last key that is allowed.
        let len = words.last().map_or(0, |last| listed * KEYS_PER_WORD - last.bits.leading_zeros() as usize);
        // Each word allows a key, so `interior_k` words are enough to know that there are `interior_k` keys.
        let allowed: usize =
            words.iter().take(division.interior_k).map(|word| word.bits.count_ones() as usize).sum();
        (
            SearchedKeys { ranks: SegmentRanks::new(&ranks[..len], RankOrder::IDENTITY), words },
            division.interior_k.min(allowed),
        )
    }
}

/// Lists the words that have a set bit for the keys `between`, and returns their number. `mask` starts with
/// the word of the first of these keys.
#[inline(always)]
fn collect_nonzero_words(
    mask: impl Iterator<Item = u32>,
    between: Range<usize>,
    out: &mut [IndexedMaskWord],
) -> usize {
    let (first_word, end, mut count) =
        (between.start / KEYS_PER_WORD, between.end.div_ceil(KEYS_PER_WORD), 0);
    for (word, mut bits) in (first_word..end).zip(mask) {
        if word == first_word || word + 1 == end {
            bits =
                abi::Eligibility::clip_mask_word(bits, word as u32, between.start as u32, between.end as u32);
        }
        // A branch on the bits would often be mispredicted.
        out[count] = IndexedMaskWord { first_index: (word * KEYS_PER_WORD) as u32, bits };
        count += usize::from(bits != 0);
    }
    count
}

/// Fills `out` with the keys of the first `words`.
struct CopyRanksOp<'c, K: Key> {
    keys: AllowedKeys<'c, K>,
    stride: usize,
    words: &'c [IndexedMaskWord],
    out: &'c mut [[K::Ordered; KEYS_PER_WORD]],
}

impl<K: Key<Ordered: RankWithScratch>> SimdOp for CopyRanksOp<'_, K> {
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
fn copy_word<S: Simd, R: RankWithScratch, K: Key<Ordered = R>>(
    simd: S,
    AllowedKeys { ranks: keys, magnitude, .. }: AllowedKeys<'_, K>,
    start: usize,
    bits: u32,
    out: &mut [R; KEYS_PER_WORD],
) {
    keys.prefetch_ahead(start, KEYS_PER_WORD);
    let rest: &[R] = bytemuck::cast_slice(&keys.keys[start..]);
    let word: &[R; KEYS_PER_WORD] =
        if let Some(word) = rest.first_chunk() { word } else { &zero_padded(rest) };
    let (lanes, zero) = (R::Vector::<S>::LEN, R::Vector::<S>::splat(simd, R::ZERO));
    for first in (0..KEYS_PER_WORD / lanes).map(|vector| vector * lanes) {
        let own = R::Vector::<S>::from_slice(simd, &word[first..][..lanes]);
        let ranks = keys
            .order
            .rank_vector::<K, S, _>(magnitude.map_or(own, |magnitude| vector_magnitudes(magnitude, own)));
        let allowed = <R::Vector<S> as SimdBase<S>>::Mask::from_bitmask(simd, u64::from(bits >> first));
        allowed.select(ranks, zero).store_slice(&mut out[first..][..lanes]);
    }
}

/// Like [`copy_word`], for strided keys. It reads only those whose bit is set.
#[inline(always)]
fn copy_strided_word<R: RankWithScratch, K: Key<Ordered = R>>(
    keys: AllowedKeys<'_, K>,
    start: usize,
    stride: usize,
    mut bits: u32,
    out: &mut [R; KEYS_PER_WORD],
) {
    *out = [R::ZERO; KEYS_PER_WORD];
    while bits != 0 {
        let bit = bits.trailing_zeros() as usize;
        out[bit] = keys.rank(start + bit * stride);
        bits &= bits - 1;
    }
}
