//! Reading a long row through the [rings](crate::select::serving::ring), and keeping its candidates.
//!
//! Each block of a cluster reads adjacent keys, so that it can put its own items in order. The blocks of a
//! split row take turns instead, so that a run of good keys fills the slots of none.

use super::LongRow;
use super::filter::{LongRowCandidate, LongRowFilter};
use super::memory::{LongRowCounts, LongRowSlots};
use crate::arch::compare::{highest_bit, push_sign_bit};
use crate::arch::float::{max_or_nan, multiply_add};
use crate::arch::shared::Shared;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, begin_stage, copy, opaque, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use crate::primitives::strided;
use crate::primitives::vectors::{key_bits_in_vector, key_bits_to_f32, left_aligned_bits};
use crate::select::serving::keys::{VECTORS_PER_BATCH, for_each_set_bit};
use crate::select::serving::memory::{PieceLayout, SharedCell};
use crate::select::serving::ring::{
    LANE_SPAN_WORDS, VECTORS_PER_CHUNK, copy_full_chunk, for_each_lane_vector, keys_from_vector,
};
use crate::select::serving::split::piece_in_round;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::{FastPathFlags, LongRowParams, ServingPlan};
use core::array::from_fn;

/// The turns of a warp, in vectors of the row, and this lane's place in its buffers.
struct WarpChunks {
    first: u32,
    stride: u32,
    end: u32,
    buffers: [Shared<u32>; 2],
}

/// A lane's keys of a turn, with a bit for each one that passes the filter.
struct FilteredChunk {
    pass_mask: u32,
    buffer: Shared<u32>,
    /// That of its first key.
    first_index: u32,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The turns that a warp asks for before the bound is known. With two, a block of 32 warps stands in the
    /// memory's queue until half of them have come. Keys of 16 bits take longer to filter than to come, so
    /// their filter must begin sooner.
    const PREFETCHED_CHUNKS: u32 = if K::BYTES == 2 && THREADS == 1024 { 1 } else { 2 };

    #[inline(always)]
    fn vector_count(&self) -> u32 {
        self.row.end_position().div_ceil(Self::KEYS_PER_VECTOR)
    }

    /// The vectors that fall to each block of the group: whole turns.
    #[inline(always)]
    fn vectors_per_block(&self) -> u32 {
        self.group().portion_per_block(self.vector_count().div_ceil(VECTORS_PER_CHUNK)) * VECTORS_PER_CHUNK
    }

    /// The index of this block's first key, which wraps around if that belongs to the row's head, and how
    /// many keys fall to the block.
    #[inline(always)]
    pub(super) fn block_key_span(&self) -> (u32, u32) {
        let keys = self.vectors_per_block() * Self::KEYS_PER_VECTOR;
        ((self.group().rank * keys).wrapping_sub(self.row.head_len), keys)
    }

    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn warp_chunks(&self, rings: &mut SharedRegion<u32>) -> WarpChunks {
        // The shuffle gives all lanes one number. The assembler still branches on whether they have parted,
        // before the votes in the loop over the turns.
        let warp = warp::shuffle(warp::FULL_MASK, thread_index() / WARP_SIZE, 0);
        let readers = self.row.fast_params.long_rows.streaming_warps;
        let (rank, size) = (self.reader.rank, self.reader.size);
        let (first, stride, end) = if IN_CLUSTER {
            let first = rank * self.vectors_per_block();
            (
                first + warp * VECTORS_PER_CHUNK,
                readers * VECTORS_PER_CHUNK,
                self.vector_count().min(first + self.vectors_per_block()),
            )
        } else {
            let (team, in_team) =
                (warp / LongRowParams::WARPS_PER_TEAM, warp % LongRowParams::WARPS_PER_TEAM);
            let place = piece_in_round(self.reader, team);
            (
                ((team * size + place) * LongRowParams::WARPS_PER_TEAM + in_team) * VECTORS_PER_CHUNK,
                readers * size * VECTORS_PER_CHUNK,
                self.vector_count(),
            )
        };
        let ring = rings.get_mut().slice(
            warp * (ServingPlan::RING_BYTES / 4) + 4 * lane(),
            4 * VECTORS_PER_CHUNK + LANE_SPAN_WORDS,
        );
        let buffers = [0, 4 * VECTORS_PER_CHUNK].map(|first| ring.slice(first, LANE_SPAN_WORDS));
        WarpChunks { first: if warp < readers { first } else { end }, stride, end, buffers }
    }

