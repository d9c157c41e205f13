//! Writes a warp's selected items to consecutive offsets of the output row, for
//! [`scatter_by_warps`](super::scatter_by_warps). There are two loops: the *dense* one is faster if many of
//! the warp's keys are selected, and the *sparse* one if few are.

use super::chunk_range::ChunkRange;
use super::tile::{ThreadTile, vectors_per_tile};
use super::tuning::RadixTuning;
use crate::arch::warp;
use crate::output::writer::KeyIndexRow;
use crate::primitives::ordered_key::Key;

/// Writes keys and 32-bit indices to an output row, with coalesced stores by a whole warp.
#[derive(Clone, Copy, Debug)]
pub(super) struct WarpRowWriter<K: Key> {
    /// The addresses of the row's keys and indices.
    pub(super) row: KeyIndexRow<K>,
    /// The number of items in the row. Stores at this offset or beyond are dropped.
    pub(super) len: u32,
}

/// [`WarpRowWriter::store_dense`] is used if more than this many out of every 32 keys are selected. The dense
/// loop is faster when a quarter of the keys are selected, and slower when an eighth are.
const MAX_SPARSE_KEYS_PER_32: u32 = 7;

impl<K: Key> WarpRowWriter<K> {
    /// Writes the selected keys of the warp's tiles to consecutive offsets, starting at `first_offset`.
    /// `tile` is the keys that this lane holds in registers, and `selected_mask` has a bit set for each
    /// selected one. `count` is the number of selected keys in the whole warp.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together, with the same `first_offset` and `count`. The tile's
    /// keys must still be in their stage in shared memory, from which they are reloaded.
    #[inline(always)]
    pub(super) unsafe fn store<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        selected_mask: u32,
        first_offset: u32,
        count: u32,
    ) {
        // The warp has `keys_per_tile` times 32 keys.
        if count > const { MAX_SPARSE_KEYS_PER_32 * ThreadTile::keys_per_tile::<K>() as u32 } {
            // SAFETY: `count` is warp-uniform, so all lanes take this branch.
            unsafe { self.store_dense(range, tile, selected_mask, first_offset) };
        } else {
            self.store_sparse(range, tile, selected_mask, first_offset);
        }
    }

    /// Implements [`Self::store`] for tiles with many selected keys. Iteration `i` writes key `i` of each
    /// lane's tile, in the lanes in which that key is selected.
    ///
    /// # Safety
    ///
    /// The conditions of [`Self::store`] apply, with `next_offset` as the first offset.
    #[inline(always)]
    unsafe fn store_dense<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        selected_mask: u32,
        mut next_offset: u32,
    ) {
        let keys_per_vector = K::PER_VEC16 as u32;
        for vector in 0..const { vectors_per_tile::<K>() } {
            // The keys are reloaded from shared memory, because keeping the whole tile in registers until
            // here would take registers that the preceding code needs.
            let keys = range.staged_vector(tile, vector);
            for i in 0..keys_per_vector {
                let slot = vector * keys_per_vector + i;
                let is_selected = selected_mask >> slot & 1 != 0;
                let writing_lanes = warp::ballot(warp::FULL_MASK, is_selected);
                let offset = next_offset + (writing_lanes & warp::lanes_below()).count_ones();
                next_offset += writing_lanes.count_ones();
                if is_selected {
                    self.store_one(offset, tile.key_index::<K>(slot), keys.get::<K>(i as usize));
                }
            }
        }
    }

    /// Implements [`Self::store`] for tiles with few selected keys. Writes the first selected key of each
    /// lane, then the second, and so on until no lane has any left.
    ///
    /// # Safety
    ///
    /// The conditions of [`Self::store`] apply, with `next_offset` as the first offset.
    #[inline(always)]
    unsafe fn store_sparse<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        mut selected_mask: u32,
        mut next_offset: u32,
    ) {
        while let Some(offset) = next_lane_offset(selected_mask, &mut next_offset) {
            if selected_mask != 0 {
                let slot = selected_mask.trailing_zeros();
                selected_mask &= selected_mask - 1;
                self.store_one(offset, tile.key_index::<K>(slot), range.staged_key(tile, slot));
            }
        }
    }

    /// Writes an item, unless `offset` is past the end of the row.
    #[inline(always)]
    fn store_one(&self, offset: u32, index: u32, key: K) {
        if offset < self.len {
            self.row.write(offset, index, key);
        }
    }
}

/// Assigns consecutive offsets, starting at `next_offset`, to the lanes whose `remaining_mask` is nonzero,
/// and advances `next_offset` past them. Returns this lane's offset, which is meaningful only if the lane's
/// mask is nonzero, or `None` if the masks of all lanes are zero.
///
/// # Safety
///
/// All lanes of the warp must call this together, with the same `next_offset`.
#[inline(always)]
pub(super) unsafe fn next_lane_offset(remaining_mask: u32, next_offset: &mut u32) -> Option<u32> {
    let writing_lanes = warp::ballot(warp::FULL_MASK, remaining_mask != 0);
    let offset = *next_offset + (writing_lanes & warp::lanes_below()).count_ones();
    *next_offset += writing_lanes.count_ones();
    (writing_lanes != 0).then_some(offset)
}
