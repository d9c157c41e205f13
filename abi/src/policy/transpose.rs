//! The kernel that copies segments which lie side by side to rows.

use super::word_bytes;
use crate::key_order::KeyWidth;

/// What a block of that kernel copies: [`height`](Self::height) keys of each of [`width`](Self::width)
/// neighbouring segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TransposeTile {
    /// The binary logarithm of the width, which divides the threads.
    pub width_log2: u32,
    /// The keys of each segment.
    pub height: u32,
    /// 2^31 / the height, rounded up.
    pub height_reciprocal: u32,
    /// Words of shared memory from a segment to the next. A key has a word.
    pub pitch: u32,
}

impl TransposeTile {
    /// The threads of a block.
    pub const THREADS: u32 = 256;
    /// The most keys of a thread. Their loads are all in flight together.
    pub const MAX_KEYS_PER_THREAD: u32 = 16;
    const MAX_KEYS: u32 = Self::THREADS * Self::MAX_KEYS_PER_THREAD;
    /// The side of a square tile. So many keys of any width are whole sectors of 32 bytes.
    const SQUARE_SIDE: u32 = Self::MAX_KEYS.isqrt();

    /// The tile for segments of `length` keys, at least 1, of which `inner` lie side by side.
    #[must_use]
    pub fn new(length: u32, inner: u32) -> Self {
        // Short segments are taken whole, so that a tile's rows are one run. Few segments get a tall tile.
        let tallest = Self::MAX_KEYS / inner.min(Self::SQUARE_SIDE).next_power_of_two();
        let height = if length <= 2 * Self::SQUARE_SIDE { length } else { length.min(tallest) };
        let width_log2 = (Self::MAX_KEYS / height).min(Self::THREADS).ilog2();
        // The segments and keys that a warp has loaded then go to 32 different banks.
        let pitch =
            if width_log2 >= 5 { height | 1 } else { height.next_multiple_of(32) + (32 >> width_log2) };
        Self { width_log2, height, height_reciprocal: (1u32 << 31).div_ceil(height), pitch }
    }

    /// Its segments.
    #[must_use]
    #[inline(always)]
    pub const fn width(self) -> u32 {
        1u32.wrapping_shl(self.width_log2)
    }

    /// The segment and the key that have this place, if the tile's segments lie one behind the other.
    #[must_use]
    #[inline(always)]
    pub const fn segment_and_key(self, place: u32) -> (u32, u32) {
        let segment = (((place << 1) as u64 * self.height_reciprocal as u64) >> 32) as u32;
        (segment, place - segment * self.height)
    }

    /// The dynamic shared memory of a block.
    #[must_use]
    pub const fn shared_bytes(self, keys: KeyWidth) -> u32 {
        self.width() * self.pitch * word_bytes(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tile_fits_a_block_and_finds_its_places() {
        for (length, inner) in
            (1..=4200).flat_map(|length| [2, 3, 8, 17, 64, 5000].map(|inner| (length, inner)))
        {
            let tile = TransposeTile::new(length, inner);
            let (width, height) = (tile.width(), tile.height);
            assert!(width <= 256 && width * height <= 4096 && height <= length.min(tile.pitch), "{tile:?}");
            // Every GPU gives a block so much.
            assert!(tile.shared_bytes(KeyWidth::W64) <= 48 << 10, "{tile:?}");
            for place in [0, height - 1, height, width * height - 1, 4095] {
                assert_eq!(tile.segment_and_key(place), (place / height, place % height), "{tile:?}");
            }
        }
    }

    #[test]
    fn a_tile_fits_its_shape() {
        let sides = |length, inner| {
            let tile = TransposeTile::new(length, inner);
            (tile.width(), tile.height)
        };
        assert_eq!(
            [sides(4096, 4096), sides(19, 1 << 19), sides(1_000_000, 8)],
            [(64, 64), (128, 19), (8, 512)]
        );
    }
}
