//! Reading a row that the slots do not hold, and keeping its candidates.
//!
//! The [rings](super::super::ring) lie behind the candidates: one buffer in each half of the slots.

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

/// The words of [`GeneralBoundMemory::cutoff`]: the test for the turns that keep the ties with the cutoff, and that for
/// the others.
const TEST_WITH_TIES_OFFSET: u32 = 0;
const TEST_WITHOUT_TIES_OFFSET: u32 = 4;
/// The cutoff, and the vectors with which the former turns begin: the first, and how many.
const CUTOFF_OFFSET: u32 = 8;

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> GeneralRow<'_, K, THREADS, IN_CLUSTER> {
    /// The first vector of the block's turn `nth`.
    #[inline(always)]
    fn chunk_start(&self, nth: u32) -> u32 {
        VECTORS_PER_CHUNK * (nth * self.reader().size + piece_in_round(self.reader(), nth))
    }

    /// What a block of a split row notes if it cannot go on.
    #[inline(always)]
    pub(super) fn recovery_state(&self, bound: &GeneralBoundMemory) -> RecoveryState {
        let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_OFFSET);
        let (head, count) = (self.vectors().head_len, self.vectors().count);
        let pieces = if count == 0 {
            // Those of `for_each_global_key`.
            PieceLayout {
                first_index: 0,
                end_index: self.window().len(),
                piece_shift: WARP_SIZE.ilog2(),
                period: 1,
            }
        } else {
            let keys = AlignedVectors::<K>::KEYS_PER_VECTOR;
            PieceLayout {
                first_index: head,
                end_index: head + count * keys,
                piece_shift: (VECTORS_PER_CHUNK * keys).ilog2(),
                period: u32::MAX,
            }
        };
        RecoveryState { cutoff: Cutoff { ordered, preference }, is_above_plateau: false, pieces }
    }

    /// This lane's first vector in each buffer of its warp's ring.
    #[inline(always)]
    fn ring_buffers(&self, slots: &mut SharedRegion<u32>) -> [Shared<u32>; 2] {
        let plan = &self.params.plan;
        let index = thread_index();
        let first =
            plan.candidate_capacity() + 4 * (index / WARP_SIZE * VECTORS_PER_CHUNK + index % WARP_SIZE);
        [first, first + plan.slot_capacity].map(|first| slots.get_mut().slice(first, LANE_SPAN_WORDS))
    }

    /// Fills the rings, and loads the edges. [`collect_candidates`](Self::collect_candidates) follows.
    #[inline(always)]
    pub(super) fn start_stream(&self, slots: &mut SharedRegion<u32>, edges: &mut SharedRegion<u32>) {
        let warp = thread_index() / WARP_SIZE;
        let readers = self.params.plan.streaming_warps;
        if warp < readers {
            let vectors = self.vectors();
            let [first, second] = self.ring_buffers(slots);
            request_chunk(vectors.keys(), self.chunk_start(warp), vectors.count, first);
            request_chunk(vectors.keys(), self.chunk_start(warp + readers), vectors.count, second);
        }
        if warp == 0 {
            self.rematerialize().load_edges(edges);
        }
    }

    /// Says what the filter keeps. One thread, and a barrier follows.
    ///
    /// Ties with the cutoff are kept or dropped a turn at a time. So some more may be kept, but none is
    /// dropped that is better than one that is kept.
    #[inline(always)]
    pub(super) fn set_cutoff(&self, cutoff: Cutoff<u32>, words: &mut SharedRegion<u32>) {
        let words = words.get_mut();
        let order = &self.params.order;
        let vectors = self.vectors();
        KeyTest::for_max_key::<K>(cutoff.ordered, order).store(words, TEST_WITH_TIES_OFFSET);
        let mut turns_with_ties = [0, u32::MAX];
        if cutoff.preference != u32::MAX {
            let better = cutoff.ordered.checked_sub(1);
            better
                .map_or(KeyTest::NEVER, |better| KeyTest::for_max_key::<K>(better, order))
                .store(words, TEST_WITHOUT_TIES_OFFSET);
            let (first, count) = self.preference().vectors_within(
                cutoff.preference,
                vectors.head_len,
                AlignedVectors::<K>::KEYS_PER_VECTOR,
            );
            turns_with_ties =
                if first < vectors.count { [first - first % VECTORS_PER_CHUNK, count] } else { [0, 0] };
        }
        let [first, count] = turns_with_ties;
        words.store16(CUTOFF_OFFSET, Vec16([cutoff.ordered, cutoff.preference, first, count]));
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no
    /// slot.
    #[inline(always)]
    pub(super) fn collect_candidates(
        &self,
        bound: &GeneralBoundMemory,
        edges: &SharedRegion<u32>,
        slots: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) {
        begin_stage!("filter");
        let warp = thread_index() / WARP_SIZE;
        if warp == 0 || self.vectors().count == 0 {
            let Vec16([ordered, preference, ..]) = bound.cutoff.get().load16(CUTOFF_OFFSET);
            let row = self.rematerialize();
            let keeper = CandidateWriter::new(&row.params.plan, &bound.candidate_buckets, slots, counts);
            row.filter_edges(Cutoff { ordered, preference }, edges, keeper);
        }
        if warp < self.params.plan.streaming_warps {
            self.rematerialize().filter_chunks(warp, bound, slots, counts);
        }
    }

    /// Filters the block's turn `nth`, and the warp's further ones.
    #[inline(always)]
    fn filter_chunks(
        &self,
        mut nth: u32,
        bound: &GeneralBoundMemory,
        slots: &mut SharedRegion<u32>,
        counts: &mut GeneralCounts,
    ) {
        let plan = &self.params.plan;
        let order = &self.params.order;
        let vectors = self.vectors();
        let per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let cutoff_words = bound.cutoff.get();
        let Vec16([.., first_with_ties, with_ties]) = cutoff_words.load16(CUTOFF_OFFSET);
        let keeper = CandidateWriter::new(plan, &bound.candidate_buckets, slots, counts);
        let has_mask = self.has_mask();
        // From a key to the next, the preference rises or falls by one.
        let [first_preference, next_preference, ..] =
            self.preference().for_four_indices(vectors.head_len + lane() * per_vector);
        let preference_step = opaque(next_preference.wrapping_sub(first_preference));
        let mut turn = self.chunk_start(nth);
        let mut next_turn = self.chunk_start(nth + plan.streaming_warps);
        let [mut buffer, mut next_buffer] = self.ring_buffers(slots);
        // Only the last turn of a block can lie behind the row.
        while turn < vectors.count {
            let keeps_ties = turn.wrapping_sub(first_with_ties) < with_ties;
            let test = KeyTest::load(
                cutoff_words,
                if keeps_ties { TEST_WITH_TIES_OFFSET } else { TEST_WITHOUT_TIES_OFFSET },
            );
            copy::wait::<1>();
            let mut marks = test.pass_mask::<K>(|nth| buffer.load16(4 * WARP_SIZE * nth), order);
            if has_mask | (turn + VECTORS_PER_CHUNK > vectors.count) {
                marks &= self.rematerialize().valid_key_mask(turn);
            }
            if marks != 0 {
                let mut at = keeper.reserve(marks.count_ones());
                let of_turn =
                    (turn * per_vector).wrapping_mul(preference_step).wrapping_add(first_preference);
                for_each_set_bit(marks, |bit| {
                    let ahead = bit + opaque(bit / per_vector) * ((WARP_SIZE - 1) * per_vector);
                    let key = left_aligned_bits(buffer.cast::<K>().load(ahead));
                    keeper.write(
                        at,
                        order.ordered_key(key),
                        ahead.wrapping_mul(preference_step).wrapping_add(of_turn),
                    );
                    at += 1;
                });
            }
            nth += plan.streaming_warps;
            (turn, next_turn) = (next_turn, self.chunk_start(nth + plan.streaming_warps));
            request_chunk(vectors.keys(), next_turn, vectors.count, buffer);
            (buffer, next_buffer) = (next_buffer, buffer);
        }
    }

    /// A bit for each of this lane's keys of a turn that lies within the row, and that the mask allows.
    #[inline(always)]
    fn valid_key_mask(&self, turn: u32) -> u32 {
        let vectors = self.vectors();
        let per_vector = AlignedVectors::<K>::KEYS_PER_VECTOR;
        let mask = self.window().mask;
        let first = turn + lane();
        let of_lane = vectors.count.saturating_sub(first).div_ceil(WARP_SIZE).min(VECTORS_PER_BATCH as u32);
        let in_row = !u32::MAX.unbounded_shl(of_lane * per_vector);
        if !mask.is_present {
            return in_row;
        }
        let bits: [u32; VECTORS_PER_BATCH] = from_fn(|nth| {
            let vector = (first + nth as u32 * WARP_SIZE).min(vectors.count - 1);
            mask.load_bits(vectors.head_len + vector * per_vector, per_vector) & ((1 << per_vector) - 1)
        });
        in_row & (0..VECTORS_PER_BATCH).fold(0, |all, nth| all | bits[nth] << (nth as u32 * per_vector))
    }
}
