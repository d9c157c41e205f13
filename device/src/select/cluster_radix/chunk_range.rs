//! The portion of a segment that one block works on: a contiguous range of chunks and, at the ends of the
//! segment, a few *edge keys*.
//!
//! In a contiguous segment, a chunk is loaded by one bulk copy, so it starts and ends at an aligned address.
//! The edge keys are the keys before the segment's first aligned address (the *head*) and after its last one
//! (the *tail*). Each edge key is loaded once, by one thread. In a strided segment, the only edge keys are
//! the last few, which do not fill a vector.
//!
//! A *stage* is a buffer for one chunk in shared memory. Either the first chunks stay in the stages, and
//! their keys are *resident*, or all chunks are *streamed* through the stages, which then form a
//! [*ring*](super::ring). A [*sweep*](super::sweep) is one loop of the block over its keys.

use super::memory::RadixSharedMemory;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{Vec16, opaque, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::partition::{ClusterPartition, SegmentSplit};

/// The keys that one block works on.
///
/// A key's *position* counts from the start of the block's first chunk, so its index in the segment is
/// `first_index + position`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkRange<'p, K: Key, T> {
    /// The segment. To save registers, some of its fields are reloaded from shared memory, so access it
    /// through [`Self::segment`].
    base_segment: Segment<'p, K>,
    pub(super) key_order: KeyOrder<K>,
    pub(super) memory: RadixSharedMemory<K, T>,
    /// The index in the segment of the first key of this block's first chunk.
    pub(super) first_index: u32,
    /// The number of keys that stay in shared memory for the whole kernel. It is 0 if chunks are streamed.
    pub(super) resident_keys: u32,
    /// The number of keys in this block's chunks that do not stay in shared memory. Each sweep loads them
    /// from global memory, or through the ring if chunks are streamed.
    pub(super) nonresident_keys: u32,
    /// The number of head keys in the low 16 bits, and of tail keys in the high 16 bits. Packing them saves a
    /// register.
    packed_edge_counts: u32,
}

impl<'p, K: Key, T: RadixTuning> ChunkRange<'p, K, T> {
    /// Creates the range of block `rank`, to which `partition` must have assigned work. Loads the block's
    /// edge keys, but no chunks.
    #[inline(always)]
    pub(super) fn new(
        segment: &Segment<'p, K>,
        split: &SegmentSplit,
        partition: &ClusterPartition,
        rank: u32,
        key_order: KeyOrder<K>,
        memory: RadixSharedMemory<K, T>,
    ) -> Self {
        let chunk_keys = const { RadixSharedMemory::<K, T>::CHUNK_KEYS };
        let keys_per_vector = K::PER_VEC16 as u32;
        let block_chunks = partition.chunks_of(rank);
        let first_index = split.head_keys + block_chunks.first_chunk * chunk_keys;
        // Only the last chunk of a segment can be short, and the block that owns that chunk also owns the
        // tail. `split.bulk_keys` is the number of keys in all chunks of the segment.
        let keys_to_end = split.head_keys + split.bulk_keys - first_index;
        let key_count = if block_chunks.owns_tail {
            keys_to_end
        } else {
            keys_to_end.min(block_chunks.chunks * chunk_keys)
        };
        // In a strided segment, the last few keys may not fill a vector. They are treated as tail keys.
        let vector_keys = key_count & !(keys_per_vector - 1);
        let resident_keys =
            if const { T::STREAMS_CHUNKS } { 0 } else { vector_keys.min(memory.staged_keys.len()) };
        let head_count = if block_chunks.owns_head { split.head_keys } else { 0 };
        let tail_count = key_count - vector_keys + if block_chunks.owns_tail { split.tail_keys } else { 0 };
        let range = Self {
            base_segment: *segment,
            key_order,
            memory,
            first_index,
            resident_keys,
            nonresident_keys: vector_keys - resident_keys,
            packed_edge_counts: head_count | tail_count << 16,
        };
        // A thread only reads the edge key that it has stored itself, so no barrier is needed.
        if let Some(index) = range.edge_index() {
            memory.edge_keys.store(thread::index(), segment.load_key(index));
        }
        range
    }

