//! Tiles: the eight logits that a thread loads at once, and bitmasks that flag some of them.

use crate::arch::thread::WARP_SIZE;
use core::hint::select_unpredictable;

/// The number of logits in a tile. Consecutive items of a tile are [`WARP_SIZE`] tokens apart.
pub(super) const ITEMS_PER_TILE: u32 = 8;

/// The number of consecutive tokens that a warp covers when each lane loads one tile.
pub(super) const TOKENS_PER_WARP_TILE: u32 = ITEMS_PER_TILE * WARP_SIZE;

/// The logits of a tile, or one value of type `T` for each of them.
pub(super) type LogitTile<T = f32> = [T; ITEMS_PER_TILE as usize];

/// A bitmask in which bit `i` flags item `i` of a tile.
pub(super) type TileItemMask = u32;

/// Returns the bitmask of the items for which `bit` returns 1. `bit` must return 0 or 1.
#[inline(always)]
pub(super) fn item_mask_where<T: Copy>(tile: LogitTile<T>, bit: impl Fn(T) -> u32) -> TileItemMask {
    tile.iter().rev().fold(0, |item_mask, &item| 2 * item_mask + bit(item))
}

/// Calls `visit` with the value and the index of each item that `item_mask` flags.
///
/// If few items are flagged, this is faster than a branch per item, because the lanes of a warp process their
/// flagged items together even if those items have different indices.
#[inline(always)]
pub(super) fn for_each_flagged<T: Copy>(
    [a, b, c, d, e, f, g, h]: LogitTile<T>,
    mut item_mask: TileItemMask,
    mut visit: impl FnMut(T, u32),
) {
    while item_mask != 0 {
        let index = item_mask.trailing_zeros();
        item_mask &= item_mask - 1;
        // Indexing with a runtime value would move the tile from registers to local memory.
        // `pick` selects by one bit of `index`, so three levels of picks select one of the eight items.
        let pick = |bit: u32, low: T, high: T| select_unpredictable(index & bit == 0, low, high);
        visit(pick(4, pick(2, pick(1, a, b), pick(1, c, d)), pick(2, pick(1, e, f), pick(1, g, h))), index);
    }
}
