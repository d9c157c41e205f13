//! Where the tiles of a thread lie in a long row. The warps of a group take turns, so all blocks get their
//! share of every part of the vocabulary.

use super::tile::{ITEMS_PER_TILE, TOKENS_PER_WARP_TILE};
use super::{THREADS, group};
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::rematerialize;

/// A bit for each of a thread's tiles, from the highest down; beyond 32 tiles they share the bits.
pub(super) type TileBitmask = u32;

/// The first token of this thread's first tile.
#[inline(always)]
pub(super) fn thread_first_token() -> u32 {
    let (warp, lane) = (rematerialize::thread_index() / WARP_SIZE, rematerialize::thread_index() % WARP_SIZE);
    (warp * group::width() + group::rank()) * TOKENS_PER_WARP_TILE + lane
}

/// The tokens from a tile of a thread to its next.
#[inline(always)]
pub(super) fn tile_stride() -> u32 {
    group::width() * THREADS * ITEMS_PER_TILE
}

/// A thread's tiles, or all if the lanes of its warp have many. Lanes that are at different tiles use
/// only a word of what each of their loads transfers.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
pub(super) unsafe fn all_tiles_if_dense(tiles: TileBitmask) -> TileBitmask {
    if warp::reduce_add(FULL_MASK, tiles.count_ones()) > WARP_SIZE { TileBitmask::MAX } else { tiles }
}

/// One of some [`TileBitmask`]. Each lane of a warp skips the others for itself, so that all wait for their few
/// tiles together.
#[derive(Clone, Copy)]
pub(super) struct TileCursor {
    tiles: TileBitmask,
    tile_index: u32,
    /// The first token of the tile. Without any tiles it lies behind every row.
    pub(super) first_token: u32,
}

impl TileCursor {
    /// At the first of them.
    #[inline(always)]
    pub(super) fn new(tiles: TileBitmask) -> Self {
        let tile_index = tiles.leading_zeros();
        Self {
            tiles,
            tile_index,
            first_token: if tiles == 0 {
                u32::MAX
            } else {
                thread_first_token() + tile_index * tile_stride()
            },
        }
    }

    /// At the next.
    #[inline(always)]
    pub(super) fn next(self) -> Self {
        let steps = self.tiles.rotate_left(self.tile_index + 1).leading_zeros() + 1;
        Self {
            tile_index: self.tile_index + steps,
            first_token: self.first_token + steps * tile_stride(),
            ..self
        }
    }

    /// The bit of the tile.
    #[inline(always)]
    pub(super) const fn tile_bit(self) -> TileBitmask {
        (1u32 << (TileBitmask::BITS - 1)).wrapping_shr(self.tile_index)
    }
}
