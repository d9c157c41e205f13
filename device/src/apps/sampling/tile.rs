//! The logits that a thread loads at once, or something about each of them.

use crate::arch::thread::WARP_SIZE;
use core::hint::select_unpredictable;

/// The items of a tile. They lie a warp's width apart.
pub(super) const ITEMS_PER_TILE: u32 = 8;

/// The adjacent tokens that the tiles of a warp's lanes have together.
pub(super) const TOKENS_PER_WARP_TILE: u32 = ITEMS_PER_TILE * WARP_SIZE;

pub(super) type LogitTile<T = f32> = [T; ITEMS_PER_TILE as usize];

/// A bit for each item of a tile.
pub(super) type TileItemMask = u32;

/// The marks of the items for which `bit` gives 1, and not 0.
#[inline(always)]
pub(super) fn item_mask_where<T: Copy>(tile: LogitTile<T>, bit: impl Fn(T) -> u32) -> TileItemMask {
    tile.iter().rev().fold(0, |marks, &item| 2 * marks + bit(item))
}

/// Calls `each` with the marked items and their numbers. If these are few, that is faster than a branch for
/// each item: the lanes of a warp work on theirs together, wherever they lie in their tiles.
#[inline(always)]
pub(super) fn for_each_flagged<T: Copy>(
    [a, b, c, d, e, f, g, h]: LogitTile<T>,
    mut marks: TileItemMask,
    mut each: impl FnMut(T, u32),
) {
    while marks != 0 {
        let number = marks.trailing_zeros();
        marks &= marks - 1;
        // An index would move the tile to local memory.
        let pick = |bit: u32, low: T, high: T| select_unpredictable(number & bit == 0, low, high);
        each(pick(4, pick(2, pick(1, a, b), pick(1, c, d)), pick(2, pick(1, e, f), pick(1, g, h))), number);
    }
}