    /// The pieces that the [turns](Self::turns) of a split row make: one for each team.
    #[inline(always)]
    pub(super) fn piece_layout(&self) -> PieceLayout {
        PieceLayout {
            first_index: self.row.head_len.wrapping_neg(),
            end_index: self.row.len,
            piece_shift: (LongRowParams::WARPS_PER_TEAM * VECTORS_PER_CHUNK * Self::KEYS_PER_VECTOR).ilog2(),
            period: self.row.fast_params.long_rows.streaming_warps / LongRowParams::WARPS_PER_TEAM,
        }
    }

    /// Asks for the [early turns](Self::PREFETCHED_CHUNKS).
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody uses the rings.
    #[inline(always)]
    pub(super) unsafe fn start_stream(&self, rings: &mut SharedRegion<u32>) {
        let WarpChunks { first, stride, end, buffers } = self.warp_chunks(rings);
        let inner_turns = self.last_interior_chunk_start(end);
        // The first turn is like any other if the row's first vector may be read whole.
        let is_first_whole =
            (first == 0) & (inner_turns > 0) & !self.row.has_flag(FastPathFlags::PARTIAL_VECTORS);
        let (mut turn, mut buffer, mut is_whole) = (first, buffers[0], is_first_whole);
        // A cluster runs almost as much code as the cache holds, so there the loop stays rolled.
        let turns = if IN_CLUSTER && Self::PREFETCHED_CHUNKS > 1 {
            opaque(Self::PREFETCHED_CHUNKS)
        } else {
            Self::PREFETCHED_CHUNKS
        };
        for _ in strided(0, turns, 1) {
            self.request_chunk(turn, is_whole | Self::is_interior_chunk(turn, inner_turns), end, buffer);
            (turn, buffer, is_whole) = (turn + stride, buffers[1], false);
        }
    }

    /// The last vector with which a turn may begin that ends before vector `end`, and within the row.
    #[inline(always)]
    fn last_interior_chunk_start(&self, end: u32) -> u32 {
        // Opaque, so that it takes no register from the sample.
        end.min(opaque(self.row.end_position()) / Self::KEYS_PER_VECTOR).saturating_sub(VECTORS_PER_CHUNK)
    }

    /// Whether a turn is such a one, and not the row's first. That takes one comparison.
    #[inline(always)]
    fn is_interior_chunk(turn: u32, inner_turns: u32) -> bool {
        turn.wrapping_sub(1) < inner_turns
    }

    /// Asks for a turn, unless it begins at vector `end` or behind it.
    #[inline(always)]
    fn request_chunk(&self, turn: u32, is_whole: bool, end: u32, buffer: Shared<u32>) {
        if is_whole {
            copy_full_chunk(self.row.keys_by_position(), turn, buffer);
        } else if turn < end {
            let [first, end] = self.full_vector_range().map(|position| position / Self::KEYS_PER_VECTOR);
            for_each_lane_vector(turn, end, buffer, |to, number| {
                copy::start(to, keys_from_vector(self.row.keys_by_position(), number.max(first)))
            });
        }
        copy::commit();
    }

