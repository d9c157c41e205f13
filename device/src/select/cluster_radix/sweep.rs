//! Loops over a block's keys, one [tile](super::tile) at a time: over *resident* keys, which stay in shared
//! memory, over *overflow* keys, which the threads load from global memory in every pass, and over all keys,
//! if they are streamed through the [ring](super::ring).

use super::chunk_range::ChunkRange;
use super::memory::Memory;
use super::ring::{RingPass, Visit};
use super::tile::{ThreadTile, tile_vectors};
use super::tuning::Tuning;
use crate::arch::{Vec16, bulk, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::segment::Segment;

/// Tiles that a thread visits before it checks again whether it may stop.
const TILES_PER_CHECK: u32 = 4;

/// Rows that are prefetched ahead of the one that is loaded. A row is one vector for each thread of the
/// block.
const PREFETCHED_ROWS: u32 = 16;

/// A chunk of the ring in its stage.
struct Chunk {
    /// The number of its keys: whole vectors, at least one.
    len: u32,
    /// The index of its first key.
    first: u32,
    /// The place of its first key in the stages.
    place: u32,
}

impl<'p, K: Key, T: Tuning> ChunkRange<'p, K, T> {
    /// Calls `each` with this thread's tiles of the resident keys `from..to`, by their number, multiples of a
    /// vector.
    #[inline(always)]
    pub(super) fn each_resident(&self, from: u32, to: u32, each: &mut impl FnMut(ThreadTile)) {
        self.each_tile_between(from, to, each, |at| self.memory.staged.load16(at));
    }

    /// Calls `each` with this thread's tiles of the keys that have no stage, unless chunks are streamed.
    #[inline(always)]
    pub(super) fn each_overflow(&self, each: &mut impl FnMut(ThreadTile)) {
        if const { !T::STREAMS } && self.overflow > 0 {
            let segment = self.segment();
            self.each_tile_between(self.resident, self.keys(), each, |at| {
                // The first thread's vector begins a row.
                if thread::index() == 0 {
                    self.prefetch(&segment, at + const { PREFETCHED_ROWS * Self::ROW }, const { Self::ROW });
                }
                self.load(&segment, at)
            });
        }
    }

    /// Prefetches the first keys that have no stage yet. One thread.
    #[inline(always)]
    pub(super) fn prefetch_overflow(&self, segment: &Segment<'p, K>) {
        let behind = if const { T::STREAMS } { self.memory.staged.len() } else { self.resident };
        self.prefetch(segment, behind, const { PREFETCHED_ROWS * Self::ROW });
    }

    /// Keys of a row: one vector for each thread.
    const ROW: u32 = Memory::<K, T>::THREADS * K::PER_VEC16 as u32;

    /// Prefetches up to `len` keys from number `at` on to the L2 cache. One thread.
    #[inline(always)]
    fn prefetch(&self, segment: &Segment<'p, K>, at: u32, len: u32) {
        let end = self.keys();
        if at < end && segment.is_contiguous() {
            let from = segment.keys().slice(u64::from(self.first + at), len.min(end - at).into());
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
    /// followed the last such pass. Unless chunks are streamed, [`load::wait`](super::load::wait) has
    /// returned for every batch.
    #[inline(always)]
    pub(super) unsafe fn each_tile(&self, each: &mut impl FnMut(ThreadTile)) {
        if const { T::STREAMS } {
            self.each_streamed(Visit::All, each);
        } else {
            let (segment, end) = (self.segment(), self.keys());
            self.each_tile_between(0, end, each, |at| self.vector(&segment, at));
        }
    }

    /// [`Self::each_tile`] that a thread leaves early once it is `done`. If chunks are streamed it never
    /// does, since a stage is filled again only when every thread has read it.
    ///
    /// # Safety
    ///
    /// As for [`Self::each_tile`], and no such pass follows.
    #[inline(always)]
    pub(super) unsafe fn each_tile_until(&self, done: impl Fn() -> bool, each: &mut impl FnMut(ThreadTile)) {
        if const { T::STREAMS } {
            self.each_streamed(Visit::All, each);
        } else {
            let step = const { TILES_PER_CHECK * tile_vectors::<K>() * Self::ROW };
            let (segment, mut from) = (self.segment(), 0);
            while from < self.keys() && !done() {
                let to = self.keys().min(from + step);
                self.each_tile_between(from, to, each, |at| self.vector(&segment, at));
                from = to;
            }
        }
    }

    /// Calls `each` with this thread's tiles of the chunks that a pass over the ring visits.
    ///
    /// # Safety
    ///
    /// As for [`Self::each_tile`]; chunks are streamed.
    #[inline(always)]
    unsafe fn each_streamed(&self, visit: Visit, each: &mut impl FnMut(ThreadTile)) {
        self.stream::<false>(visit, each);
    }

    /// [`Self::each_streamed`] with code of its own for full chunks, which has no conditions. This is faster,
    /// but has a second copy of `each`.
    ///
    /// # Safety
    ///
    /// As for [`Self::each_streamed`].
    #[inline(always)]
    pub(super) unsafe fn each_streamed_unrolled(&self, visit: Visit, each: &mut impl FnMut(ThreadTile)) {
        self.stream::<true>(visit, each);
    }

    /// [`Self::each_streamed_unrolled`] or [`Self::each_streamed`].
    ///
    /// # Safety
    ///
    /// As for [`Self::each_streamed`].
    #[inline(always)]
    unsafe fn stream<const UNROLLED: bool>(&self, visit: Visit, each: &mut impl FnMut(ThreadTile)) {
        let own = thread::index() * const { K::PER_VEC16 as u32 };
        self.each_chunk(visit, |Chunk { len, first, place }| {
            let load = |at: u32| self.memory.staged.load16(place + at);
            let shift = first.wrapping_sub(place);
            let tile = |at: u32, one, two, is_full| {
                let second = first + at + const { Self::ROW };
                ThreadTile { one, two, is_full, is_valid: true, first: first + at, second, shift }
            };
            if const { UNROLLED && Self::TILE_IS_CHUNK } && len == const { Memory::<K, T>::CHUNK_KEYS } {
                // No condition on the second vector, so that it is loaded beside the first.
                each(tile(own, load(own), load(own + const { Self::ROW }), true));
            } else {
                let mut at = own;
                while at < len {
                    let second = at + const { Self::ROW };
                    let is_full = const { tile_vectors::<K>() > 1 } && second < len;
                    let one = load(at);
                    let two = if is_full { load(second) } else { Vec16([0; 4]) };
                    each(tile(at, one, two, is_full));
                    at += const { tile_vectors::<K>() * Self::ROW };
                }
            }
        });
    }

    /// Calls `each` with this thread's tiles of all streamed chunks, by whole warps: a lane without a tile
    /// gets one that is not valid.
    ///
    /// # Safety
    ///
    /// As for [`Self::each_streamed`].
    #[inline(always)]
    pub(super) unsafe fn each_streamed_by_warps(&self, each: &mut impl FnMut(ThreadTile)) {
        let per_vector = const { K::PER_VEC16 as u32 };
        self.each_chunk(Visit::All, |Chunk { len, first, place }| {
            // A lane without a tile loads the last vector, so that no condition stands before the loads.
            let last = len - per_vector;
            let load = |at: u32| self.memory.staged.load16(place + at);
            let is_left = |at: u32| {
                if const { Self::CHUNK_IS_TILES } {
                    // All threads stay for a whole chunk, which saves registers: few chunks are short.
                    at < const { Memory::<K, T>::CHUNK_KEYS }
                } else {
                    at - thread::lane() * per_vector < len
                }
            };
            let mut at = thread::index() * per_vector;
            while is_left(at) {
                let second = at + const { Self::ROW };
                let is_full = const { tile_vectors::<K>() > 1 } && second < len;
                let (at_one, at_two) = (at.min(last), second.min(last));
                let two = if const { tile_vectors::<K>() > 1 } { load(at_two) } else { Vec16([0; 4]) };
                let (is_valid, one) = (at < len, load(at_one));
                let shift = first.wrapping_sub(place);
                let (first, second) = (first + at_one, first + at_two);
                each(ThreadTile { one, two, is_full, is_valid, first, second, shift });
                if const { Self::TILE_IS_CHUNK } {
                    break;
                }
                at += const { tile_vectors::<K>() * Self::ROW };
            }
        });
    }

    /// Calls `each` with the chunks that a pass over the ring visits, each in its stage.
    ///
    /// # Safety
    ///
    /// As for [`Self::each_streamed`].
    #[inline(always)]
    unsafe fn each_chunk(&self, visit: Visit, mut each: impl FnMut(Chunk)) {
        let chunk_keys = const { Memory::<K, T>::CHUNK_KEYS };
        let mut pass = RingPass::begin(self, visit);
        while let Some(chunk) = pass.chunk() {
            let stage = pass.wait(self);
            let number = chunk * chunk_keys;
            let len = chunk_keys.min(self.keys() - number);
            each(Chunk { len, first: self.first + number, place: stage * chunk_keys });
            pass.advance(self);
        }
        pass.end(self);
    }

    /// Whether a chunk is a whole number of tiles for every thread.
    const CHUNK_IS_TILES: bool = Memory::<K, T>::CHUNK_KEYS.is_multiple_of(tile_vectors::<K>() * Self::ROW);

    /// Whether a chunk is one tile of two vectors for every thread.
    const TILE_IS_CHUNK: bool = tile_vectors::<K>() == 2 && Memory::<K, T>::CHUNK_KEYS == 2 * Self::ROW;

    /// Loads the vector whose first key is number `at`, from its stage or, if it has none, from global
    /// memory.
    #[inline(always)]
    fn vector(&self, segment: &Segment<'p, K>, at: u32) -> Vec16 {
        if at < self.resident { self.memory.staged.load16(at) } else { self.load(segment, at) }
    }

    /// Loads the vector whose first key is number `at` from global memory.
    #[inline(always)]
    fn load(&self, segment: &Segment<'p, K>, at: u32) -> Vec16 {
        if segment.is_contiguous() {
            segment.keys().load16_once(u64::from(self.first + at))
        } else {
            Vec16::gather(|lane| segment.load_key(self.first + at + lane as u32))
        }
    }

    /// Calls `each` with this thread's tiles of the keys `from..to`, by their number.
    #[inline(always)]
    fn each_tile_between(
        &self,
        from: u32,
        to: u32,
        each: &mut impl FnMut(ThreadTile),
        load: impl Fn(u32) -> Vec16,
    ) {
        let per_vector = K::PER_VEC16 as u32;
        let mut at = from + thread::index() * per_vector;
        while at < to {
            let second = at + const { Self::ROW };
            let is_full = const { tile_vectors::<K>() > 1 } && second < to;
            let one = load(at);
            let two = if is_full { load(second) } else { Vec16([0; 4]) };
            each(ThreadTile {
                one,
                two,
                is_full,
                is_valid: true,
                first: self.first + at,
                second: self.first + second,
                shift: self.first,
            });
            at += const { tile_vectors::<K>() * Self::ROW };
        }
    }
}
