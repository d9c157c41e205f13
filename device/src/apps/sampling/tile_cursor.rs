//! Maps the [tiles](super::tile) of a long row to threads, and iterates over a subset of a thread's tiles.
//!
//! The row is cut into pieces of 256 tokens, which a warp covers with one tile per lane. The pieces go to the
//! warps round-robin: first to warp 0 of each block of the [group], then to warp 1 of each block, and so on.
//! Every block therefore gets an equal portion of every part of the vocabulary.

use super::tile::{ITEMS_PER_TILE, TOKENS_PER_WARP_TILE};
use super::{THREADS, group};
use crate::arch::thread::WARP_SIZE;
use crate::arch::warp::{self, FULL_MASK};
use crate::primitives::rematerialize;

/// A bitmask of a thread's tiles, in which the highest bit is the first tile. If a thread has more than 32
/// tiles, tile `i` shares its bit with tile `i + 32`. [`TileBitmask::MAX`] flags all tiles.
pub(super) type TileBitmask = u32;

/// Returns the first token of this thread's first tile.
#[inline(always)]
pub(super) fn thread_first_token() -> u32 {
    // `rematerialize::thread_index` is the thread's index, hidden from the optimiser to save registers.
    let (warp, lane) = (rematerialize::thread_index() / WARP_SIZE, rematerialize::thread_index() % WARP_SIZE);
    (warp * group::width() + group::rank()) * TOKENS_PER_WARP_TILE + lane
}

/// Returns the distance, in tokens, between consecutive tiles of a thread.
#[inline(always)]
pub(super) fn tile_stride() -> u32 {
    group::width() * THREADS * ITEMS_PER_TILE
}

/// Returns `tiles`, or the mask of all tiles if the warp's lanes have more than 32 tiles flagged in total.
/// Lanes that are at different tiles make uncoalesced loads, so skipping tiles pays off only if few remain.
///
/// # Safety
///
/// The whole warp must call this together.
#[inline(always)]
pub(super) unsafe fn all_tiles_if_dense(tiles: TileBitmask) -> TileBitmask {
    if warp::reduce_add(FULL_MASK, tiles.count_ones()) > WARP_SIZE { TileBitmask::MAX } else { tiles }
}

/// A cursor over the tiles that a [`TileBitmask`] flags. Each lane skips its own unflagged tiles, so the
/// lanes of a warp wait for their loads together even if they need different tiles.
#[derive(Clone, Copy)]
pub(super) struct TileCursor {
    tiles: TileBitmask,
    /// The position of the current tile among all of this thread's tiles.
    tile_index: u32,
    /// The first token of the current tile. If no tile is flagged, it is past the end of any row.
    pub(super) first_token: u32,
}

impl TileCursor {
    /// Creates a cursor at the first flagged tile.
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

    /// Returns a cursor at the next flagged tile.
    #[inline(always)]
    pub(super) fn next(self) -> Self {
        // The rotation moves the next tile's bit to the top, and wraps around after every 32 tiles.
        let steps = self.tiles.rotate_left(self.tile_index + 1).leading_zeros() + 1;
        Self {
            tile_index: self.tile_index + steps,
            first_token: self.first_token + steps * tile_stride(),
            ..self
        }
    }

    /// Returns the current tile's bit in a [`TileBitmask`].
    #[inline(always)]
    pub(super) const fn tile_bit(self) -> TileBitmask {
        // `wrapping_shr` takes the index modulo 32, so tile `i + 32` gets the bit of tile `i`.
        (1u32 << (TileBitmask::BITS - 1)).wrapping_shr(self.tile_index)
    }
}
