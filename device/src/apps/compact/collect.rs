//! Compacts the *eligible* keys of each segment, which are the keys that may be selected, before a selection
//! kernel reads them. The keys stay in index order. If the call asks for it, they are converted to magnitudes
//! or [rewritten](cluster_topk_abi::params::KeyRewrite).
//!
//! Each block takes a part of a segment. A key's position in the output is the number of eligible keys before
//! it, so each block first counts the set mask bits that precede its part. In a long segment, many blocks
//! would count the same words. A separate first launch therefore counts the bits of each part, and the blocks
//! only add up those counts.

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{block, warp};
use crate::primitives::options::SegmentMask;
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;
use crate::primitives::{block_exclusive_sum, block_reduce_add, strided, warps_per_block};
use cluster_topk_abi::params::{CollectParams, Eligibility};
use cluster_topk_abi::policy::CollectMemory;

/// The words of a mask whose keys a warp loads before it stores the first.
const WORDS_PER_BATCH: usize = 4;

/// Compacts the eligible keys of a segment, or only counts those of each part.
///
/// # Safety
///
/// Launched with [`CollectParams::blocks_per_segment`] blocks of `THREADS` threads for each segment, and the
/// dynamic shared memory of [`CollectMemory`]. `THREADS` is a multiple of 32. `params` describes live device
/// memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &CollectParams) {
    let blocks_per_segment = params.blocks_per_segment.max(1);
    let number = u64::from(thread::block_index() / blocks_per_segment);
    let segment = Segment::<K>::for_any_call(&params.call, number).along_axis(params.axis);
    let mask = EligibilityMask::for_segment(segment);

    // A tile has a word of the mask for each thread. An empty segment has one, too: its block writes that
    // there are no keys.
    let tiles = segment.len().div_ceil(const { CollectMemory::keys_per_tile(THREADS) }).max(1);
    let tiles_of_part = tiles.div_ceil(blocks_per_segment);
    let part = thread::block_index() % blocks_per_segment;
    let first = part * tiles_of_part;
    let end = (first + tiles_of_part).min(tiles);
    if first >= end {
        return;
    }
    // SAFETY: the launch provides the memory.
    let sums = unsafe {
        Shared::carve(const { CollectMemory::new(THREADS) }.warp_sums, const { warps_per_block(THREADS) })
    };
    // SAFETY: there is a number for each block, if the address is not 0.
    let counts = unsafe { Global::<u32>::new(params.counts, u64::MAX) };
    if params.is_count_only != 0 {
        let own = mask.count_eligible(first * THREADS + thread::index(), end * THREADS, THREADS);
        // SAFETY: the whole block is here: what was branched on is the same for all its threads.
        let count = unsafe { block_reduce_add::<THREADS>(sums, own) };
        if thread::index() == 0 {
            counts.store(thread::block_index().into(), count);
        }
        return;
    }

    let mut before = 0;
    if !mask.mask.is_present && params.call.options.rewrite.skipped_key == 0 {
        if thread::index() == 0 {
            before = (first * const { CollectMemory::keys_per_tile(THREADS) }).min(mask.end).max(mask.first)
                - mask.first;
        }
    } else if params.counts != 0 {
        for block in strided(thread::block_index() - part + thread::index(), thread::block_index(), THREADS) {
            before += counts.load(block.into());
        }
    } else {
        before = mask.count_eligible(thread::index(), first * THREADS, THREADS);
    }
    let mut before = block_reduce_add::<THREADS>(sums, before);
    for tile in first..end {
        // Some threads may still be reading what the last tile, or the sum, has left in shared memory.
        block::sync();
        before += collect_tile::<K, THREADS>(params, &segment, &mask, number, tile, before);
    }
}

