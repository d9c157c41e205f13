//! The candidates: the keys of a block that are within the bound.
//!
//! A block copies its candidates to a buffer in shared memory, with their indices. Later passes read this
//! buffer instead of all keys. If a block has more candidates than its buffer holds, that block goes on with
//! all of its keys.

use super::chunk_range::ChunkRange;
use super::group::RadixGroup;
use super::memory::state_word;
use super::ring::ChunkScope;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{block, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;

/// The candidates of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixCandidates<'s, 'p, K: Key, T> {
    pub(super) range: &'s ChunkRange<'p, K, T>,
    /// Their number, if they are in the buffer. Otherwise all keys of the range count as candidates.
    buffered_count: Option<u32>,
}

impl<'s, 'p, K: Key, T: RadixTuning> RadixCandidates<'s, 'p, K, T> {
    /// All keys.
    #[inline(always)]
    pub(super) fn from_all_keys(range: &'s ChunkRange<'p, K, T>) -> Self {
        Self { range, buffered_count: None }
    }

    /// Copies the keys whose ordered key is at most `greatest` to the buffer.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once.
    #[inline(always)]
    pub(super) unsafe fn collect_within_bound(range: &'s ChunkRange<'p, K, T>, greatest: K::Ordered) -> Self {
        let greatest = range.key_order.total_order_limit(greatest);
        let within = |tile: &ThreadTile| {
            let mut within = 0u32;
            tile.for_each_key(|key, number| {
                within |= if range.key_order.total_order(key) <= greatest { 1 << number } else { 0 };
            });
            within
        };
        // A tile in registers can only be indexed by constants, so candidates are loaded again from their
        // stage.
        let mut add_staged = |tile: ThreadTile| {
            let mut rest = within(&tile);
            if rest != 0 {
                // One atomic operation for all of them.
                let mut at = claim_slots(range, rest.count_ones());
                while rest != 0 {
                    let number = rest.trailing_zeros();
                    let index = tile.key_index::<K>(number);
                    range.store_candidate(at, index, range.staged_key(&tile, number));
                    rest &= rest - 1;
                    at += 1;
                }
            }
        };
        if const { T::STREAMS_CHUNKS } {
            range.for_each_streamed_tile_unrolled(ChunkScope::All, &mut add_staged);
        } else {
            range.for_each_resident_tile(0, range.resident_keys, &mut add_staged);
        }
        range.for_each_nonresident_tile(&mut |tile: ThreadTile| {
            let within = within(&tile);
            if within != 0 {
                let mut at = claim_slots(range, within.count_ones());
                tile.for_each_key(|key, number| {
                    if within & (1 << number) != 0 {
                        range.store_candidate(at, tile.key_index::<K>(number), key);
                        at += 1;
                    }
                });
            }
        });
        if let Some((key, index)) = range.edge_item()
            && range.key_order.total_order(key) <= greatest
        {
            range.store_candidate(claim_slots(range, 1), index, key);
        }
        block::sync();
        Self::from_buffer(range)
    }

    /// The candidates that have been stored in the buffer, if it had room for all. Any thread, after a
    /// barrier of the block.
    #[inline(always)]
    pub(super) fn from_buffer(range: &'s ChunkRange<'p, K, T>) -> Self {
        let count = range.memory.state.load(state_word::CANDIDATE_COUNT);
        Self { range, buffered_count: (count <= range.memory.candidate_indices.len()).then_some(count) }
    }

    /// The number of candidates in the buffer, if they fit.
    #[inline(always)]
    pub(super) fn buffered_count(&self) -> Option<u32> {
        self.buffered_count
    }

    /// The key and the index of candidate `at` of the buffer.
    #[inline(always)]
    pub(super) fn item(&self, at: u32) -> (K, u32) {
        let memory = self.range.memory;
        (memory.candidate_keys.load(at), memory.candidate_indices.load(at))
    }

    /// Calls `each` with this thread's part of the `count` candidates in the buffer, and their indices.
    #[inline(always)]
    pub(super) fn for_each_buffered(&self, count: u32, mut each: impl FnMut(K, u32)) {
        for at in strided(thread::index(), count, T::POLICY.threads_per_block) {
            let (key, index) = self.item(at);
            each(key, index);
        }
    }

    /// Calls `act` with this thread's part of the candidates that pass `test`, and their indices. For an
    /// `act` that is rare, and too large to be inlined for each key of a tile.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; a barrier of the block has followed the last call.
    #[inline(always)]
    pub(super) unsafe fn for_each_matching(&self, test: impl Fn(K) -> bool, mut act: impl FnMut(K, u32)) {
        if let Some(count) = self.buffered_count {
            self.for_each_buffered(count, |key, index| {
                if test(key) {
                    act(key, index);
                }
            });
            return;
        }
        let range = self.range;
        let mut act_on_tile = |tile: ThreadTile| {
            let mut passed = 0u32;
            tile.for_each_key(|key, number| passed |= if test(key) { 1 << number } else { 0 });
            while passed != 0 {
                let number = passed.trailing_zeros();
                act(range.load_tile_key(&tile, number), tile.key_index::<K>(number));
                passed &= passed - 1;
            }
        };
        range.for_each_tile(&mut act_on_tile);
        if let Some((key, index)) = range.edge_item()
            && test(key)
        {
            act(key, index);
        }
    }

    /// Counts this thread's part of the candidates, each in the bucket that `bucket` gives for its key and
    /// index, or in the [discard bin](RadixGroup::DISCARD_BIN).
    ///
    /// There is no branch for each key, and a tile is counted once all its buckets are known, so that no
    /// atomic operation waits for another.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together; a barrier of the block has followed the last call.
    #[inline(always)]
    pub(super) unsafe fn add_to_histogram(&self, group: &RadixGroup<K, T>, bucket: impl Fn(K, u32) -> u32) {
        if let Some(count) = self.buffered_count {
            self.for_each_buffered(count, |key, index| {
                let bucket = bucket(key, index);
                if bucket != const { RadixGroup::<K, T>::DISCARD_BIN } {
                    group.increment_bucket(bucket);
                }
            });
            return;
        }
        let mut count_tile = |tile: ThreadTile| {
            let mut buckets = [0; ThreadTile::MAX_KEYS];
            tile.for_each_key_branchless(|key, number, is_valid| {
                let bucket = bucket(key, tile.key_index::<K>(number));
                // Opaque, or the compiler would count the key at once, and branch around that.
                buckets[number as usize] =
                    opaque(if is_valid { bucket } else { const { RadixGroup::<K, T>::DISCARD_BIN } });
            });
            for &bucket in &buckets[..const { ThreadTile::keys_per_tile::<K>() }] {
                group.increment_bucket(bucket);
            }
        };
        self.range.for_each_tile(&mut count_tile);
        if let Some((key, index)) = self.range.edge_item() {
            group.increment_bucket(bucket(key, index));
        }
    }
}

/// Claims the next `count` places of the buffer. They may lie beyond its end.
#[inline(always)]
fn claim_slots<K: Key, T: RadixTuning>(range: &ChunkRange<'_, K, T>, count: u32) -> u32 {
    range.memory.state.fetch_add(state_word::CANDIDATE_COUNT, count)
}
