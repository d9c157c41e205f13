//! Copies the interior of a segment as [ranks](crate::cpu#ranks), with the mask and the magnitudes applied.
//!
//! The copy handles the 32 keys of one mask word at a time. Keys that are masked or [skipped](skip) get rank
//! zero. Words that allow no key are left out entirely, so the copy is short if the mask is sparse.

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

/// Returns an upper bound on the size of the copy of a segment of `len` keys.
pub(crate) const fn scratch_bytes<K>(len: usize) -> u64 {
    (len.div_ceil(KEYS_PER_WORD) * (KEYS_PER_WORD * size_of::<K>() + size_of::<IndexedMaskWord>())
        + CACHE_LINE_BYTES) as u64
}

/// The buffers for the copy of one segment. They never shrink, so that reusing them needs no initialisation.
pub(crate) struct RankCopy<R> {
    ranks: Vec<R>,
    /// The mask word for each run of [`KEYS_PER_WORD`] ranks.
    words: Vec<IndexedMaskWord>,
}

impl<R: RankWithScratch> RankCopy<R> {
    pub(crate) const fn new() -> Self {
        Self { ranks: Vec::new(), words: Vec::new() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.ranks.capacity() * size_of::<R>() + self.words.capacity() * size_of::<IndexedMaskWord>()
    }

    /// Copies the interior of a segment. `keys` begins at the segment's first key, and its keys are `stride`
    /// elements apart.
    ///
    /// Returns the copy, and the number of items to select from it. That number is `regions.interior_k`,
    /// unless fewer keys are allowed.
    pub(crate) fn fill<K: Key<Ordered = R>>(
        &mut self,
        keys: SegmentRanks<'_, K>,
        stride: usize,
        segment_index: usize,
        regions: &SegmentRegions,
        eligibility: &HostEligibility<'_>,
        workers: SegmentWorkers,
    ) -> (SearchedKeys<'_, R>, usize) {
        let interior = regions.interior.clone();
        let max_words = regions.interior.end.div_ceil(KEYS_PER_WORD);
        if self.words.len() < max_words {
            self.words.resize(max_words, IndexedMaskWord { first_index: 0, bits: 0 });
        }
        let mut word_count = match eligibility.mask_words(segment_index) {
            Some(mask) => collect_nonzero_words(
                mask[interior.start / KEYS_PER_WORD..].iter().copied(),
                interior,
                &mut self.words,
            ),
            None => collect_nonzero_words(iter::repeat(u32::MAX), interior, &mut self.words),
        };
        if let Some(skipped) = eligibility.skipped_key_bits {
            let keys = RawKeys { bytes: bytemuck::cast_slice(keys.keys), key_bytes: size_of::<K>(), stride };
            word_count = skip::clear_skipped_bits(keys, skipped, &mut self.words[..word_count], workers);
        }
        let words = &self.words[..word_count];
        let ranks = cache_aligned_slice(&mut self.ranks, word_count * KEYS_PER_WORD);
        let keys = AllowedKeys { magnitude: eligibility.magnitude, ..AllowedKeys::all(keys) };
        workers.for_each_part(ranks.as_chunks_mut().0, KEYS_PER_STRIPE / KEYS_PER_WORD, |first, out| {
            dispatch(CopyRanksOp { keys, stride, words: &words[first..], out });
        });
        // Trim the copy after the last allowed key.
        let len =
            words.last().map_or(0, |last| word_count * KEYS_PER_WORD - last.bits.leading_zeros() as usize);
        // Every word allows at least one key, so counting within the first `interior_k` words is enough to
        // tell whether `interior_k` keys are allowed.
        let allowed_count: usize =
            words.iter().take(regions.interior_k).map(|word| word.bits.count_ones() as usize).sum();
        (
            SearchedKeys { ranks: SegmentRanks::new(&ranks[..len], RankOrder::IDENTITY), words },
            regions.interior_k.min(allowed_count),
        )
    }
}

/// Writes the mask words that allow at least one key of `interior` to `out`, and returns their number. `mask`
/// must begin with the word of the interior's first key.
#[inline(always)]
fn collect_nonzero_words(
    mask: impl Iterator<Item = u32>,
    interior: Range<usize>,
    out: &mut [IndexedMaskWord],
) -> usize {
    let first_word = interior.start / KEYS_PER_WORD;
    let end = interior.end.div_ceil(KEYS_PER_WORD);
    let mut count = 0;
    for (word, mut bits) in (first_word..end).zip(mask) {
        if word == first_word || word + 1 == end {
            bits = abi::Eligibility::clip_mask_word(
                bits,
                word as u32,
                interior.start as u32,
                interior.end as u32,
            );
        }
        // Always store the word, and only count it conditionally. A branch would often be mispredicted.
        out[count] = IndexedMaskWord { first_index: (word * KEYS_PER_WORD) as u32, bits };
        count += usize::from(bits != 0);
    }
    count
}

/// Fills each element of `out` with the ranks of the keys that the corresponding element of `words` covers.
struct CopyRanksOp<'c, K: Key> {
    /// Supplies only the keys, their order and the magnitude transform. `words` says which keys are allowed.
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

/// Stores the ranks of the 32 contiguous keys that begin at `start`, with zero for each key whose bit in
/// `bits` is clear. `start` must be within the buffer.
#[inline(always)]
fn copy_word<S: Simd, R: RankWithScratch, K: Key<Ordered = R>>(
    simd: S,
    AllowedKeys { ranks: keys, magnitude, .. }: AllowedKeys<'_, K>,
    start: usize,
    bits: u32,
    out: &mut [R; KEYS_PER_WORD],
) {
    keys.prefetch_ahead(start, KEYS_PER_WORD);
    let keys_to_end: &[R] = bytemuck::cast_slice(&keys.keys[start..]);
    let word_keys: &[R; KEYS_PER_WORD] =
        if let Some(word_keys) = keys_to_end.first_chunk() { word_keys } else { &zero_padded(keys_to_end) };
    let lanes = R::Vector::<S>::LEN;
    let zero = R::Vector::<S>::splat(simd, R::ZERO);
    for first in (0..KEYS_PER_WORD / lanes).map(|vector| vector * lanes) {
        let key_bits = R::Vector::<S>::from_slice(simd, &word_keys[first..][..lanes]);
        let ranks = keys.order.rank_vector::<K, S, _>(
            magnitude.map_or(key_bits, |magnitude| vector_magnitudes(magnitude, key_bits)),
        );
        let allowed = <R::Vector<S> as SimdBase<S>>::Mask::from_bitmask(simd, u64::from(bits >> first));
        allowed.select(ranks, zero).store_slice(&mut out[first..][..lanes]);
    }
}

/// The strided version of [`copy_word`]. It reads only the keys whose bit is set.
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
