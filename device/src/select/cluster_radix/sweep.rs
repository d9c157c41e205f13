//! *Sweeps*: the loops in which each thread visits its portion of a block's keys, one [tile](super::tile) at
//! a time. They skip the few unaligned [edge keys](super::chunk_range) at the ends of the segment.
//!
//! A *chunk* is the keys that one bulk copy brings into a *stage*, a buffer in shared memory. If the kernel
//! *streams* its chunks, all keys arrive through the [ring](super::ring) of stages. Otherwise the *resident*
//! keys stay in shared memory, and the threads load the *nonresident* keys from global memory in every sweep.
//!
//! A *stripe* is a run of adjacent keys that has one 16-byte vector for each thread of the block. A key's
//! *position* counts from the start of the block's first chunk.

use super::chunk_range::ChunkRange;
use super::memory::RadixSharedMemory;
use super::ring::{ChunkScope, RingSweep};
use super::tile::{ThreadTile, vectors_per_tile};
use super::tuning::RadixTuning;
use crate::arch::{Vec16, bulk, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;

/// In [`ChunkRange::for_each_tile_until`], the number of tiles that a thread visits between two checks of
/// whether it can stop.
const TILES_PER_STOP_CHECK: u32 = 4;

/// The prefetch distance for nonresident keys, in stripes.
const PREFETCH_DISTANCE_STRIPES: u32 = 16;

/// A chunk of keys that the ring has copied into a stage, a buffer in shared memory.
struct StagedChunk {
    /// The number of keys in the chunk. They form a whole number of vectors, and at least one.
    len: u32,
    /// The index in the segment of the chunk's first key.
    first_index: u32,
    /// The offset of the chunk's first key in [`RadixSharedMemory::staged_keys`].
    stage_offset: u32,
}

impl<'p, K: Key, T: RadixTuning> ChunkRange<'p, K, T> {
    /// Calls `visit` with this thread's tiles of the resident keys at positions `start..end`. Both ends must
    /// be multiples of the number of keys in a vector.
    #[inline(always)]
    pub(super) fn for_each_resident_tile(&self, start: u32, end: u32, visit: &mut impl FnMut(ThreadTile)) {
        self.for_each_tile_between(start, end, visit, |position| self.memory.staged_keys.load16(position));
    }

    /// Calls `visit` with this thread's tiles of the nonresident keys, which it loads from global memory.
    /// Does nothing if chunks are streamed.
    #[inline(always)]
    pub(super) fn for_each_nonresident_tile(&self, visit: &mut impl FnMut(ThreadTile)) {
        if const { !T::STREAMS_CHUNKS } && self.nonresident_keys > 0 {
            let segment = self.segment();
            self.for_each_tile_between(self.resident_keys, self.chunk_key_count(), visit, |position| {
                // Thread 0's vector is the first of its stripe, so thread 0 prefetches for the whole block.
                if thread::index() == 0 {
                    self.prefetch(
                        &segment,
                        position + const { PREFETCH_DISTANCE_STRIPES * Self::KEYS_PER_STRIPE },
                        const { Self::KEYS_PER_STRIPE },
                    );
                }
                self.load_global_vector(&segment, position)
            });
        }
    }

    /// Issues an L2 prefetch for the first [`PREFETCH_DISTANCE_STRIPES`] stripes of the keys that do not fit
    /// in the stages. Only one thread should call this.
    #[inline(always)]
    pub(super) fn prefetch_nonresident(&self, segment: &Segment<'p, K>) {
        let first_unstaged =
            if const { T::STREAMS_CHUNKS } { self.memory.staged_keys.len() } else { self.resident_keys };
        self.prefetch(segment, first_unstaged, const { PREFETCH_DISTANCE_STRIPES * Self::KEYS_PER_STRIPE });
    }

    /// The number of keys in a stripe, which has one vector for each thread of the block.
    const KEYS_PER_STRIPE: u32 = RadixSharedMemory::<K, T>::THREADS * K::PER_VEC16 as u32;

    /// Issues an L2 prefetch for up to `len` keys, starting at `position`. Does nothing for a strided
    /// segment. Only one thread should call this.
    #[inline(always)]
    fn prefetch(&self, segment: &Segment<'p, K>, position: u32, len: u32) {
        let end = self.chunk_key_count();
        if position < end && segment.is_contiguous() {
            let keys =
                segment.keys().slice(u64::from(self.first_index + position), len.min(end - position).into());
            // SAFETY: the range is aligned to 16 bytes. The keys that do not fit in the stages start at a
            // chunk boundary, and both a stripe and the block's chunks consist of whole vectors.
            unsafe { bulk::prefetch(keys) };
        }
    }

    /// Calls `visit` with this thread's tiles of all chunks. One loop covers both the resident and the
    /// nonresident keys, so a large `visit` is inlined only once.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, after [`load::start`](super::load::start). A block
    /// barrier must have followed the previous sweep. If the resident keys are loaded by bulk copies,
    /// [`load::wait_for_batch`](super::load::wait_for_batch) must have returned for every batch.
    #[inline(always)]
    pub(super) unsafe fn for_each_tile(&self, visit: &mut impl FnMut(ThreadTile)) {
        if const { T::STREAMS_CHUNKS } {
            self.for_each_streamed_tile(ChunkScope::All, visit);
        } else {
            let (segment, end) = (self.segment(), self.chunk_key_count());
            self.for_each_tile_between(0, end, visit, |position| self.load_vector(&segment, position));
        }
    }

    /// Like [`Self::for_each_tile`], but a thread may stop early once `is_done` returns true. Threads never
    /// stop early if chunks are streamed, because a stage is refilled only after every thread has read it.
    ///
    /// # Safety
    ///
    /// The conditions of [`Self::for_each_tile`] apply, and no further sweep may follow.
    #[inline(always)]
    pub(super) unsafe fn for_each_tile_until(
        &self,
        is_done: impl Fn() -> bool,
        visit: &mut impl FnMut(ThreadTile),
    ) {
        if const { T::STREAMS_CHUNKS } {
            self.for_each_streamed_tile(ChunkScope::All, visit);
        } else {
            let step = const { TILES_PER_STOP_CHECK * vectors_per_tile::<K>() * Self::KEYS_PER_STRIPE };
            let (segment, mut start) = (self.segment(), 0);
            while start < self.chunk_key_count() && !is_done() {
                let end = self.chunk_key_count().min(start + step);
                self.for_each_tile_between(start, end, visit, |position| {
                    self.load_vector(&segment, position)
                });
                start = end;
            }
        }
    }

    /// Calls `visit` with this thread's tiles of the streamed chunks in `scope`.
    ///
    /// # Safety
    ///
    /// `T::STREAMS_CHUNKS` must be true, and the conditions of [`Self::for_each_tile`] apply.
    #[inline(always)]
    unsafe fn for_each_streamed_tile(&self, scope: ChunkScope, visit: &mut impl FnMut(ThreadTile)) {
        self.stream_tiles::<false>(scope, visit);
    }

    /// Like [`Self::for_each_streamed_tile`], but with a separate code path for full chunks, which needs no
    /// bounds checks. This is faster, but inlines `visit` twice. The separate path exists only if
    /// [`Self::ONE_TILE_PER_THREAD`] holds.
    ///
    /// # Safety
    ///
    /// `T::STREAMS_CHUNKS` must be true, and the conditions of [`Self::for_each_tile`] apply.
    #[inline(always)]
    pub(super) unsafe fn for_each_streamed_tile_unrolled(
        &self,
        scope: ChunkScope,
        visit: &mut impl FnMut(ThreadTile),
    ) {
        self.stream_tiles::<true>(scope, visit);
    }

    /// The shared implementation of [`Self::for_each_streamed_tile`] and
    /// [`Self::for_each_streamed_tile_unrolled`].
    ///
    /// # Safety
    ///
    /// `T::STREAMS_CHUNKS` must be true, and the conditions of [`Self::for_each_tile`] apply.
    #[inline(always)]
    unsafe fn stream_tiles<const UNROLLED: bool>(
        &self,
        scope: ChunkScope,
        visit: &mut impl FnMut(ThreadTile),
    ) {
        let thread_offset = thread::index() * const { K::PER_VEC16 as u32 };
        self.for_each_chunk(scope, |StagedChunk { len, first_index, stage_offset }| {
            let load = |offset: u32| self.memory.staged_keys.load16(stage_offset + offset);
            // Subtracting this from a key's index gives the key's offset in `staged_keys`.
            let stage_index_bias = first_index.wrapping_sub(stage_offset);
            let tile = |offset: u32, first_vector, second_vector, has_second_vector| {
                let second_index = first_index + offset + const { Self::KEYS_PER_STRIPE };
                ThreadTile {
                    first_vector,
                    second_vector,
                    has_second_vector,
                    is_valid: true,
                    first_index: first_index + offset,
                    second_index,
                    stage_index_bias,
                }
            };
            if const { UNROLLED && Self::ONE_TILE_PER_THREAD }
                && len == const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
            {
                // The second load is unconditional, so both loads are in flight at once.
                visit(tile(
                    thread_offset,
                    load(thread_offset),
                    load(thread_offset + const { Self::KEYS_PER_STRIPE }),
                    true,
                ));
            } else {
                let mut offset = thread_offset;
                while offset < len {
                    let second_offset = offset + const { Self::KEYS_PER_STRIPE };
                    let has_second_vector = const { vectors_per_tile::<K>() > 1 } && second_offset < len;
                    let first_vector = load(offset);
                    let second_vector = if has_second_vector { load(second_offset) } else { Vec16([0; 4]) };
                    visit(tile(offset, first_vector, second_vector, has_second_vector));
                    offset += const { vectors_per_tile::<K>() * Self::KEYS_PER_STRIPE };
                }
            }
        });
    }

    /// Calls `visit` with this thread's tiles of all streamed chunks. All lanes of a warp call `visit`
    /// together, so it may use warp-wide operations. A lane that has no keys gets a tile whose `is_valid` is
    /// false.
    ///
    /// # Safety
    ///
    /// `T::STREAMS_CHUNKS` must be true, and the conditions of [`Self::for_each_tile`] apply.
    #[inline(always)]
    pub(super) unsafe fn for_each_streamed_tile_by_warp(&self, visit: &mut impl FnMut(ThreadTile)) {
        let keys_per_vector = const { K::PER_VEC16 as u32 };
        self.for_each_chunk(ChunkScope::All, |StagedChunk { len, first_index, stage_offset }| {
            // A lane without keys loads the chunk's last vector, so that the loads are unconditional.
            let last_vector_offset = len - keys_per_vector;
            let load = |offset: u32| self.memory.staged_keys.load16(stage_offset + offset);
            let warp_continues = |offset: u32| {
                if const { Self::CHUNK_HAS_WHOLE_TILES } {
                    // Every thread iterates as if the chunk were full. That saves registers, and few chunks
                    // are short.
                    offset < const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
                } else {
                    // The warp continues while its lane 0 has keys.
                    offset - thread::lane() * keys_per_vector < len
                }
            };
            let mut offset = thread::index() * keys_per_vector;
            while warp_continues(offset) {
                let second_offset = offset + const { Self::KEYS_PER_STRIPE };
                let has_second_vector = const { vectors_per_tile::<K>() > 1 } && second_offset < len;
                let (first_clamped, second_clamped) =
                    (offset.min(last_vector_offset), second_offset.min(last_vector_offset));
                let second_vector =
                    if const { vectors_per_tile::<K>() > 1 } { load(second_clamped) } else { Vec16([0; 4]) };
                let (is_valid, first_vector) = (offset < len, load(first_clamped));
                let stage_index_bias = first_index.wrapping_sub(stage_offset);
                let (first_index, second_index) = (first_index + first_clamped, first_index + second_clamped);
                visit(ThreadTile {
                    first_vector,
                    second_vector,
                    has_second_vector,
                    is_valid,
                    first_index,
                    second_index,
                    stage_index_bias,
                });
                if const { Self::ONE_TILE_PER_THREAD } {
                    break;
                }
                offset += const { vectors_per_tile::<K>() * Self::KEYS_PER_STRIPE };
            }
        });
    }

    /// Sweeps over the ring, and calls `visit` with each chunk in `scope` once the chunk has arrived in its
    /// stage.
    ///
    /// # Safety
    ///
    /// `T::STREAMS_CHUNKS` must be true, and the conditions of [`Self::for_each_tile`] apply.
    #[inline(always)]
    unsafe fn for_each_chunk(&self, scope: ChunkScope, mut visit: impl FnMut(StagedChunk)) {
        let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
        let mut sweep = RingSweep::begin(self, scope);
        while let Some(chunk) = sweep.current_chunk() {
            let stage = sweep.wait_for_chunk(self);
            let position = chunk * chunk_keys;
            let len = chunk_keys.min(self.chunk_key_count() - position);
            visit(StagedChunk {
                len,
                first_index: self.first_index + position,
                stage_offset: stage * chunk_keys,
            });
            sweep.advance(self);
        }
        sweep.end(self);
    }

    /// Whether a full chunk gives every thread the same whole number of tiles.
    const CHUNK_HAS_WHOLE_TILES: bool =
        RadixSharedMemory::<K, T>::CHUNK_KEYS.is_multiple_of(vectors_per_tile::<K>() * Self::KEYS_PER_STRIPE);

    /// Whether a full chunk gives every thread exactly one tile, of two vectors.
    const ONE_TILE_PER_THREAD: bool =
        vectors_per_tile::<K>() == 2 && RadixSharedMemory::<K, T>::CHUNK_KEYS == 2 * Self::KEYS_PER_STRIPE;

    /// Loads the vector that starts at `position`, from shared memory if it is resident, and from global
    /// memory otherwise.
    #[inline(always)]
    fn load_vector(&self, segment: &Segment<'p, K>, position: u32) -> Vec16 {
        if position < self.resident_keys {
            self.memory.staged_keys.load16(position)
        } else {
            self.load_global_vector(segment, position)
        }
    }

    /// Loads the vector that starts at `position` from global memory.
    #[inline(always)]
    fn load_global_vector(&self, segment: &Segment<'p, K>, position: u32) -> Vec16 {
        if segment.is_contiguous() {
            // `load16_once` keeps the vector out of the L1 cache.
            segment.keys().load16_once(u64::from(self.first_index + position))
        } else {
            Vec16::from_fn(|i| segment.load_key(self.first_index + position + i as u32))
        }
    }

    /// Calls `visit` with this thread's tiles of the keys at positions `start..end`. `load` returns the
    /// vector that starts at a given position.
    #[inline(always)]
    fn for_each_tile_between(
        &self,
        start: u32,
        end: u32,
        visit: &mut impl FnMut(ThreadTile),
        load: impl Fn(u32) -> Vec16,
    ) {
        let keys_per_vector = K::PER_VEC16 as u32;
        let mut position = start + thread::index() * keys_per_vector;
        while position < end {
            let second_position = position + const { Self::KEYS_PER_STRIPE };
            let has_second_vector = const { vectors_per_tile::<K>() > 1 } && second_position < end;
            let first_vector = load(position);
            let second_vector = if has_second_vector { load(second_position) } else { Vec16([0; 4]) };
            visit(ThreadTile {
                first_vector,
                second_vector,
                has_second_vector,
                is_valid: true,
                first_index: self.first_index + position,
                second_index: self.first_index + second_position,
                stage_index_bias: self.first_index,
            });
            position += const { vectors_per_tile::<K>() * Self::KEYS_PER_STRIPE };
        }
    }
}
