//! Where the tiles of a thread lie in a long row. The warps of a group take turns, so all blocks get their
//! share of every part of the vocabulary.

use super::tile::{TILE, WARP_TILE};
use super::{THREADS, group};
use crate::arch::thread::WARP;
use crate::arch::warp::{self, ALL};
use crate::primitives::afresh;

/// A bit for each of a thread's tiles, from the highest down; beyond 32 tiles they share the bits.
pub(super) type Tiles = u32;

/// The first token of this thread's first tile.
#[inline(always)]
pub(super) fn first_token() -> u32 {
    let (warp, lane) = (afresh::thread_index() / WARP, afresh::thread_index() % WARP);
    (warp * group::width() + group::rank()) * WARP_TILE + lane
}

/// The tokens from a tile of a thread to its next.
#[inline(always)]
pub(super) fn tile_step() -> u32 {
    group::width() * THREADS * TILE
}

/// A thread's tiles, or all if the lanes of its warp have many. Lanes that are at different tiles use
/// only a word of what each of their loads transfers.
///
/// # Safety
///
/// The whole warp calls it together.
#[inline(always)]
pub(super) unsafe fn aligned(tiles: Tiles) -> Tiles {
    if warp::reduce_add(ALL, tiles.count_ones()) > WARP { Tiles::MAX } else { tiles }
}

/// One of some [`Tiles`]. Each lane of a warp skips the others for itself, so that all wait for their few
/// tiles together.
#[derive(Clone, Copy)]
pub(super) struct Walk {
    tiles: Tiles,
    number: u32,
    /// The first token of the tile. Without any tiles it lies behind every row.
    pub(super) first: u32,
}

impl Walk {
    /// At the first of them.
    #[inline(always)]
    pub(super) fn new(tiles: Tiles) -> Self {
        let number = tiles.leading_zeros();
        Self {
            tiles,
            number,
            first: if tiles == 0 { u32::MAX } else { first_token() + number * tile_step() },
        }
    }

    /// At the next.
    #[inline(always)]
    pub(super) fn next(self) -> Self {
        let steps = self.tiles.rotate_left(self.number + 1).leading_zeros() + 1;
        Self { number: self.number + steps, first: self.first + steps * tile_step(), ..self }
    }

    /// The bit of the tile.
    #[inline(always)]
    pub(super) const fn bit(self) -> Tiles {
        (1u32 << (Tiles::BITS - 1)).wrapping_shr(self.number)
    }
}
