//! The part of a segment that one block works on: a contiguous range of chunks, and at the ends of the
//! segment a few *edge keys*.
//!
//! One bulk copy can load a chunk, so it starts and ends at an aligned address. The edge keys are those
//! before the first aligned address of the segment and after the last. They are loaded once, by one thread
//! each. The loops over the keys are in [`sweep`](super::sweep).

use super::memory::Memory;
use super::tile::ThreadTile;
use super::tuning::Tuning;
use crate::arch::{Vec16, opaque, thread};
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::Flags;
use cluster_topk_abi::partition::{ClusterPartition, SegmentSplit};

/// A block's keys. *Number* n is the n-th key of its chunks, of index `first + n` in the segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkRange<'p, K: Key, T> {
    /// The segment, as far as it is not kept in shared memory to save registers: see [`Self::segment`].
    base: Segment<'p, K>,
    pub(super) key_order: KeyOrder<K>,
    pub(super) memory: Memory<K, T>,
    /// The index of the first chunk's first key.
    pub(super) first: u32,
    /// The number of keys that stay in stages: none if chunks are streamed.
    pub(super) resident: u32,
    /// The number of the other keys in chunks. Passes load them from global memory, or stream them through
    /// the ring if chunks are streamed.
    pub(super) overflow: u32,
    /// The numbers of edge keys, in one register: low half before the chunks, high half after them.
    edges: u32,
}

impl<'p, K: Key, T: Tuning> ChunkRange<'p, K, T> {
    /// The keys of block `rank`, which is not idle. Loads its edge keys, and nothing else yet.
    #[inline(always)]
    pub(super) fn of(
        segment: &Segment<'p, K>,
        split: &SegmentSplit,
        partition: &ClusterPartition,
        rank: u32,
        key_order: KeyOrder<K>,
        memory: Memory<K, T>,
    ) -> Self {
        let chunk_keys = const { Memory::<K, T>::CHUNK_KEYS };
        let per_vector = K::PER_VEC16 as u32;
        let own = partition.chunks_of(rank);
        let first = split.head_keys + own.first_chunk * chunk_keys;
        // Only the last chunk of a segment can be short, and the block that has it has the tail, too.
        let behind = split.head_keys + split.bulk_keys - first;
        let keys = if own.tail { behind } else { behind.min(own.chunks * chunk_keys) };
        // Keys that are not adjacent in memory can leave a remainder that fills no vector. It joins the edge
        // keys.
        let vectors = keys & !(per_vector - 1);
        let resident = if const { T::STREAMS } { 0 } else { vectors.min(memory.staged.len()) };
        let head = if own.head { split.head_keys } else { 0 };
        let tail = keys - vectors + if own.tail { split.tail_keys } else { 0 };
        let range = Self {
            base: *segment,
            key_order,
            memory,
            first,
            resident,
            overflow: vectors - resident,
            edges: head | tail << 16,
        };
        // A thread reads its own edge key only, so no barrier is needed.
        if let Some(index) = range.edge_index() {
            memory.edges.store(thread::index(), segment.load_key(index));
        }
        range
    }

    /// The segment. After the block barrier in [`load::start`](super::load::start).
    #[inline(always)]
    pub(super) fn segment(&self) -> Segment<'p, K> {
        self.base.load(self.memory.segment()).0
    }

    /// The flags of the call.
    #[inline(always)]
    pub(super) fn flags(&self) -> Flags {
        self.base.flags()
    }

    /// The number of keys in chunks.
    #[inline(always)]
    pub(super) fn keys(&self) -> u32 {
        self.resident + self.overflow
    }

    /// The same range, of which the compiler knows nothing.
    #[inline(always)]
    pub(super) fn opaque(&self) -> Self {
        Self {
            first: opaque(self.first),
            overflow: opaque(self.overflow),
            memory: self.memory.opaque(),
            ..*self
        }
    }

    /// The index of this block's first key, edge keys included.
    #[inline(always)]
    pub(super) fn begin(&self) -> u32 {
        self.first - self.head()
    }

    /// The index after this block's last key, edge keys included.
    #[inline(always)]
    pub(super) fn end(&self) -> u32 {
        self.first + self.keys() + self.tail()
    }

    #[inline(always)]
    fn head(&self) -> u32 {
        self.edges & 0xffff
    }

    #[inline(always)]
    fn tail(&self) -> u32 {
        self.edges >> 16
    }

    /// The index of this thread's edge key, if it has one.
    #[inline(always)]
    fn edge_index(&self) -> Option<u32> {
        let at = thread::index();
        if at < self.head() {
            Some(self.first - self.head() + at)
        } else if at - self.head() < self.tail() {
            Some(self.first + self.keys() + (at - self.head()))
        } else {
            None
        }
    }

    /// This thread's edge key and its index, if it has one.
    #[inline(always)]
    pub(super) fn edge(&self) -> Option<(K, u32)> {
        self.edge_index().map(|index| (self.memory.edges.load(thread::index()), index))
    }

    /// Key `index` of this block's: from its stage if it is there, else from global memory.
    #[inline(always)]
    pub(super) fn key(&self, index: u32) -> K {
        let at = index.wrapping_sub(self.first);
        let is_staged = if const { T::STREAMS } {
            // Which chunks a ring holds that is smaller than the range is not known here.
            at < self.keys() && self.keys() <= self.memory.staged.len()
        } else {
            at < self.resident
        };
        if is_staged { self.memory.staged.load(at) } else { self.segment().load_key(index) }
    }

    /// Key `number` of the tile that a loop over the keys is at.
    #[inline(always)]
    pub(super) fn key_of(&self, tile: &ThreadTile, number: u32) -> K {
        if const { T::STREAMS } { self.staged_key(tile, number) } else { self.key(tile.index::<K>(number)) }
    }

    /// Key `number` of a tile whose keys are in a stage.
    #[inline(always)]
    pub(super) fn staged_key(&self, tile: &ThreadTile, number: u32) -> K {
        self.memory.staged.load(tile.index::<K>(number).wrapping_sub(tile.shift))
    }

    /// Vector `number`, 0 or 1, of a tile whose keys are in a stage.
    #[inline(always)]
    pub(super) fn staged_vector(&self, tile: &ThreadTile, number: u32) -> Vec16 {
        let first = if number == 0 { tile.first } else { tile.second };
        self.memory.staged.load16(first.wrapping_sub(tile.shift))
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
