//! A *thread tile*: the one or two 16-byte vectors of keys that a thread holds in registers at a time. The
//! number of a key within the tile is its *slot*. The best key of a tile is the tile's *delegate*, and
//! [`bound`](super::bound) uses the delegates to bound the k-th key.

use crate::arch::Vec16;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::partition::keys_per_delegate;

/// Returns the number of vectors in a full tile, which is 1 or 2 depending on the key width.
pub(super) const fn vectors_per_tile<K: Key>() -> u32 {
    keys_per_delegate(K::WIDTH) / K::PER_VEC16 as u32
}

/// The one or two vectors of keys that a thread holds in registers, with their indices. The two vectors are
/// not adjacent in the segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadTile {
    pub(super) first_vector: Vec16,
    /// The second vector. Its contents are arbitrary unless `has_second_vector` is true.
    pub(super) second_vector: Vec16,
    pub(super) has_second_vector: bool,
    /// The index in the segment of the first key of `first_vector`.
    pub(super) first_index: u32,
    /// The index in the segment of the first key of `second_vector`.
    pub(super) second_index: u32,
    /// Whether the tile has any keys. It can be false only in a sweep by whole warps. There, a lane without
    /// keys must still take part in warp-wide operations, so it gets an invalid tile that repeats the keys of
    /// another thread.
    pub(super) is_valid: bool,
    /// If the tile was loaded from shared memory, subtracting this from a key's index gives the key's offset
    /// in [`staged_keys`](super::memory::RadixSharedMemory::staged_keys).
    pub(super) stage_index_bias: u32,
}

impl ThreadTile {
    /// The maximum of [`Self::keys_per_tile`] over all key widths.
    pub(super) const MAX_KEYS: usize = 16;

    /// Returns the number of keys in a full tile.
    pub(super) const fn keys_per_tile<K: Key>() -> usize {
        let keys = vectors_per_tile::<K>() as usize * K::PER_VEC16;
        assert!(keys <= Self::MAX_KEYS);
        keys
    }

    /// Calls `visit(key, slot)` for each key of the tile, without checking [`Self::is_valid`].
    #[inline(always)]
    pub(super) fn for_each_key<K: Key>(&self, mut visit: impl FnMut(K, u32)) {
        for i in 0..K::PER_VEC16 {
            visit(self.first_vector.get(i), i as u32);
        }
        if self.has_second_vector {
            for i in 0..K::PER_VEC16 {
                visit(self.second_vector.get(i), (i + K::PER_VEC16) as u32);
            }
        }
    }

    /// Calls `visit(key, slot, is_present)` for each slot of a full tile, without branching. `is_present` is
    /// false for the slots of a missing second vector.
    #[inline(always)]
    pub(super) fn for_each_key_branchless<K: Key>(&self, mut visit: impl FnMut(K, u32, bool)) {
        for i in 0..K::PER_VEC16 {
            visit(self.first_vector.get(i), i as u32, true);
        }
        if const { vectors_per_tile::<K>() > 1 } {
            for i in 0..K::PER_VEC16 {
                visit(self.second_vector.get(i), (i + K::PER_VEC16) as u32, self.has_second_vector);
            }
        }
    }

    /// Returns a bitmask of the slots that hold a key.
    #[inline(always)]
    pub(super) fn valid_mask<K: Key>(&self) -> u32 {
        let (full_mask, first_vector_mask) =
            const { ((1 << Self::keys_per_tile::<K>()) - 1, (1 << K::PER_VEC16) - 1) };
        if !self.is_valid {
            0
        } else if self.has_second_vector {
            full_mask
        } else {
            first_vector_mask
        }
    }

    /// Returns the index in the segment of the key in `slot`.
    #[inline(always)]
    pub(super) fn key_index<K: Key>(&self, slot: u32) -> u32 {
        let keys_per_vector = K::PER_VEC16 as u32;
        if slot < keys_per_vector {
            self.first_index + slot
        } else {
            self.second_index + (slot - keys_per_vector)
        }
    }
}