    /// Returns the segment, reloaded from shared memory. Thread 0 must have stored it there before a block
    /// barrier, as it does in [`load::start`](super::load::start).
    #[inline(always)]
    pub(super) fn segment(&self) -> Segment<'p, K> {
        self.base_segment.load_from_shared(self.memory.segment_words()).0
    }

    #[inline(always)]
    pub(super) fn flags(&self) -> Flags {
        self.base_segment.flags()
    }

    /// Returns the number of keys in this block's chunks, which excludes the edge keys.
    #[inline(always)]
    pub(super) fn chunk_key_count(&self) -> u32 {
        self.resident_keys + self.nonresident_keys
    }

    /// Returns a copy of this range whose `first_index`, `nonresident_keys` and `memory` have passed through
    /// [`opaque`]. The compiler therefore cannot hoist values that are computed from these fields out of a
    /// loop.
    #[inline(always)]
    pub(super) fn opaque(&self) -> Self {
        Self {
            first_index: opaque(self.first_index),
            nonresident_keys: opaque(self.nonresident_keys),
            memory: self.memory.opaque(),
            ..*self
        }
    }

    /// Returns the index of this block's first key, including the edge keys.
    #[inline(always)]
    pub(super) fn start_index(&self) -> u32 {
        self.first_index - self.head_key_count()
    }

    /// Returns the index just past this block's last key, including the edge keys.
    #[inline(always)]
    pub(super) fn end_index(&self) -> u32 {
        self.first_index + self.chunk_key_count() + self.tail_key_count()
    }

    #[inline(always)]
    fn head_key_count(&self) -> u32 {
        self.packed_edge_counts & 0xffff
    }

    #[inline(always)]
    fn tail_key_count(&self) -> u32 {
        self.packed_edge_counts >> 16
    }

    /// Returns the index of this thread's edge key, if it has one.
    #[inline(always)]
    fn edge_index(&self) -> Option<u32> {
        let thread_index = thread::index();
        if thread_index < self.head_key_count() {
            Some(self.first_index - self.head_key_count() + thread_index)
        } else if thread_index - self.head_key_count() < self.tail_key_count() {
            Some(self.first_index + self.chunk_key_count() + (thread_index - self.head_key_count()))
        } else {
            None
        }
    }

    /// Returns this thread's edge key and the key's index, if the thread has an edge key.
    #[inline(always)]
    pub(super) fn edge_item(&self) -> Option<(K, u32)> {
        self.edge_index().map(|index| (self.memory.edge_keys.load(thread::index()), index))
    }

    /// Loads the key at `index` in the segment, which must belong to this block. The key comes from shared
    /// memory if it is known to be in a stage, and from global memory otherwise.
    #[inline(always)]
    pub(super) fn load_key(&self, index: u32) -> K {
        let position = index.wrapping_sub(self.first_index);
        let is_staged = if const { T::STREAMS_CHUNKS } {
            // If the range does not fit in the ring, it is not known here which chunks are currently in a
            // stage.
            position < self.chunk_key_count() && self.chunk_key_count() <= self.memory.staged_keys.len()
        } else {
            position < self.resident_keys
        };
        if is_staged { self.memory.staged_keys.load(position) } else { self.segment().load_key(index) }
    }

    /// Reloads the key in `slot` of `tile`, which must be the tile that a sweep is currently visiting.
    #[inline(always)]
    pub(super) fn load_tile_key(&self, tile: &ThreadTile, slot: u32) -> K {
        if const { T::STREAMS_CHUNKS } {
            self.staged_key(tile, slot)
        } else {
            self.load_key(tile.key_index::<K>(slot))
        }
    }

    /// Reloads the key in `slot` of `tile` from shared memory. The tile's chunk must be in a stage.
    #[inline(always)]
    pub(super) fn staged_key(&self, tile: &ThreadTile, slot: u32) -> K {
        self.memory.staged_keys.load(tile.key_index::<K>(slot).wrapping_sub(tile.stage_index_bias))
    }

    /// Reloads vector 0 or 1 of `tile` from shared memory. The tile's chunk must be in a stage.
    #[inline(always)]
    pub(super) fn staged_vector(&self, tile: &ThreadTile, vector: u32) -> Vec16 {
        let first_index = if vector == 0 { tile.first_index } else { tile.second_index };
        self.memory.staged_keys.load16(first_index.wrapping_sub(tile.stage_index_bias))
    }

    /// Stores a candidate in `slot` of the candidate buffer. Does nothing if `slot` is past the end.
    #[inline(always)]
    pub(super) fn store_candidate(&self, slot: u32, index: u32, key: K) {
        let memory = self.memory;
        if slot < memory.candidate_indices.len() {
            memory.candidate_indices.store(slot, index);
            memory.candidate_keys.store(slot, key);
        }
    }
}
