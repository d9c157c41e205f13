//! Compacts the *eligible* keys of each segment, which are the keys that may be selected, before a selection
//! kernel reads them. The keys stay in index order. If the call asks for it, they are converted to
//! magnitudes. If the call must never select −∞, they are [rewritten](cluster_topk_abi::params::KeyRewrite)
//! as order-preserving integers.
//!
//! Each block takes a contiguous *part* of a segment, and copies it one *tile* at a time. A tile has 32 keys,
//! or one word of the mask, for each thread.
//!
//! A key's position in the output is the number of eligible keys before it, so each block first counts the
//! set mask bits that precede its part. In a long segment, many blocks would count the same words. A separate
//! first launch therefore counts the bits of each part, and the blocks only add up those counts.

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

/// The number of mask words for which a warp loads the keys before it stores any of them.
const WORDS_PER_BATCH: usize = 4;

/// Copies the eligible keys of each block's part of a segment to the workspace. If
/// [`is_count_only`](CollectParams::is_count_only) is set, it only writes the number of those keys.
///
/// # Safety
///
/// * The kernel must be launched with [`CollectParams::blocks_per_segment`] blocks of `THREADS` threads per
///   segment, and with the dynamic shared memory of [`CollectMemory`]. `THREADS` must be a multiple of 32.
/// * `params` must describe live device memory. A counting launch must have
///   [`counts`](CollectParams::counts).
/// * If a launch that copies keys has [`counts`](CollectParams::counts), a counting launch with the same
///   number of blocks must have written them.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32>(params: &CollectParams) {
    let blocks_per_segment = params.blocks_per_segment.max(1);
    let segment_index = u64::from(thread::block_index() / blocks_per_segment);
    // `for_any_call` and `along_axis` apply the options that affect a segment's start and length.
    let segment = Segment::<K>::for_any_call(&params.call, segment_index).along_axis(params.axis);
    let mask = EligibilityMask::for_segment(segment);

    // An empty segment still has one tile, so that a block records that it has no keys.
    let tiles = segment.len().div_ceil(const { CollectMemory::keys_per_tile(THREADS) }).max(1);
    let tiles_per_part = tiles.div_ceil(blocks_per_segment);
    let part = thread::block_index() % blocks_per_segment;
    let first_tile = part * tiles_per_part;
    let end_tile = (first_tile + tiles_per_part).min(tiles);
    if first_tile >= end_tile {
        return;
    }
    // SAFETY: the launch provides the shared memory.
    let warp_sums = unsafe {
        Shared::carve(const { CollectMemory::new(THREADS) }.warp_sums, const { warps_per_block(THREADS) })
    };
    // SAFETY: a counting launch always has `counts`, and other launches access it only if its address is not
    // 0. It has one entry per block.
    let counts = unsafe { Global::<u32>::new(params.counts, u64::MAX) };
    if params.is_count_only != 0 {
        let thread_count =
            mask.count_eligible(first_tile * THREADS + thread::index(), end_tile * THREADS, THREADS);
        // SAFETY: the branches above are uniform across the block, so the whole block is here.
        let count = unsafe { block_reduce_add::<THREADS>(warp_sums, thread_count) };
        if thread::index() == 0 {
            counts.store(thread::block_index().into(), count);
        }
        return;
    }

    // Count the eligible keys before this block's part. The reduction below adds up the threads' counts.
    let mut keys_before = 0;
    if !mask.call_mask.is_present && params.call.options.rewrite.skipped_key == 0 {
        // Only the keys that are forced into the output are ineligible, so nothing has to be loaded. One
        // thread computes the whole count.
        if thread::index() == 0 {
            keys_before = (first_tile * const { CollectMemory::keys_per_tile(THREADS) })
                .min(mask.unforced_end)
                .max(mask.unforced_start)
                - mask.unforced_start;
        }
    } else if params.counts != 0 {
        // An earlier launch has counted each part.
        for block in strided(thread::block_index() - part + thread::index(), thread::block_index(), THREADS) {
            keys_before += counts.load(block.into());
        }
    } else {
        keys_before = mask.count_eligible(thread::index(), first_tile * THREADS, THREADS);
    }
    let mut keys_before = block_reduce_add::<THREADS>(warp_sums, keys_before);
    for tile in first_tile..end_tile {
        // Some threads may still be reading the shared memory of the previous tile, or of the reduction.
        block::sync();
        keys_before += collect_tile::<K, THREADS>(params, &segment, &mask, segment_index, tile, keys_before);
    }
}

