//! Loops over a block's keys, one [tile](super::tile) at a time: over *resident* keys, which stay in shared
//! memory, over *overflow* keys, which the threads load from global memory in every pass, and over all keys,
//! if they are streamed through the [ring](super::ring).

use super::chunk_range::ChunkRange;
use super::memory::RadixSharedMemory;
use super::ring::{ChunkScope, RingPass};
use super::tile::{ThreadTile, vectors_per_tile};
use super::tuning::RadixTuning;
use crate::arch::{Vec16, bulk, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;

/// Tiles that a thread visits before it checks again whether it may stop.
const TILES_PER_STOP_CHECK: u32 = 4;

/// Rows that are prefetched ahead of the one that is loaded. A row is one vector for each thread of the
/// block.
const PREFETCHED_ROWS: u32 = 16;

/// A chunk of the ring in its stage.
struct StagedChunk {
    /// The number of its keys: whole vectors, at least one.
    len: u32,
    /// The index of its first key.
    first_index: u32,
    /// The place of its first key in the stages.
    stage_offset: u32,
}

impl<'p, K: Key, T: RadixTuning> ChunkRange<'p, K, T> {
    /// Calls `each` with this thread's tiles of the resident keys `from..to`, by their number, multiples of a
    /// vector.
    #[inline(always)]
    pub(super) fn for_each_resident_tile(&self, from: u32, to: u32, each: &mut impl FnMut(ThreadTile)) {
        self.for_each_tile_between(from, to, each, |at| self.memory.staged_keys.load16(at));
    }

    /// Calls `each` with this thread's tiles of the keys that have no stage, unless chunks are streamed.
    #[inline(always)]
    pub(super) fn for_each_nonresident_tile(&self, each: &mut impl FnMut(ThreadTile)) {
        if const { !T::STREAMS_CHUNKS } && self.nonresident_keys > 0 {
            let segment = self.segment();
            self.for_each_tile_between(self.resident_keys, self.chunk_key_count(), each, |at| {
                // The first thread's vector begins a row.
                if thread::index() == 0 {
                    self.prefetch(
                        &segment,
                        at + const { PREFETCHED_ROWS * Self::KEYS_PER_ROW },
                        const { Self::KEYS_PER_ROW },
                    );
                }
                self.load_global_vector(&segment, at)
            });
        }
    }

    /// Prefetches the first keys that have no stage yet. One thread.
    #[inline(always)]
    pub(super) fn prefetch_nonresident(&self, segment: &Segment<'p, K>) {
        let behind =
            if const { T::STREAMS_CHUNKS } { self.memory.staged_keys.len() } else { self.resident_keys };
        self.prefetch(segment, behind, const { PREFETCHED_ROWS * Self::KEYS_PER_ROW });
    }

    /// Keys of a row: one vector for each thread.
    const KEYS_PER_ROW: u32 = RadixSharedMemory::<K, T>::THREADS * K::PER_VEC16 as u32;

    /// Prefetches up to `len` keys from number `at` on to the L2 cache. One thread.
    #[inline(always)]
    fn prefetch(&self, segment: &Segment<'p, K>, at: u32, len: u32) {
        let end = self.chunk_key_count();
        if at < end && segment.is_contiguous() {
            let from = segment.keys().slice(u64::from(self.first_index + at), len.min(end - at).into());
            // SAFETY: keys without a stage begin where a chunk does, on a line, rows are whole vectors, and
            // so are keys.
            unsafe { bulk::prefetch(from) };
        }
    }

    /// Calls `each` with this thread's tiles of all chunks, by a single loop: for a large `each`, which the
    /// compiler inlines once.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; the load has been started, and a barrier of the block has
    /// followed the last such pass. Unless chunks are streamed, [`load::wait_for_chunk`](super::load::wait_for_chunk) has
    /// returned for every batch.
    #[inline(always)]
    pub(super) unsafe fn for_each_tile(&self, each: &mut impl FnMut(ThreadTile)) {
        if const { T::STREAMS_CHUNKS } {
            self.for_each_streamed_tile(ChunkScope::All, each);
        } else {
            let (segment, end) = (self.segment(), self.chunk_key_count());
            self.for_each_tile_between(0, end, each, |at| self.load_vector(&segment, at));
        }
    }

    /// [`Self::for_each_tile`] that a thread leaves early once it is `done`. If chunks are streamed it never
    /// does, since a stage is filled again only when every thread has read it.
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_tile`], and no such pass follows.
    #[inline(always)]
    pub(super) unsafe fn for_each_tile_until(
        &self,
        done: impl Fn() -> bool,
        each: &mut impl FnMut(ThreadTile),
    ) {
        if const { T::STREAMS_CHUNKS } {
            self.for_each_streamed_tile(ChunkScope::All, each);
        } else {
            let step = const { TILES_PER_STOP_CHECK * vectors_per_tile::<K>() * Self::KEYS_PER_ROW };
            let (segment, mut from) = (self.segment(), 0);
            while from < self.chunk_key_count() && !done() {
                let to = self.chunk_key_count().min(from + step);
                self.for_each_tile_between(from, to, each, |at| self.load_vector(&segment, at));
                from = to;
            }
        }
    }

    /// Calls `each` with this thread's tiles of the chunks that a pass over the ring visits.
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_tile`]; chunks are streamed.
    #[inline(always)]
    unsafe fn for_each_streamed_tile(&self, visit: ChunkScope, each: &mut impl FnMut(ThreadTile)) {
        self.stream_tiles::<false>(visit, each);
    }

    /// [`Self::for_each_streamed_tile`] with code of its own for full chunks, which has no conditions. This is faster,
    /// but has a second copy of `each`.
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_streamed_tile`].
    #[inline(always)]
    pub(super) unsafe fn for_each_streamed_tile_unrolled(
        &self,
        visit: ChunkScope,
        each: &mut impl FnMut(ThreadTile),
    ) {
        self.stream_tiles::<true>(visit, each);
    }

    /// [`Self::for_each_streamed_tile_unrolled`] or [`Self::for_each_streamed_tile`].
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_streamed_tile`].
    #[inline(always)]
    unsafe fn stream_tiles<const UNROLLED: bool>(
        &self,
        visit: ChunkScope,
        each: &mut impl FnMut(ThreadTile),
    ) {
        let own = thread::index() * const { K::PER_VEC16 as u32 };
        self.for_each_chunk(visit, |StagedChunk { len, first_index, stage_offset }| {
            let load = |at: u32| self.memory.staged_keys.load16(stage_offset + at);
            let stage_index_bias = first_index.wrapping_sub(stage_offset);
            let tile = |at: u32, first_vector, second_vector, is_full| {
                let second_index = first_index + at + const { Self::KEYS_PER_ROW };
                ThreadTile {
                    first_vector,
                    second_vector,
                    is_full,
                    is_valid: true,
                    first_index: first_index + at,
                    second_index,
                    stage_index_bias,
                }
            };
            if const { UNROLLED && Self::ONE_TILE_PER_THREAD }
                && len == const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
            {
                // No condition on the second vector, so that it is loaded beside the first.
                each(tile(own, load(own), load(own + const { Self::KEYS_PER_ROW }), true));
            } else {
                let mut at = own;
                while at < len {
                    let second = at + const { Self::KEYS_PER_ROW };
                    let is_full = const { vectors_per_tile::<K>() > 1 } && second < len;
                    let one = load(at);
                    let two = if is_full { load(second) } else { Vec16([0; 4]) };
                    each(tile(at, one, two, is_full));
                    at += const { vectors_per_tile::<K>() * Self::KEYS_PER_ROW };
                }
            }
        });
    }

    /// Calls `each` with this thread's tiles of all streamed chunks, by whole warps: a lane without a tile
    /// gets one that is not valid.
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_streamed_tile`].
    #[inline(always)]
    pub(super) unsafe fn for_each_streamed_tile_by_warp(&self, each: &mut impl FnMut(ThreadTile)) {
        let per_vector = const { K::PER_VEC16 as u32 };
        self.for_each_chunk(ChunkScope::All, |StagedChunk { len, first_index, stage_offset }| {
            // A lane without a tile loads the last vector, so that no condition stands before the loads.
            let last = len - per_vector;
            let load = |at: u32| self.memory.staged_keys.load16(stage_offset + at);
            let is_left = |at: u32| {
                if const { Self::CHUNK_HAS_WHOLE_TILES } {
                    // All threads stay for a whole chunk, which saves registers: few chunks are short.
                    at < const { RadixSharedMemory::<K, T>::CHUNK_KEYS }
                } else {
                    at - thread::lane() * per_vector < len
                }
            };
            let mut at = thread::index() * per_vector;
            while is_left(at) {
                let second = at + const { Self::KEYS_PER_ROW };
                let is_full = const { vectors_per_tile::<K>() > 1 } && second < len;
                let (at_one, at_two) = (at.min(last), second.min(last));
                let second_vector =
                    if const { vectors_per_tile::<K>() > 1 } { load(at_two) } else { Vec16([0; 4]) };
                let (is_valid, first_vector) = (at < len, load(at_one));
                let stage_index_bias = first_index.wrapping_sub(stage_offset);
                let (first_index, second_index) = (first_index + at_one, first_index + at_two);
                each(ThreadTile {
                    first_vector,
                    second_vector,
                    is_full,
                    is_valid,
                    first_index,
                    second_index,
                    stage_index_bias,
                });
                if const { Self::ONE_TILE_PER_THREAD } {
                    break;
                }
                at += const { vectors_per_tile::<K>() * Self::KEYS_PER_ROW };
            }
        });
    }

    /// Calls `each` with the chunks that a pass over the ring visits, each in its stage.
    ///
    /// # Safety
    ///
    /// As for [`Self::for_each_streamed_tile`].
    #[inline(always)]
    unsafe fn for_each_chunk(&self, visit: ChunkScope, mut each: impl FnMut(StagedChunk)) {
        let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
        let mut pass = RingPass::begin(self, visit);
        while let Some(chunk) = pass.current_chunk() {
            let stage = pass.wait_for_chunk(self);
            let number = chunk * chunk_keys;
            let len = chunk_keys.min(self.chunk_key_count() - number);
            each(StagedChunk {
                len,
                first_index: self.first_index + number,
                stage_offset: stage * chunk_keys,
            });
            pass.advance(self);
        }
        pass.end(self);
    }

    /// Whether a chunk is a whole number of tiles for every thread.
    const CHUNK_HAS_WHOLE_TILES: bool =
        RadixSharedMemory::<K, T>::CHUNK_KEYS.is_multiple_of(vectors_per_tile::<K>() * Self::KEYS_PER_ROW);

    /// Whether a chunk is one tile of two vectors for every thread.
    const ONE_TILE_PER_THREAD: bool =
        vectors_per_tile::<K>() == 2 && RadixSharedMemory::<K, T>::CHUNK_KEYS == 2 * Self::KEYS_PER_ROW;

    /// Loads the vector whose first key is number `at`, from its stage or, if it has none, from global
    /// memory.
    #[inline(always)]
    fn load_vector(&self, segment: &Segment<'p, K>, at: u32) -> Vec16 {
        if at < self.resident_keys {
            self.memory.staged_keys.load16(at)
        } else {
            self.load_global_vector(segment, at)
        }
    }

    /// Loads the vector whose first key is number `at` from global memory.
    #[inline(always)]
    fn load_global_vector(&self, segment: &Segment<'p, K>, at: u32) -> Vec16 {
        if segment.is_contiguous() {
            segment.keys().load16_once(u64::from(self.first_index + at))
        } else {
            Vec16::from_fn(|lane| segment.load_key(self.first_index + at + lane as u32))
        }
    }

    /// Calls `each` with this thread's tiles of the keys `from..to`, by their number.
    #[inline(always)]
    fn for_each_tile_between(
        &self,
        from: u32,
        to: u32,
        each: &mut impl FnMut(ThreadTile),
        load: impl Fn(u32) -> Vec16,
    ) {
        let per_vector = K::PER_VEC16 as u32;
        let mut at = from + thread::index() * per_vector;
        while at < to {
            let second = at + const { Self::KEYS_PER_ROW };
            let is_full = const { vectors_per_tile::<K>() > 1 } && second < to;
            let first_vector = load(at);
            let second_vector = if is_full { load(second) } else { Vec16([0; 4]) };
            each(ThreadTile {
                first_vector,
                second_vector,
                is_full,
                is_valid: true,
                first_index: self.first_index + at,
                second_index: self.first_index + second,
                stage_index_bias: self.first_index,
            });
            at += const { vectors_per_tile::<K>() * Self::KEYS_PER_ROW };
        }
    }
}
