//! The part of a segment that one block works on: a contiguous range of chunks, and at the ends of the
//! segment a few *edge keys*.
//!
//! One bulk copy can load a chunk, so it starts and ends at an aligned address. The edge keys are those
//! before the first aligned address of the segment and after the last. They are loaded once, by one thread
//! each. The loops over the keys are in [`sweep`](super::sweep).

use super::memory::RadixSharedMemory;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{Vec16, opaque, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::partition::{ClusterPartition, SegmentSplit};

/// A block's keys. *Number* n is the n-th key of its chunks, of index `first + n` in the segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkRange<'p, K: Key, T> {
    /// The segment, as far as it is not kept in shared memory to save registers: see [`Self::segment`].
    base_segment: Segment<'p, K>,
    pub(super) key_order: KeyOrder<K>,
    pub(super) memory: RadixSharedMemory<K, T>,
    /// The index of the first chunk's first key.
    pub(super) first_index: u32,
    /// The number of keys that stay in stages: none if chunks are streamed.
    pub(super) resident_keys: u32,
    /// The number of the other keys in chunks. Passes load them from global memory, or stream them through
    /// the ring if chunks are streamed.
    pub(super) nonresident_keys: u32,
    /// The numbers of edge keys, in one register: low half before the chunks, high half after them.
    packed_edge_counts: u32,
}

impl<'p, K: Key, T: RadixTuning> ChunkRange<'p, K, T> {
    /// The keys of block `rank`, which is not idle. Loads its edge keys, and nothing else yet.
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
        let per_vector = K::PER_VEC16 as u32;
        let own = partition.chunks_of(rank);
        let first_index = split.head_keys + own.first_chunk * chunk_keys;
        // Only the last chunk of a segment can be short, and the block that has it has the tail, too.
        let behind = split.head_keys + split.bulk_keys - first_index;
        let keys = if own.owns_tail { behind } else { behind.min(own.chunks * chunk_keys) };
        // Keys that are not adjacent in memory can leave a remainder that fills no vector. It joins the edge
        // keys.
        let vectors = keys & !(per_vector - 1);
        let resident_keys =
            if const { T::STREAMS_CHUNKS } { 0 } else { vectors.min(memory.staged_keys.len()) };
        let head = if own.owns_head { split.head_keys } else { 0 };
        let tail = keys - vectors + if own.owns_tail { split.tail_keys } else { 0 };
        let range = Self {
            base_segment: *segment,
            key_order,
            memory,
            first_index,
            resident_keys,
            nonresident_keys: vectors - resident_keys,
            packed_edge_counts: head | tail << 16,
        };
        // A thread reads its own edge key only, so no barrier is needed.
        if let Some(index) = range.edge_index() {
            memory.edge_keys.store(thread::index(), segment.load_key(index));
        }
        range
    }

    /// The segment. After the block barrier in [`load::start`](super::load::start).
    #[inline(always)]
    pub(super) fn segment(&self) -> Segment<'p, K> {
        self.base_segment.load_from_shared(self.memory.segment_words()).0
    }

    /// The flags of the call.
    #[inline(always)]
    pub(super) fn flags(&self) -> Flags {
        self.base_segment.flags()
    }

    /// The number of keys in chunks.
    #[inline(always)]
    pub(super) fn chunk_key_count(&self) -> u32 {
        self.resident_keys + self.nonresident_keys
    }

    /// The same range, of which the compiler knows nothing.
    #[inline(always)]
    pub(super) fn opaque(&self) -> Self {
        Self {
            first_index: opaque(self.first_index),
            nonresident_keys: opaque(self.nonresident_keys),
            memory: self.memory.opaque(),
            ..*self
        }
    }

    /// The index of this block's first key, edge keys included.
    #[inline(always)]
    pub(super) fn start_index(&self) -> u32 {
        self.first_index - self.head_key_count()
    }

    /// The index after this block's last key, edge keys included.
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

    /// The index of this thread's edge key, if it has one.
    #[inline(always)]
    fn edge_index(&self) -> Option<u32> {
        let at = thread::index();
        if at < self.head_key_count() {
            Some(self.first_index - self.head_key_count() + at)
        } else if at - self.head_key_count() < self.tail_key_count() {
            Some(self.first_index + self.chunk_key_count() + (at - self.head_key_count()))
        } else {
            None
        }
    }

    /// This thread's edge key and its index, if it has one.
    #[inline(always)]
    pub(super) fn edge_item(&self) -> Option<(K, u32)> {
        self.edge_index().map(|index| (self.memory.edge_keys.load(thread::index()), index))
    }

    /// Key `index` of this block's: from its stage if it is there, else from global memory.
    #[inline(always)]
    pub(super) fn load_key(&self, index: u32) -> K {
        let at = index.wrapping_sub(self.first_index);
        let is_staged = if const { T::STREAMS_CHUNKS } {
            // Which chunks a ring holds that is smaller than the range is not known here.
            at < self.chunk_key_count() && self.chunk_key_count() <= self.memory.staged_keys.len()
        } else {
            at < self.resident_keys
        };
        if is_staged { self.memory.staged_keys.load(at) } else { self.segment().load_key(index) }
    }

    /// Key `number` of the tile that a loop over the keys is at.
    #[inline(always)]
    pub(super) fn load_tile_key(&self, tile: &ThreadTile, number: u32) -> K {
        if const { T::STREAMS_CHUNKS } {
            self.staged_key(tile, number)
        } else {
            self.load_key(tile.key_index::<K>(number))
        }
    }

    /// Key `number` of a tile whose keys are in a stage.
    #[inline(always)]
    pub(super) fn staged_key(&self, tile: &ThreadTile, number: u32) -> K {
        self.memory.staged_keys.load(tile.key_index::<K>(number).wrapping_sub(tile.stage_index_bias))
    }

    /// Vector `number`, 0 or 1, of a tile whose keys are in a stage.
    #[inline(always)]
    pub(super) fn staged_vector(&self, tile: &ThreadTile, number: u32) -> Vec16 {
        let first = if number == 0 { tile.first_index } else { tile.second_index };
        self.memory.staged_keys.load16(first.wrapping_sub(tile.stage_index_bias))
    }

    /// Stores a candidate at place `at` of the buffer, if the buffer has that.
    #[inline(always)]
    pub(super) fn store_candidate(&self, at: u32, index: u32, key: K) {
        let memory = self.memory;
        if at < memory.candidate_indices.len() {
            memory.candidate_indices.store(at, index);
            memory.candidate_keys.store(at, key);
        }
    }
}