/// Copies the eligible keys of tile `tile` of a segment, and returns their number. `keys_before` is the
/// number of eligible keys in all earlier tiles. The last tile also records the range of the segment's
/// collected keys, and the `k` for the selection from them, which is the segment's `k` minus its forced keys.
///
/// # Safety
///
/// All threads of the block must call this function together, and the conditions of [`run`] apply. No thread
/// may still be using the shared memory.
#[inline(always)]
unsafe fn collect_tile<K: Key, const THREADS: u32>(
    params: &CollectParams,
    segment: &Segment<'_, K>,
    mask: &EligibilityMask<'_, K>,
    segment_index: u64,
    tile: u32,
    keys_before: u32,
) -> u32 {
    let (call, destination) = (&params.call, &params.destination);
    let first_word = tile * THREADS;
    let thread_bits = mask.eligible_bits(first_word + thread::index());

    let memory = const { CollectMemory::new(THREADS) };
    // SAFETY: the launch provides the shared memory.
    let mask_words = unsafe { Shared::carve(CollectMemory::MASK_WORDS_OFFSET, THREADS) };
    let output_offsets = Shared::carve(memory.output_offsets, THREADS);
    let warp_sums = Shared::carve(memory.warp_sums, const { warps_per_block(THREADS) });
    // SAFETY: the caller guarantees that the whole block is here, and that `warp_sums` is not in use.
    let (offset_in_tile, tile_key_count) =
        unsafe { block_exclusive_sum::<THREADS>(warp_sums, thread_bits.count_ones()) };
    mask_words.store(thread::index(), thread_bits);
    output_offsets.store(thread::index(), keys_before + offset_in_tile);
    block::sync();

    // A pitch of 0 means that the collected keys start at the same offset as the segment does in the input.
    let destination_start = if destination.pitch == 0 {
        segment.start_in_buffer()
    } else {
        segment_index.wrapping_mul(destination.pitch)
    };
    if thread::index() == 0 && (first_word + THREADS) * WARP_SIZE >= segment.len() {
        let segments = u64::from(call.num_segments);
        // SAFETY: the workspace has a start and an end for each segment.
        let spans = unsafe { Global::new(destination.spans, 2 * segments) };
        // SAFETY: the workspace has one `k` for each segment.
        let ks = unsafe { Global::new(destination.ks, segments) };
        spans.store(segment_index, destination_start);
        spans.store(segments + segment_index, destination_start + u64::from(keys_before + tile_key_count));
        let (forced_first, forced_last) = call.options.eligibility.forced_counts(segment.len());
        ks.store(segment_index, segment.output_len().saturating_sub(forced_first + forced_last));
    }

    let rewrite = &call.options.rewrite;
    // SAFETY: the workspace has a slot for every key of every segment.
    let keys = unsafe { Global::<K>::new(destination.keys, u64::MAX) };
    let indices = Global::<u32>::new(destination.indices, u64::MAX);
    // So far each thread has handled one mask word. Now a whole warp copies the keys of each word, one key
    // per lane, so that the loads and stores coalesce.
    let mut word = thread::warp_index() * WORDS_PER_BATCH as u32;
    while word < THREADS {
        let bits: [u32; WORDS_PER_BATCH] = core::array::from_fn(|i| mask_words.load(word + i as u32));
        // This condition is uniform across the warp.
        if bits != [0; WORDS_PER_BATCH] {
            let index = |i: usize| (first_word + word + i as u32) * WARP_SIZE + thread::lane();
            // Ineligible keys are loaded too. This avoids a branch, so all loads are in flight together.
            let loaded: [K; WORDS_PER_BATCH] =
                core::array::from_fn(|i| segment.load_key(index(i).min(segment.len().wrapping_sub(1))));
            for i in 0..WORDS_PER_BATCH {
                if bits[i].wrapping_shr(thread::lane()) & 1 != 0 {
                    let eligible_in_lower_lanes = (bits[i] & warp::lanes_below()).count_ones();
                    let slot = destination_start
                        + u64::from(output_offsets.load(word + i as u32) + eligible_in_lower_lanes);
                    let key = params.magnitude.apply(loaded[i]);
                    keys.store(slot, if rewrite.is_identity() { key } else { rewrite.apply(key) });
                    if destination.indices != 0 {
                        indices.store(slot, index(i));
                    }
                }
            }
        }
        word += const { WORDS_PER_BATCH as u32 * warps_per_block(THREADS) };
    }
    tile_key_count
}

/// Determines which keys of a segment are eligible. A key is eligible if the call's mask allows it, it is not
/// [forced into the output](Eligibility), and it differs from the key value that the call skips.
struct EligibilityMask<'p, K> {
    segment: Segment<'p, K>,
    /// The segment's row of the mask that the caller passed, if there is one.
    call_mask: SegmentMask,
    /// The index of the first key after the forced keys at the beginning of the segment.
    unforced_start: u32,
    /// The index at which the forced keys at the end of the segment begin.
    unforced_end: u32,
}

impl<'p, K: Key> EligibilityMask<'p, K> {
    /// Locates the mask row and the forced keys of `segment`.
    ///
    /// # Safety
    ///
    /// The segment's parameters must describe live device memory.
    #[inline(always)]
    unsafe fn for_segment(segment: Segment<'p, K>) -> Self {
        let (forced_first, forced_last) = segment.params.options.eligibility.forced_counts(segment.len());
        let call_mask = SegmentMask::for_segment(segment.params, segment.id);
        Self { segment, call_mask, unforced_start: forced_first, unforced_end: segment.len() - forced_last }
    }

    /// Returns the number of eligible keys in the mask words `first`, `first + step`, … below `end`.
    #[inline(always)]
    fn count_eligible(&self, first: u32, end: u32, step: u32) -> u32 {
        strided(first, end, step).map(|word| self.eligible_bits(word).count_ones()).sum()
    }

    /// Returns a word in which bit `i` is set if key `32 × word + i` is eligible.
    #[inline(always)]
    fn eligible_bits(&self, word: u32) -> u32 {
        let bits = match self.call_mask {
            SegmentMask { is_present: false, .. } => u32::MAX,
            SegmentMask { words, .. } if u64::from(word) < words.len() => words.load(word.into()),
            SegmentMask { .. } => 0,
        };
        let mut bits = Eligibility::clip_mask_word(bits, word, self.unforced_start, self.unforced_end);
        // Clear the bit of each key that equals the skipped key. A `skipped_key` of 0 means that there is
        // none.
        let skipped_key = self.segment.params.options.rewrite.skipped_key;
        let mut unchecked = if skipped_key == 0 { 0 } else { bits };
        while unchecked != 0 {
            let bit = unchecked.trailing_zeros();
            bits ^= u32::from(
                self.segment.keys.load(self.segment.range.element(word * WARP_SIZE + bit)).widen()
                    == skipped_key,
            ) << bit;
            unchecked &= unchecked - 1;
        }
        bits
    }
}