/// Collects the eligible keys of a tile of a segment, 32 for each thread: `before` precede them. Returns
/// their number.
///
/// # Safety
///
/// All threads of the block call it together, with what the launch has promised. Nobody uses the shared
/// memory.
#[inline(always)]
unsafe fn collect_tile<K: Key, const THREADS: u32>(
    params: &CollectParams,
    segment: &Segment<'_, K>,
    mask: &EligibilityMask<'_, K>,
    number: u64,
    tile: u32,
    before: u32,
) -> u32 {
    let (call, to) = (&params.call, &params.destination);
    let first_word = tile * THREADS;
    let own = mask.eligible_bits(first_word + thread::index());

    let memory = const { CollectMemory::new(THREADS) };
    // SAFETY: the launch provides the memory.
    let words = unsafe { Shared::carve(CollectMemory::MASK_WORDS_OFFSET, THREADS) };
    let places = Shared::carve(memory.output_offsets, THREADS);
    let sums = Shared::carve(memory.warp_sums, const { warps_per_block(THREADS) });
    // SAFETY: what was branched on is the same in the whole block.
    let (own_before, total) = unsafe { block_exclusive_sum::<THREADS>(sums, own.count_ones()) };
    words.store(thread::index(), own);
    places.store(thread::index(), before + own_before);
    block::sync();

    let start = if to.pitch == 0 { segment.start_in_buffer() } else { number.wrapping_mul(to.pitch) };
    if thread::index() == 0 && (first_word + THREADS) * WARP_SIZE >= segment.len() {
        let segments = u64::from(call.num_segments);
        // SAFETY: the launch provides two numbers for each segment.
        let spans = unsafe { Global::new(to.spans, 2 * segments) };
        // SAFETY: and one `k`.
        let ks = unsafe { Global::new(to.ks, segments) };
        spans.store(number, start);
        spans.store(segments + number, start + u64::from(before + total));
        let (first, last) = call.options.eligibility.forced_counts(segment.len());
        ks.store(number, segment.output_len().saturating_sub(first + last));
    }

    let rewrite = &call.options.rewrite;
    // SAFETY: there is a place for every key of every segment.
    let keys = unsafe { Global::<K>::new(to.keys, u64::MAX) };
    let indices = Global::<u32>::new(to.indices, u64::MAX);
    let mut word = thread::warp_index() * WORDS_PER_BATCH as u32;
    while word < THREADS {
        let bits: [u32; WORDS_PER_BATCH] = core::array::from_fn(|nth| words.load(word + nth as u32));
        // The same in the whole warp.
        if bits != [0; WORDS_PER_BATCH] {
            let index = |nth: usize| (first_word + word + nth as u32) * WARP_SIZE + thread::lane();
            // Also keys that are not eligible: without a branch all loads are in flight together.
            let loaded: [K; WORDS_PER_BATCH] =
                core::array::from_fn(|nth| segment.load_key(index(nth).min(segment.len().wrapping_sub(1))));
            for nth in 0..WORDS_PER_BATCH {
                if bits[nth].wrapping_shr(thread::lane()) & 1 != 0 {
                    let below = (bits[nth] & warp::lanes_below()).count_ones();
                    let place = start + u64::from(places.load(word + nth as u32) + below);
                    let key = params.magnitude.apply(loaded[nth]);
                    keys.store(place, if rewrite.is_identity() { key } else { rewrite.apply(key) });
                    if to.indices != 0 {
                        indices.store(place, index(nth));
                    }
                }
            }
        }
        word += const { WORDS_PER_BATCH as u32 * warps_per_block(THREADS) };
    }
    total
}

/// The keys of a segment between those that are always selected, as far as they are not absent.
struct EligibilityMask<'p, K> {
    segment: Segment<'p, K>,
    mask: SegmentMask,
    first: u32,
    end: u32,
}

impl<'p, K: Key> EligibilityMask<'p, K> {
    /// # Safety
    ///
    /// The parameters describe live device memory.
    #[inline(always)]
    unsafe fn for_segment(segment: Segment<'p, K>) -> Self {
        let (first, last) = segment.params.options.eligibility.forced_counts(segment.len());
        let mask = SegmentMask::for_segment(segment.params, segment.id);
        Self { segment, mask, first, end: segment.len() - last }
    }

    /// The number of eligible keys in the words `first`, `first + step`, … below `end`.
    #[inline(always)]
    fn count_eligible(&self, first: u32, end: u32, step: u32) -> u32 {
        strided(first, end, step).map(|word| self.eligible_bits(word).count_ones()).sum()
    }

    /// The eligible ones of keys `32 * word` and the next 31, a bit each.
    #[inline(always)]
    fn eligible_bits(&self, word: u32) -> u32 {
        let bits = match self.mask {
            SegmentMask { is_present: false, .. } => u32::MAX,
            SegmentMask { words, .. } if u64::from(word) < words.len() => words.load(word.into()),
            SegmentMask { .. } => 0,
        };
        let mut bits = Eligibility::clip_mask_word(bits, word, self.first, self.end);
        let skipped = self.segment.params.options.rewrite.skipped_key;
        let mut left = if skipped == 0 { 0 } else { bits };
        while left != 0 {
            let bit = left.trailing_zeros();
            bits ^= u32::from(
                self.segment.keys.load(self.segment.range.element(word * WARP_SIZE + bit)).widen() == skipped,
            ) << bit;
            left &= left - 1;
        }
        bits
    }
}
