//! The candidates: the keys of a block that pass the bound. The [search for large k](super::large_k) has no
//! bound, so its candidates are the keys in the bucket of the k-th key.
//!
//! A block copies its candidates and their indices to the *candidate buffer* in shared memory. Later passes
//! read this buffer instead of all keys. If a block has more candidates than its buffer can hold, that block
//! continues to read all of its keys.

use super::chunk_range::ChunkRange;
use super::group::RadixGroup;
use super::memory::state_word;
use super::ring::ChunkScope;
use super::tile::ThreadTile;
use super::tuning::RadixTuning;
use crate::arch::{block, opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;

/// The keys that a block still has to consider: either its candidate buffer, or all of its keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixCandidates<'s, 'p, K: Key, T> {
    pub(super) range: &'s ChunkRange<'p, K, T>,
    /// The number of candidates in the buffer, or `None` if all keys of `range` count as candidates.
    buffered_count: Option<u32>,
}

impl<'s, 'p, K: Key, T: RadixTuning> RadixCandidates<'s, 'p, K, T> {
    /// Treats every key of `range` as a candidate, without using the buffer.
    #[inline(always)]
    pub(super) fn from_all_keys(range: &'s ChunkRange<'p, K, T>) -> Self {
        Self { range, buffered_count: None }
    }

    /// Copies each key whose ordered key is at most `bound` to the candidate buffer. Ends with a block
    /// barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, at most once, and under the conditions of
    /// [`ChunkRange::for_each_tile`].
    #[inline(always)]
    pub(super) unsafe fn collect_within_bound(range: &'s ChunkRange<'p, K, T>, bound: K::Ordered) -> Self {
        // A key's value in the total order is cheaper to compute than its ordered key, so convert the bound
        // to that order.
        let bound = range.key_order.total_order_limit(bound);
        let candidate_mask = |tile: &ThreadTile| {
            let mut mask = 0u32;
            tile.for_each_key(|key, tile_slot| {
                mask |= if range.key_order.total_order(key) <= bound { 1 << tile_slot } else { 0 };
            });
            mask
        };
        // Registers cannot be indexed by a run-time value, so each candidate is reloaded from shared memory.
        let mut add_staged = |tile: ThreadTile| {
            let mut remaining_mask = candidate_mask(&tile);
            if remaining_mask != 0 {
                // One atomic operation claims the slots for all candidates of the tile.
                let mut slot = claim_slots(range, remaining_mask.count_ones());
                while remaining_mask != 0 {
                    let tile_slot = remaining_mask.trailing_zeros();
                    let index = tile.key_index::<K>(tile_slot);
                    range.store_candidate(slot, index, range.staged_key(&tile, tile_slot));
                    remaining_mask &= remaining_mask - 1;
                    slot += 1;
                }
            }
        };
        if const { T::STREAMS_CHUNKS } {
            range.for_each_streamed_tile_unrolled(ChunkScope::All, &mut add_staged);
        } else {
            range.for_each_resident_tile(0, range.resident_keys, &mut add_staged);
        }
        // The nonresident keys are not in shared memory, so an unrolled loop tests each key's bit instead of
        // reloading the candidates.
        range.for_each_nonresident_tile(&mut |tile: ThreadTile| {
            let mask = candidate_mask(&tile);
            if mask != 0 {
                let mut slot = claim_slots(range, mask.count_ones());
                tile.for_each_key(|key, tile_slot| {
                    if mask & (1 << tile_slot) != 0 {
                        range.store_candidate(slot, tile.key_index::<K>(tile_slot), key);
                        slot += 1;
                    }
                });
            }
        });
        if let Some((key, index)) = range.edge_item()
            && range.key_order.total_order(key) <= bound
        {
            range.store_candidate(claim_slots(range, 1), index, key);
        }
        block::sync();
        Self::from_buffer(range)
    }

    /// Returns the candidates that have been stored in the buffer, or all keys if the buffer has overflowed.
    /// A block barrier must separate this call from the stores.
    #[inline(always)]
    pub(super) fn from_buffer(range: &'s ChunkRange<'p, K, T>) -> Self {
        let count = range.memory.state.load(state_word::CANDIDATE_COUNT);
        Self { range, buffered_count: (count <= range.memory.candidate_indices.len()).then_some(count) }
    }

