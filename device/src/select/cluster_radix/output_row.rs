//! Writes a warp's selected items to consecutive offsets of the output row. It has two loops: one is faster
//! if many keys of the warp are selected, the other if few are.

use super::chunk_range::ChunkRange;
use super::tile::{ThreadTile, vectors_per_tile};
use super::tuning::RadixTuning;
use crate::arch::warp;
use crate::output::writer::KeyIndexRow;
use crate::primitives::ordered_key::Key;

/// An output row of keys and 32-bit indices.
#[derive(Clone, Copy, Debug)]
pub(super) struct WarpRowWriter<K: Key> {
    pub(super) row: KeyIndexRow<K>,
    /// The number of its items.
    pub(super) len: u32,
}

/// [`WarpRowWriter::store_dense`] is taken if more than this many of 32 keys are selected: it was faster for a
/// quarter, and slower for an eighth.
const MAX_SPARSE_KEYS_PER_32: u32 = 7;

impl<K: Key> WarpRowWriter<K> {
    /// Writes the keys of a warp's tiles whose bits are set in `selected`, `count` in all of the warp, to
    /// offsets from `first` on.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together, with the same `first` and `count`.
    #[inline(always)]
    pub(super) unsafe fn store<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        selected: u32,
        first: u32,
        count: u32,
    ) {
        if count > const { MAX_SPARSE_KEYS_PER_32 * ThreadTile::keys_per_tile::<K>() as u32 } {
            // SAFETY: the branch is the same for all of the warp.
            unsafe { self.store_dense(range, tile, selected, first) };
        } else {
            self.store_sparse(range, tile, selected, first);
        }
    }

    /// Writes key 0 of all lanes, then key 1, and so on.
    ///
    /// # Safety
    ///
    /// As for [`Self::store`].
    #[inline(always)]
    unsafe fn store_dense<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        selected: u32,
        mut first: u32,
    ) {
        let per_vector = K::PER_VEC16 as u32;
        for vector in 0..const { vectors_per_tile::<K>() } {
            // The keys are loaded again, since the registers of a whole tile are needed before.
            let keys = range.staged_vector(tile, vector);
            for lane in 0..per_vector {
                let number = vector * per_vector + lane;
                let is_selected = selected >> number & 1 != 0;
                let lanes = warp::ballot(warp::FULL_MASK, is_selected);
                let offset = first + (lanes & warp::lanes_below()).count_ones();
                first += lanes.count_ones();
                if is_selected {
                    self.store_one(offset, tile.key_index::<K>(number), keys.get::<K>(lane as usize));
                }
            }
        }
    }

    /// Writes the first selected key of each lane, then the second, until no lane has another.
    ///
    /// # Safety
    ///
    /// As for [`Self::store`].
    #[inline(always)]
    unsafe fn store_sparse<T: RadixTuning>(
        &self,
        range: &ChunkRange<'_, K, T>,
        tile: &ThreadTile,
        mut selected: u32,
        mut first: u32,
    ) {
        while let Some(offset) = next_lane_offset(selected, &mut first) {
            if selected != 0 {
                let number = selected.trailing_zeros();
                selected &= selected - 1;
                self.store_one(offset, tile.key_index::<K>(number), range.staged_key(tile, number));
            }
        }
    }

    /// Writes an item, if the row has the offset.
    #[inline(always)]
    fn store_one(&self, offset: u32, index: u32, key: K) {
        if offset < self.len {
            self.row.write(offset, index, key);
        }
    }
}

/// The offset for this lane's next item, if it has any in `left`; `None` if no lane of the warp has. Lanes
/// get consecutive offsets from `first` on, which moves past them.
///
/// # Safety
///
/// All lanes of the warp call it together, with the same `first`.
#[inline(always)]
pub(super) unsafe fn next_lane_offset(left: u32, first: &mut u32) -> Option<u32> {
    let lanes = warp::ballot(warp::FULL_MASK, left != 0);
    let offset = *first + (lanes & warp::lanes_below()).count_ones();
    *first += lanes.count_ones();
    (lanes != 0).then_some(offset)
}
