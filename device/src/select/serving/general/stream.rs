//! Streams a row whose keys cannot simply be loaded into the slots, and collects the keys that pass the
//! bound.
//!
//! Each streaming warp reads the row in *chunks* of 2 KiB, through a [ring](super::super::ring) of two
//! buffers. The buffers are stored after the candidates, one in each half of the slot region.
//!
//! The bound is a [`Cutoff`]: an ordered key, and the largest preference that passes among the keys that
//! equal it. For both, smaller is better. In this module, those keys are the *ties*, whether or not they
//! equal the k-th key.

use super::super::keys::{VECTORS_PER_BATCH, for_each_set_bit};
use super::super::memory::{PieceLayout, RecoveryState};
use super::super::ring::{LANE_SPAN_WORDS, VECTORS_PER_CHUNK, request_chunk};
use super::super::split::piece_in_round;
use super::candidates::CandidateWriter;
use super::fill::AlignedVectors;
use super::key_test::KeyTest;
use super::memory::{GeneralBoundMemory, GeneralCounts};
use super::{GeneralRow, lane, thread_index};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, copy, opaque};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::vectors::left_aligned_bits;
use crate::stages::cutoff::Cutoff;
use core::array::from_fn;

/// The offset in [`GeneralBoundMemory::cutoff`] of the [`KeyTest`] that passes keys that tie with the cutoff.
const TEST_WITH_TIES_OFFSET: u32 = 0;
/// The offset in [`GeneralBoundMemory::cutoff`] of the [`KeyTest`] that rejects keys that tie with the
/// cutoff.
const TEST_WITHOUT_TIES_OFFSET: u32 = 4;
/// The offset in [`GeneralBoundMemory::cutoff`] of four words: the cutoff's ordered key and preference, and
/// the start and the length of a range of vectors. A chunk keeps its ties if it begins within that range.
const CUTOFF_OFFSET: u32 = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// Returns the index of the first vector of the block's chunk `chunk_index`. The row's blocks read
    /// interleaved chunks.
    #[inline(always)]
    fn chunk_start(&self, chunk_index: u32) -> u32 {
        VECTORS_PER_CHUNK
            * (chunk_index * self.reader().block_count + piece_in_round(self.reader(), chunk_index))
    }

    /// Returns the state that a block of a split row must record in order to [recover](super::recovery).
    #[inline(always)]
    pub(super) fn recovery_state(&self, bound: &GeneralBoundMemory) -> RecoveryState {
        let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_OFFSET);
        let (head_len, count) = (self.vectors().head_len, self.vectors().count);
        let pieces = if count == 0 {
            // Without vectors, the keys are divided among the blocks as in `for_each_global_key`.
            PieceLayout {
                first_index: 0,
                end_index: self.window().len(),
                piece_shift: WARP_SIZE.ilog2(),
                period: 1,
            }
        } else {
            let keys_per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
            PieceLayout {
                first_index: head_len,
                end_index: head_len + count * keys_per_vector,
                piece_shift: (VECTORS_PER_CHUNK * keys_per_vector).ilog2(),
                // The assignment of chunks to blocks never repeats.
                period: u32::MAX,
            }
        };
        RecoveryState { cutoff: Cutoff { ordered, preference }, is_above_plateau: false, pieces }
    }

    /// Returns the two buffers of this warp's ring, each starting at this lane's first vector.
    #[inline(always)]
    fn ring_buffers(&self, slot_region: &mut SharedRegion<u32>) -> [Shared<u32>; 2] {
        let plan = &self.params.plan;
        let index = thread_index();
        // The offset is in words, and a vector has four. The second buffer is at the same offset in the
        // second half of the region.
        let first =
            plan.candidate_capacity() + 4 * (index / WARP_SIZE * VECTORS_PER_CHUNK + index % WARP_SIZE);
        [first, first + plan.slot_capacity].map(|first| slot_region.get_mut().slice(first, LANE_SPAN_WORDS))
    }

    /// Starts copying each warp's first two chunks into its ring, and loads the [edge keys](super::edges).
    /// [`collect_candidates`](Self::collect_candidates) continues from there.
    #[inline(always)]
    pub(super) fn start_stream(&self, slot_region: &mut SharedRegion<u32>, edges: &mut SharedRegion<u32>) {
        let warp = thread_index() / WARP_SIZE;
        let streaming_warps = self.params.plan.streaming_warps;
        if warp < streaming_warps {
            let vectors = self.vectors();
            let [first, second] = self.ring_buffers(slot_region);
            request_chunk(vectors.keys(), self.chunk_start(warp), vectors.count, first);
            request_chunk(vectors.keys(), self.chunk_start(warp + streaming_warps), vectors.count, second);
        }
        if warp == 0 {
            // `rematerialize` makes this step reload the parameters, so that they occupy no registers until
            // here.
            self.rematerialize().load_edges(edges);
        }
    }

    /// Stores `cutoff` and the key tests that implement it. One thread calls this, and a barrier must follow.
    ///
    /// Keys that tie with the cutoff are kept or dropped a whole chunk at a time. The filter may therefore
    /// keep a few more ties than necessary, but it never drops an item that is better than one that it keeps.
    #[inline(always)]
    pub(super) fn set_cutoff(&self, cutoff: Cutoff<u32>, words: &mut SharedRegion<u32>) {
        let words = words.get_mut();
        let order = &self.params.order;
        let vectors = self.vectors();
        KeyTest::for_max_key::<K>(cutoff.ordered, order).store(words, TEST_WITH_TIES_OFFSET);
        // The `[first, count]` of the vectors whose ties are kept. Unless the cutoff limits the ties, that is
        // all vectors.
        let mut vectors_with_ties = [0, u32::MAX];
        if cutoff.preference != u32::MAX {
            // Only some ties pass. Store a test without ties, and find the range of vectors whose ties are
            // kept.
            let next_better_key = cutoff.ordered.checked_sub(1);
            next_better_key
                .map_or(KeyTest::NEVER, |next_better_key| KeyTest::for_max_key::<K>(next_better_key, order))
                .store(words, TEST_WITHOUT_TIES_OFFSET);
            let (first, count) = self.preference().vectors_within(
                cutoff.preference,
                vectors.head_len,
                AlignedVectors::<K>::KEYS_PER_VECTOR,
            );
            // Round the start down to a whole chunk, because a chunk is judged by its first vector.
            vectors_with_ties =
                if first < vectors.count { [first - first % VECTORS_PER_CHUNK, count] } else { [0, 0] };
        }
        let [first, count] = vectors_with_ties;
        words.store16(CUTOFF_OFFSET, Vec16([cutoff.ordered, cutoff.preference, first, count]));
    }

    /// Filters this block's keys, and stores the candidates in the slots. All candidates are counted,
    /// including any that do not fit. [`find_bound`](Self::find_bound) must have started the stream and
    /// stored the bound.
    #[inline(always)]
    pub(super) fn collect_candidates(
        &self,
        bound: &GeneralBoundMemory,
        edges: &SharedRegion<u32>,
        slot_region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) {
        begin_stage!("filter");
        let warp = thread_index() / WARP_SIZE;
        if warp == 0 || self.vectors().count == 0 {
            let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_OFFSET);
            let row = self.rematerialize();
            let writer =
                CandidateWriter::new(&row.params.plan, &bound.candidate_buckets, slot_region, counts);
            row.filter_edges(Cutoff { ordered, preference }, edges, writer);
        }
        if warp < self.params.plan.streaming_warps {
            self.rematerialize().filter_chunks(warp, bound, slot_region, counts);
        }
    }

    /// Filters all chunks of this warp, beginning with the block's chunk `chunk_index`.
    #[inline(always)]
    fn filter_chunks(
        &self,
        mut chunk_index: u32,
        bound: &GeneralBoundMemory,
        slot_region: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) {
        let plan = &self.params.plan;
        let order = &self.params.order;
        let vectors = self.vectors();
        let keys_per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let cutoff_words = bound.cutoff.get();
        let Vec16([.., ties_start, ties_len]) = cutoff_words.load16(CUTOFF_OFFSET);
        let writer = CandidateWriter::new(plan, &bound.candidate_buckets, slot_region, counts);
        let has_mask = self.has_mask();
        // From one key to the next, the preference either rises or falls by one, so `preference_step` is 1 or
        // a wrapped −1. `first_preference` belongs to this lane's first key in the row's first chunk.
        let [first_preference, next_preference, ..] =
            self.preference().for_four_indices(vectors.head_len + lane() * keys_per_vector);
        let preference_step = opaque(next_preference.wrapping_sub(first_preference));
        let mut chunk_start = self.chunk_start(chunk_index);
        let mut next_chunk_start = self.chunk_start(chunk_index + plan.streaming_warps);
        let [mut buffer, mut next_buffer] = self.ring_buffers(slot_region);
        // The chunks are in increasing order, so once a chunk is past the end of the row, all later ones are
        // too.
        while chunk_start < vectors.count {
            let keeps_ties = chunk_start.wrapping_sub(ties_start) < ties_len;
            let test = KeyTest::load(
                cutoff_words,
                if keeps_ties { TEST_WITH_TIES_OFFSET } else { TEST_WITHOUT_TIES_OFFSET },
            );
            // Wait until only the copy of the next chunk is still in flight.
            copy::wait::<1>();
            let mut pass_mask = test.pass_mask::<K>(|i| buffer.load16(4 * WARP_SIZE * i), order);
            if has_mask | (chunk_start + VECTORS_PER_CHUNK > vectors.count) {
                pass_mask &= self.rematerialize().valid_key_mask(chunk_start);
            }
            if pass_mask != 0 {
                let mut slot = writer.reserve(pass_mask.count_ones());
                let chunk_preference = (chunk_start * keys_per_vector)
                    .wrapping_mul(preference_step)
                    .wrapping_add(first_preference);
                for_each_set_bit(pass_mask, |bit| {
                    // The lane's vectors are 32 vectors apart, so skip the other 31 lanes' keys for each
                    // whole vector.
                    let key_offset =
                        bit + opaque(bit / keys_per_vector) * ((WARP_SIZE - 1) * keys_per_vector);
                    let key = left_aligned_bits(buffer.cast::<K>().load(key_offset));
                    writer.write(
                        slot,
                        order.ordered_key(key),
                        key_offset.wrapping_mul(preference_step).wrapping_add(chunk_preference),
                    );
                    slot += 1;
                });
            }
            chunk_index += plan.streaming_warps;
            (chunk_start, next_chunk_start) =
                (next_chunk_start, self.chunk_start(chunk_index + plan.streaming_warps));
            request_chunk(vectors.keys(), next_chunk_start, vectors.count, buffer);
            (buffer, next_buffer) = (next_buffer, buffer);
        }
    }

    /// Returns a bitmask of this lane's keys in the chunk at `chunk_start`. A key's bit is set if the key is
    /// within the row's vectors, and the call's mask, if there is one, allows the key to be selected.
    #[inline(always)]
    fn valid_key_mask(&self, chunk_start: u32) -> u32 {
        let vectors = self.vectors();
        let keys_per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let mask = self.window().mask;
        let first = chunk_start + lane();
        let lane_vector_count =
            vectors.count.saturating_sub(first).div_ceil(WARP_SIZE).min(VECTORS_PER_BATCH as u32);
        let in_row = !u32::MAX.unbounded_shl(lane_vector_count * keys_per_vector);
        if !mask.is_present {
            return in_row;
        }
        let bits: [u32; VECTORS_PER_BATCH] = from_fn(|i| {
            let vector = (first + i as u32 * WARP_SIZE).min(vectors.count - 1);
            mask.load_bits(vectors.head_len + vector * keys_per_vector, keys_per_vector)
                & ((1 << keys_per_vector) - 1)
        });
        in_row
            & (0..VECTORS_PER_BATCH).fold(0, |allowed, i| allowed | bits[i] << (i as u32 * keys_per_vector))
    }
}
