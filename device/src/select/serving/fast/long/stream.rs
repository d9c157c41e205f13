//! Streams a long row through the [rings](crate::select::serving::ring), and collects its candidates.
//!
//! A warp reads one *chunk* of 2 KiB at a time. Each block of a cluster reads a contiguous part of the row,
//! so that it can put its own items in index order. The blocks of a split row instead read interleaved
//! *pieces* of a few chunks, so that a stretch of good keys does not overflow the slots of one block.
//!
//! A lane's *pass mask* has one bit for each of its keys in a chunk, which is set if the key passes the
//! bound.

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

/// The chunks that a warp reads. They start at the vectors `first`, `first + stride` and so on, up to vector
/// `end`.
struct WarpChunks {
    first: u32,
    stride: u32,
    end: u32,
    /// The warp's two ring buffers, each starting at this lane's first vector.
    buffers: [Shared<u32>; 2],
}

/// A lane's keys of one chunk, after they have been compared with the bound.
struct FilteredChunk {
    pass_mask: u32,
    /// The ring buffer that holds the chunk, starting at the lane's first vector.
    buffer: Shared<u32>,
    /// The index of the lane's first key in the chunk.
    first_index: u32,
}

impl<K: Key, const THREADS: u32, const IN_CLUSTER: bool> LongRow<'_, K, THREADS, IN_CLUSTER> {
    const KEYS_PER_VECTOR: u32 = K::PER_VEC16 as u32;
    /// The number of chunks that a warp requests before the bound is known.
    ///
    /// A block of 32 warps that requests two chunks per warp fills the memory queue, and stalls until half of
    /// the chunks have arrived. 16-bit keys take longer to filter than to load, so for them such a block
    /// requests only one chunk per warp, and starts filtering sooner.
    const PREFETCHED_CHUNKS: u32 = if K::BYTES == 2 && THREADS == 1024 { 1 } else { 2 };

    #[inline(always)]
    fn vector_count(&self) -> u32 {
        self.row.end_position().div_ceil(Self::KEYS_PER_VECTOR)
    }

    /// Returns the number of vectors in each block's [part](Self::block_key_span) of the row, rounded up to
    /// whole chunks.
    #[inline(always)]
    fn vectors_per_block(&self) -> u32 {
        self.group().portion_per_block(self.vector_count().div_ceil(VECTORS_PER_CHUNK)) * VECTORS_PER_CHUNK
    }

    /// Returns the first index and the length of this block's part of the row. Outside a cluster, that part
    /// is the whole row, even if the row is split. The index is a wrapped negative number if the part starts
    /// with the row's [head](super), and the part may extend past the end of the row.
    #[inline(always)]
    pub(super) fn block_key_span(&self) -> (u32, u32) {
        let key_count = self.vectors_per_block() * Self::KEYS_PER_VECTOR;
        ((self.group().rank * key_count).wrapping_sub(self.row.head_len), key_count)
    }

    /// Returns the chunks that this warp reads. A warp that does not stream gets an empty range.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together.
    #[inline(always)]
    unsafe fn warp_chunks(&self, rings: &mut SharedRegion<u32>) -> WarpChunks {
        // The shuffle tells the assembler, ptxas, that the warp's index is the same in all lanes. Even so,
        // the assembler checks for divergence before the votes in the loop over the chunks.
        let warp = warp::shuffle(warp::FULL_MASK, thread_index() / WARP_SIZE, 0);
        let streaming_warps = self.row.fast_params.long_rows.streaming_warps;
        let (rank, block_count) = (self.reader.rank, self.reader.block_count);
        let (first, stride, end) = if IN_CLUSTER {
            let first = rank * self.vectors_per_block();
            (
                first + warp * VECTORS_PER_CHUNK,
                streaming_warps * VECTORS_PER_CHUNK,
                self.vector_count().min(first + self.vectors_per_block()),
            )
        } else {
            // A *team* of adjacent warps reads one piece of the row at a time.
            let (team, warp_in_team) =
                (warp / LongRowParams::WARPS_PER_TEAM, warp % LongRowParams::WARPS_PER_TEAM);
            let piece = piece_in_round(self.reader, team);
            (
                ((team * block_count + piece) * LongRowParams::WARPS_PER_TEAM + warp_in_team)
                    * VECTORS_PER_CHUNK,
                streaming_warps * block_count * VECTORS_PER_CHUNK,
                self.vector_count(),
            )
        };
        let ring = rings.get_mut().slice(
            warp * (ServingPlan::RING_BYTES / 4) + 4 * lane(),
            4 * VECTORS_PER_CHUNK + LANE_SPAN_WORDS,
        );
        let buffers = [0, 4 * VECTORS_PER_CHUNK].map(|first| ring.slice(first, LANE_SPAN_WORDS));
        WarpChunks { first: if warp < streaming_warps { first } else { end }, stride, end, buffers }
    }

    /// Describes how [`warp_chunks`](Self::warp_chunks) divides a split row among its blocks. A piece
    /// consists of the adjacent chunks that one team of [`LongRowParams::WARPS_PER_TEAM`] warps reads.
    #[inline(always)]
    pub(super) fn piece_layout(&self) -> PieceLayout {
        PieceLayout {
            first_index: self.row.head_len.wrapping_neg(),
            end_index: self.row.len,
            piece_shift: (LongRowParams::WARPS_PER_TEAM * VECTORS_PER_CHUNK * Self::KEYS_PER_VECTOR).ilog2(),
            period: self.row.fast_params.long_rows.streaming_warps / LongRowParams::WARPS_PER_TEAM,
        }
    }

    /// Requests the first [`PREFETCHED_CHUNKS`](Self::PREFETCHED_CHUNKS) chunks of each warp.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread may be using the memory of the rings.
    #[inline(always)]
    pub(super) unsafe fn start_stream(&self, rings: &mut SharedRegion<u32>) {
        let WarpChunks { first, stride, end, buffers } = self.warp_chunks(rings);
        let last_interior_start = self.last_interior_chunk_start(end);
        // The row's first chunk can be copied without checks if its first vector may be read whole. The flag
        // `PARTIAL_VECTORS` means that the row's first and last vectors may extend outside the buffer.
        let is_first_whole =
            (first == 0) & (last_interior_start > 0) & !self.row.has_flag(FastPathFlags::PARTIAL_VECTORS);
        let (mut chunk_start, mut buffer, mut is_whole) = (first, buffers[0], is_first_whole);
        // The code that a cluster runs nearly fills the instruction cache, so `opaque` keeps the compiler
        // from unrolling the loop there.
        let chunk_count = if IN_CLUSTER && Self::PREFETCHED_CHUNKS > 1 {
            opaque(Self::PREFETCHED_CHUNKS)
        } else {
            Self::PREFETCHED_CHUNKS
        };
        for _ in strided(0, chunk_count, 1) {
            self.request_chunk(
                chunk_start,
                is_whole | Self::is_interior_chunk(chunk_start, last_interior_start),
                end,
                buffer,
            );
            (chunk_start, buffer, is_whole) = (chunk_start + stride, buffers[1], false);
        }
    }

    /// Returns the last vector at which a chunk can start without extending past vector `end` or past the
    /// row's last key.
    #[inline(always)]
    fn last_interior_chunk_start(&self, end: u32) -> u32 {
        // The opaque value keeps this from being computed early, when the sample needs the registers.
        end.min(opaque(self.row.end_position()) / Self::KEYS_PER_VECTOR).saturating_sub(VECTORS_PER_CHUNK)
    }

    /// Returns whether a chunk is an *interior* chunk, which has only keys of the row. Such a chunk is not
    /// the row's first, and starts no later than `last_interior_start`. The wrapping subtraction turns a
    /// `chunk_start` of 0 into `u32::MAX`, so one comparison checks both conditions.
    #[inline(always)]
    fn is_interior_chunk(chunk_start: u32, last_interior_start: u32) -> bool {
        chunk_start.wrapping_sub(1) < last_interior_start
    }

    /// Starts copying the chunk at vector `chunk_start` to `buffer`, unless it starts at or after vector
    /// `end`. `is_whole` says that all 16 bytes of each of the chunk's vectors may be read. If it is false,
    /// any vector outside the [`full_vector_range`](Self::full_vector_range) is replaced with the nearest one
    /// inside that range.
    ///
    /// Every call commits one group of copies, even an empty one, so that the caller can wait for a chunk by
    /// counting groups.
    #[inline(always)]
    fn request_chunk(&self, chunk_start: u32, is_whole: bool, end: u32, buffer: Shared<u32>) {
        if is_whole {
            copy_full_chunk(self.row.keys_by_position(), chunk_start, buffer);
        } else if chunk_start < end {
            let [first, end] = self.full_vector_range().map(|position| position / Self::KEYS_PER_VECTOR);
            for_each_lane_vector(chunk_start, end, buffer, |destination, vector| {
                copy::start(destination, keys_from_vector(self.row.keys_by_position(), vector.max(first)))
            });
        }
        copy::commit();
    }

    /// Returns the start and end positions of the vectors that may be read whole. The row's keys outside this
    /// range are its *edges*.
    #[inline(always)]
    fn full_vector_range(&self) -> [u32; 2] {
        // With `PARTIAL_VECTORS`, round both ends of the row inwards to a multiple of the vector size, and
        // otherwise outwards. Few chunks need this range. The opaque value keeps the compiler from computing
        // it in advance.
        let inward_rounding = opaque(if self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) {
            Self::KEYS_PER_VECTOR - 1
        } else {
            0
        });
        [
            self.row.head_len + inward_rounding,
            self.row.end_position() + (Self::KEYS_PER_VECTOR - 1) - inward_rounding,
        ]
        .map(|position| position & !(Self::KEYS_PER_VECTOR - 1))
    }

    /// Prefetches the row's first and last keys, if the call may have to load its edges one key at a time.
    #[inline(always)]
    pub(super) fn prefetch_edges(&self) {
        if self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) && thread_index() < 2 {
            let position = if thread_index() == 0 { self.row.head_len } else { self.row.end_position() - 1 };
            self.row.keys_by_position().prefetch(position.into());
        }
    }

    /// Corrects a lane's `pass_mask` in a chunk at either end of the row, and returns the result. `position`
    /// is the position of the lane's first key.
    ///
    /// Keys outside the row are removed from the mask. The [edges](Self::full_vector_range) are loaded into
    /// `buffer` one by one, and compared with the bound.
    #[inline(always)]
    fn fix_mask_at_row_edges(
        &self,
        pass_mask: u32,
        position: u32,
        buffer: Shared<u32>,
        filter: LongRowFilter,
    ) -> u32 {
        let mask_between =
            |[first, end]: [u32; 2]| Self::mask_before(end, position) & !Self::mask_before(first, position);
        let row_mask = mask_between([self.row.head_len, self.row.end_position()]);
        if !self.row.has_flag(FastPathFlags::PARTIAL_VECTORS) {
            return pass_mask & row_mask;
        }
        let full_vector_mask = mask_between(self.full_vector_range());
        let mut pass_mask = pass_mask & full_vector_mask;
        for_each_set_bit(row_mask & !full_vector_mask, |bit| {
            let offset = Self::key_offset_of_bit(bit);
            let key = self.row.keys_by_position().load((position + offset).into());
            buffer.cast::<K>().store(offset, key);
            let fails = self.row.normalize_key(left_aligned_bits(key)) < -filter.negated_bound;
            pass_mask |= u32::from(!fails) << bit;
        });
        pass_mask
    }

    /// Returns the distance, in keys, from the lane's first key to the key that belongs to `bit` of a pass
    /// mask.
    #[inline(always)]
    fn key_offset_of_bit(bit: u32) -> u32 {
        // The lane's vectors are 32 vectors apart, so skip the other 31 lanes' keys for each whole vector.
        bit.wrapping_add(
            opaque(bit / Self::KEYS_PER_VECTOR).wrapping_mul((WARP_SIZE - 1) * Self::KEYS_PER_VECTOR),
        )
    }

    /// Prefetches the page-table entries that the block may need. For a split row, only the first block does
    /// so, on behalf of the block that finishes last and writes the output.
    #[inline(always)]
    pub(super) fn prefetch_page_entries(&self) {
        if IN_CLUSTER || self.reader.rank == 0 {
            let key_count = self.block_key_span().1;
            let first = self.group().rank * key_count;
            // Reload the parameters, so that those of the page table occupy no registers during the earlier
            // steps.
            let fast_params = &self.row.parameter.get().fast_path;
            self.row.with_fast_params(fast_params).index_map().prefetch(
                first,
                self.row.len.min(first + key_count),
                THREADS,
            );
        }
    }

    /// Streams this block's chunks, stores the candidates in the slots, and counts them. The counts include
    /// any candidates that do not fit. Sets the fallback flag if the block finds a NaN. If the filter is
    /// unusable, this only waits for the chunks that have already been requested.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after [`start_stream`](Self::start_stream), and
    /// after a barrier that follows the store of `filter`.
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
        let last_interior_start = self.last_interior_chunk_start(end);
        // `start_stream` has requested the row's first chunk, so only the end of the row needs a check here.
        let request = |chunk_start: u32, buffer| {
            self.request_chunk(chunk_start, chunk_start <= last_interior_start, end, buffer)
        };
        // This maximum serves only to detect a NaN.
        let mut max_key = 0.0;
        let mut chunk_start = if filter.is_usable { first } else { end };
        while chunk_start < end {
            if Self::PREFETCHED_CHUNKS == 1 {
                request(chunk_start + stride, next_buffer);
            }
            // Wait until only the copy of the next chunk is still in flight.
            copy::wait::<1>();
            let mut pass_mask = self.pass_mask(from_fn(|i| buffer.load16(4 * WARP_SIZE * i as u32)), filter);
            let position = (chunk_start + lane()) * Self::KEYS_PER_VECTOR;
            if !Self::is_interior_chunk(chunk_start, last_interior_start) {
                pass_mask = self.fix_mask_at_row_edges(pass_mask, opaque(position), buffer, filter);
            }
            let chunk =
                FilteredChunk { pass_mask, buffer, first_index: position.wrapping_sub(self.row.head_len) };
            self.store_passing_keys(chunk, filter, &mut max_key, &mut slots.candidates, counts);
            if Self::PREFETCHED_CHUNKS == 2 {
                request(chunk_start + 2 * stride, buffer);
            }
            chunk_start += stride;
            (buffer, next_buffer) = (next_buffer, buffer);
        }
        copy::wait::<0>();
        if max_key.is_nan() {
            counts.fallback_flag.get_mut().add(0, 1);
        }
    }

    /// Returns the *pass mask* of a lane's vectors, whose bit `i` is set if the lane's key `i` passes the
    /// bound. Each bit is the inverted sign of the difference between the key and the bound, which takes two
    /// instructions per key.
    ///
    /// A NaN must pass so that it is detected, and it does so only if `fma` clears its sign. PTX guarantees a
    /// NaN result but leaves its bits unspecified; an H200 returns 0x7fffffff. A GPU that keeps the sign
    /// would fail the test `a_nan_with_its_sign_behind_the_sample`, and the self-check
    /// `python -m cluster_topk`.
    #[inline(always)]
    fn pass_mask(&self, batch: [Vec16; VECTORS_PER_BATCH], filter: LongRowFilter) -> u32 {
        let mask_with = |to_f32: &dyn Fn(u32) -> f32| {
            let key = |i: usize| to_f32(key_bits_in_vector::<K>(batch[i / K::PER_VEC16], i % K::PER_VEC16));
            let difference = |i| multiply_add(key(i), self.row.sign(), filter.negated_bound);
            !(0..VECTORS_PER_BATCH * K::PER_VEC16).rev().map(difference).fold(u32::MAX, push_sign_bit)
        };
        if self.row.is_f16() {
            // The `true` is `is_f16`.
            mask_with(&|bits| key_bits_to_f32(bits, true))
        } else {
            mask_with(&f32::from_bits)
        }
    }

    /// Returns a mask of a lane's keys that precede position `end`, with the same bit order as a pass mask.
    /// `first` is the position of the lane's first key.
    #[inline(always)]
    fn mask_before(end: u32, first: u32) -> u32 {
        let remaining = end.saturating_sub(first);
        let warp_stride = WARP_SIZE * Self::KEYS_PER_VECTOR;
        !u32::MAX.unbounded_shl(
            remaining / warp_stride * Self::KEYS_PER_VECTOR
                + (remaining % warp_stride).min(Self::KEYS_PER_VECTOR),
        )
    }

    /// Stores and counts the keys in a lane's pass mask. Also updates `max_key`, which becomes a NaN if any
    /// of these keys is a NaN.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together.
    #[inline(always)]
    unsafe fn store_passing_keys(
        &self,
        FilteredChunk { mut pass_mask, buffer, first_index }: FilteredChunk,
        filter: LongRowFilter,
        max_key: &mut f32,
        candidates: &mut SharedRegion<u64>,
        counts: &mut LongRowCounts,
    ) {
        if warp::ballot(warp::FULL_MASK, pass_mask != 0) == 0 {
            return;
        }
        let capacity = self.row.fast_params.long_rows.candidate_capacity;
        let mut slot = counts.reserve(pass_mask.count_ones());
        loop {
            // A lane with no keys left runs the same code. The assembler decides whether to branch around it.
            let is_candidate = pass_mask != 0;
            let bit = highest_bit(pass_mask);
            pass_mask &= !1u32.wrapping_shl(bit);
            let offset = Self::key_offset_of_bit(bit);
            // In a lane with no keys left, `bit` is `u32::MAX`. That is not below 32, so nothing is loaded.
            let key = self.row.normalize_key(left_aligned_bits(buffer.cast::<K>().load_if_below(
                offset,
                bit,
                32,
                K::ZERO,
            )));
            *max_key = max_or_nan(*max_key, key);
            counts.count_if(filter.buckets.bucket_of(key), is_candidate);
            if is_candidate & (slot < capacity) {
                candidates
                    .get_mut()
                    .store(slot, LongRowCandidate { key, index: first_index.wrapping_add(offset) }.to_word());
            }
            slot += 1;
            if warp::ballot(warp::FULL_MASK, pass_mask != 0) == 0 {
                return;
            }
        }
    }
}