    /// The positions at which the vectors begin and end that may be read whole. The row's other keys are its
    /// *edges*.
    #[inline(always)]
    fn full_vector_range(&self) -> [u32; 2] {
        // Opaque, so that nothing is computed ahead for the few turns that need it.
        let inwards = opaque(if self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) {
            Self::KEYS_PER_VECTOR - 1
        } else {
            0
        });
        [self.row.head_len + inwards, self.row.end_position() + (Self::KEYS_PER_VECTOR - 1) - inwards]
            .map(|position| position & !(Self::KEYS_PER_VECTOR - 1))
    }

    /// Asks for the edges to be brought to the cache.
    #[inline(always)]
    pub(super) fn prefetch_edges(&self) {
        if self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) && thread_index() < 2 {
            let position = if thread_index() == 0 { self.row.head_len } else { self.row.end_position() - 1 };
            self.row.keys_by_position().prefetch(position.into());
        }
    }

    /// Corrects the `marks` of a lane whose first key has this `position`, in the first or the last turn. It
    /// loads the edges into its `buffer`.
    #[inline(always)]
    fn fix_mask_at_row_edges(
        &self,
        marks: u32,
        position: u32,
        buffer: Shared<u32>,
        filter: LongRowFilter,
    ) -> u32 {
        let between =
            |[first, end]: [u32; 2]| Self::mask_before(end, position) & !Self::mask_before(first, position);
        let in_row = between([self.row.head_len, self.row.end_position()]);
        if !self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) {
            return marks & in_row;
        }
        let whole = between(self.full_vector_range());
        let mut marks = marks & whole;
        for_each_set_bit(in_row & !whole, |bit| {
            let ahead = Self::key_offset_of_bit(bit);
            let key = self.row.keys_by_position().load((position + ahead).into());
            buffer.cast::<K>().store(ahead, key);
            let fails = self.row.normalize_key(left_aligned_bits(key)) < -filter.negated_bound;
            marks |= u32::from(!fails) << bit;
        });
        marks
    }

    /// How far the key that has this `bit` of the marks lies behind the lane's first.
    #[inline(always)]
    fn key_offset_of_bit(bit: u32) -> u32 {
        bit.wrapping_add(
            opaque(bit / Self::KEYS_PER_VECTOR).wrapping_mul((WARP_SIZE - 1) * Self::KEYS_PER_VECTOR),
        )
    }

    /// Asks for the page table's entries that the block may need. Those of a split row are left to its
    /// first block, since only the last one writes.
    #[inline(always)]
    pub(super) fn prefetch_page_entries(&self) {
        if IN_CLUSTER || self.reader.rank == 0 {
            let keys = self.block_key_span().1;
            let first = self.group().rank * keys;
            let rows = &self.row.parameter.get().fast_path;
            self.row.with_fast_params(rows).index_map().prefetch(
                first,
                self.row.len.min(first + keys),
                THREADS,
            );
        }
    }

    /// Puts the candidates of this block's turns into the slots, and counts them, also those that find no
    /// slot. A NaN is an obstacle.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once the stream has started and the filter is stored.
    #[inline(always)]
    pub(super) unsafe fn collect_candidates(
        &self,
        filter: &SharedCell<LongRowFilter>,
        slots: &mut LongRowSlots,
        counts: &mut LongRowCounts,
    ) {
        begin_stage!("filter");
        let filter = filter.load();
        let WarpChunks { first, stride, end, buffers: [mut buffer, mut next_buffer] } =
            self.warp_chunks(&mut slots.rings);
        let inner_turns = self.last_interior_chunk_start(end);
        let request = |turn: u32, buffer| self.request_chunk(turn, turn <= inner_turns, end, buffer);
        let mut greatest = 0.0;
        let mut turn = if filter.is_usable { first } else { end };
        while turn < end {
            if Self::PREFETCHED_CHUNKS == 1 {
                request(turn + stride, next_buffer);
            }
            copy::wait::<1>();
            let mut pass_mask =
                self.pass_mask(from_fn(|nth| buffer.load16(4 * WARP_SIZE * nth as u32)), filter);
            let position = (turn + lane()) * Self::KEYS_PER_VECTOR;
            if !Self::is_interior_chunk(turn, inner_turns) {
                pass_mask = self.fix_mask_at_row_edges(pass_mask, opaque(position), buffer, filter);
            }
            let marked =
                FilteredChunk { pass_mask, buffer, first_index: position.wrapping_sub(self.row.head_len) };
            self.store_passing_keys(marked, filter, &mut greatest, &mut slots.candidates, counts);
            if Self::PREFETCHED_CHUNKS == 2 {
                request(turn + 2 * stride, buffer);
            }
            turn += stride;
            (buffer, next_buffer) = (next_buffer, buffer);
        }
        copy::wait::<0>();
        if greatest.is_nan() {
            counts.fallback_flag.get_mut().add(0, 1);
        }
    }

    /// A bit for each key of a lane's vectors that passes the filter. That is the sign of a difference, and
    /// takes two instructions.
    ///
    /// A NaN passes only if `fma` clears its sign. PTX promises a NaN, but leaves its bits unspecified; an
    /// H200 gives 0x7fffffff. On a GPU that keeps the sign, the test `a_nan_with_its_sign_behind_the_sample`
    /// fails, and so does `python -m cluster_topk`.
    #[inline(always)]
    fn pass_mask(&self, batch: [Vec16; VECTORS_PER_BATCH], filter: LongRowFilter) -> u32 {
        let marks_of = |number_of: &dyn Fn(u32) -> f32| {
            let key = |nth: usize| {
                number_of(key_bits_in_vector::<K>(batch[nth / K::PER_VEC16], nth % K::PER_VEC16))
            };
            let difference = |nth| multiply_add(key(nth), self.row.sign(), filter.negated_bound);
            !(0..VECTORS_PER_BATCH * K::PER_VEC16).rev().map(difference).fold(u32::MAX, push_sign_bit)
        };
        if self.row.is_f16() {
            marks_of(&|bits| key_bits_to_f32(bits, true))
        } else {
            marks_of(&f32::from_bits)
        }
    }

    /// The marks of the keys before position `end`, in a lane whose first key has position `first`.
    #[inline(always)]
    fn mask_before(end: u32, first: u32) -> u32 {
        let left = end.saturating_sub(first);
        let of_vectors = WARP_SIZE * Self::KEYS_PER_VECTOR;
        !u32::MAX.unbounded_shl(
            left / of_vectors * Self::KEYS_PER_VECTOR + (left % of_vectors).min(Self::KEYS_PER_VECTOR),
        )
    }

    /// Keeps and counts the marked keys of a lane.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    unsafe fn store_passing_keys(
        &self,
        FilteredChunk { mut pass_mask, buffer, first_index }: FilteredChunk,
        filter: LongRowFilter,
        greatest: &mut f32,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) {
        if warp::ballot(warp::FULL_MASK, pass_mask != 0) == 0 {
            return;
        }
        let room = self.row.fast_params.long_rows.candidate_capacity;
        let mut slot = counts.reserve(pass_mask.count_ones());
        loop {
            // A lane without a mark takes the same steps. Whether it branches is up to the assembler.
            let is_there = pass_mask != 0;
            let bit = highest_bit(pass_mask);
            pass_mask &= !1u32.wrapping_shl(bit);
            let ahead = Self::key_offset_of_bit(bit);
            let key = self.row.normalize_key(left_aligned_bits(buffer.cast::<K>().load_if_below(
                ahead,
                bit,
                32,
                K::ZERO,
            )));
            *greatest = max_or_nan(*greatest, key);
            counts.count_if(filter.buckets.bucket_of(key), is_there);
            if is_there & (slot < room) {
                candidates
                    .get_mut()
                    .store(slot, LongRowCandidate { key, index: first_index.wrapping_add(ahead) }.to_word());
            }
            slot += 1;
            if warp::ballot(warp::FULL_MASK, pass_mask != 0) == 0 {
                return;
            }
        }
    }
}