    /// Returns the number of candidates in the buffer, or `None` if all keys count as candidates.
    #[inline(always)]
    pub(super) fn buffered_count(&self) -> Option<u32> {
        self.buffered_count
    }

    /// Returns the key and the index of the candidate in `slot` of the buffer.
    #[inline(always)]
    pub(super) fn item(&self, slot: u32) -> (K, u32) {
        let memory = self.range.memory;
        (memory.candidate_keys.load(slot), memory.candidate_indices.load(slot))
    }

    /// Calls `visit(key, index)` for this thread's portion of the `count` candidates in the buffer.
    #[inline(always)]
    pub(super) fn for_each_buffered(&self, count: u32, mut visit: impl FnMut(K, u32)) {
        for slot in strided(thread::index(), count, T::POLICY.threads_per_block) {
            let (key, index) = self.item(slot);
            visit(key, index);
        }
    }

    /// Calls `action(key, index)` for each of this thread's candidates that satisfies `predicate`. Use this
    /// for an `action` that rarely runs, and that is too large to be inlined for every key of a tile.
    ///
    /// # Safety
    ///
    /// The conditions of [`ChunkRange::for_each_tile`] apply.
    #[inline(always)]
    pub(super) unsafe fn for_each_matching(
        &self,
        predicate: impl Fn(K) -> bool,
        mut action: impl FnMut(K, u32),
    ) {
        if let Some(count) = self.buffered_count {
            self.for_each_buffered(count, |key, index| {
                if predicate(key) {
                    action(key, index);
                }
            });
            return;
        }
        let range = self.range;
        let mut visit_tile = |tile: ThreadTile| {
            let mut matches = 0u32;
            tile.for_each_key(|key, tile_slot| matches |= if predicate(key) { 1 << tile_slot } else { 0 });
            while matches != 0 {
                let tile_slot = matches.trailing_zeros();
                action(range.load_tile_key(&tile, tile_slot), tile.key_index::<K>(tile_slot));
                matches &= matches - 1;
            }
        };
        range.for_each_tile(&mut visit_tile);
        if let Some((key, index)) = range.edge_item()
            && predicate(key)
        {
            action(key, index);
        }
    }

    /// Counts this thread's candidates in the block's histogram. `bucket_of(key, index)` returns a
    /// candidate's bucket, or [`RadixGroup::DISCARD_BUCKET`] to ignore the candidate.
    ///
    /// The loop over a tile has no branch per key. It computes all buckets of the tile before it increments
    /// any of them, so that no atomic operation waits for another.
    ///
    /// # Safety
    ///
    /// The conditions of [`ChunkRange::for_each_tile`] apply.
    #[inline(always)]
    pub(super) unsafe fn add_to_histogram(
        &self,
        group: &RadixGroup<K, T>,
        bucket_of: impl Fn(K, u32) -> u32,
    ) {
        if let Some(count) = self.buffered_count {
            self.for_each_buffered(count, |key, index| {
                let bucket = bucket_of(key, index);
                if bucket != const { RadixGroup::<K, T>::DISCARD_BUCKET } {
                    group.increment_bucket(bucket);
                }
            });
            return;
        }
        let mut count_tile = |tile: ThreadTile| {
            let mut buckets = [0; ThreadTile::MAX_KEYS];
            tile.for_each_key_branchless(|key, tile_slot, is_valid| {
                let bucket = bucket_of(key, tile.key_index::<K>(tile_slot));
                // Without `opaque`, the compiler would increment the bucket right here, behind a branch.
                buckets[tile_slot as usize] =
                    opaque(if is_valid { bucket } else { const { RadixGroup::<K, T>::DISCARD_BUCKET } });
            });
            for &bucket in &buckets[..const { ThreadTile::keys_per_tile::<K>() }] {
                group.increment_bucket(bucket);
            }
        };
        self.range.for_each_tile(&mut count_tile);
        if let Some((key, index)) = self.range.edge_item() {
            group.increment_bucket(bucket_of(key, index));
        }
    }
}

/// Claims the next `count` slots of the candidate buffer, and returns the first. The slots may be past the
/// end of the buffer.
#[inline(always)]
fn claim_slots<K: Key, T: RadixTuning>(range: &ChunkRange<'_, K, T>, count: u32) -> u32 {
    range.memory.state.fetch_add(state_word::CANDIDATE_COUNT, count)
}
