//! A thread tile: the one or two 16-byte vectors of keys that one thread has in registers at a time. The best
//! key of a tile is its *delegate*, from which [`bound`](super::bound) computes a bound on the k-th key.

use crate::arch::Vec16;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::partition::keys_per_delegate;

/// The vectors of a full tile: one or two.
pub(super) const fn vectors_per_tile<K: Key>() -> u32 {
    keys_per_delegate(K::WIDTH) / K::PER_VEC16 as u32
}

/// A thread's tile.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadTile {
    pub(super) first_vector: Vec16,
    /// The second vector, if the tile `is_full`; else any.
    pub(super) second_vector: Vec16,
    pub(super) is_full: bool,
    /// The index of the first vector's first key.
    pub(super) first_index: u32,
    /// The index of the second vector's first key.
    pub(super) second_index: u32,
    /// Whether the tile has keys. A lane without any still takes part in the warp's operations, with the
    /// keys of another lane.
    pub(super) is_valid: bool,
    /// The difference between a key's index and its place in the stages, if it is in one.
    pub(super) stage_index_bias: u32,
}

impl ThreadTile {
    /// The most keys that a tile can have.
    pub(super) const MAX_KEYS: usize = 16;

    /// The keys of a full tile.
    pub(super) const fn keys_per_tile<K: Key>() -> usize {
        let keys = vectors_per_tile::<K>() as usize * K::PER_VEC16;
        assert!(keys <= Self::MAX_KEYS);
        keys
    }

    /// Calls `each` with every key and its number in the tile.
    #[inline(always)]
    pub(super) fn for_each_key<K: Key>(&self, mut each: impl FnMut(K, u32)) {
        for lane in 0..K::PER_VEC16 {
            each(self.first_vector.get(lane), lane as u32);
        }
        if self.is_full {
            for lane in 0..K::PER_VEC16 {
                each(self.second_vector.get(lane), (lane + K::PER_VEC16) as u32);
            }
        }
    }

    /// Calls `each` with every key that a full tile has, its number, and whether this tile has it: without a
    /// branch.
    #[inline(always)]
    pub(super) fn for_each_key_branchless<K: Key>(&self, mut each: impl FnMut(K, u32, bool)) {
        for lane in 0..K::PER_VEC16 {
            each(self.first_vector.get(lane), lane as u32, true);
        }
        if const { vectors_per_tile::<K>() > 1 } {
            for lane in 0..K::PER_VEC16 {
                each(self.second_vector.get(lane), (lane + K::PER_VEC16) as u32, self.is_full);
            }
        }
    }

    /// The numbers of the keys that the tile has, as a bit mask.
    #[inline(always)]
    pub(super) fn valid_mask<K: Key>(&self) -> u32 {
        let (all, one) = const { ((1 << Self::keys_per_tile::<K>()) - 1, (1 << K::PER_VEC16) - 1) };
        if !self.is_valid {
            0
        } else if self.is_full {
            all
        } else {
            one
        }
    }

    /// The index of key `number`.
    #[inline(always)]
    pub(super) fn key_index<K: Key>(&self, number: u32) -> u32 {
        let per_vector = K::PER_VEC16 as u32;
        if number < per_vector {
            self.first_index + number
        } else {
            self.second_index + (number - per_vector)
        }
    }
}
