//! The tile shape of the kernel that transposes interleaved segments, such as columns, into contiguous rows.

use super::word_bytes;
use crate::key_order::KeyWidth;

/// The tile that one block of the transpose kernel copies: [`height`](Self::height) keys from each of
/// [`width`](Self::width) adjacent segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TransposeTile {
    /// Log2 of the number of segments in the tile. That number divides [`THREADS`](Self::THREADS).
    pub width_log2: u32,
    /// Number of keys that the tile takes from each segment.
    pub height: u32,
    /// 2^31 / `height`, rounded up, so that the kernel can multiply instead of dividing by `height`.
    pub height_reciprocal: u32,
    /// Distance between consecutive segments in shared memory, in keys. A key takes 4 bytes there, or 8 if it
    /// has 64 bits.
    pub pitch: u32,
}

impl TransposeTile {
    /// Threads per block.
    pub const THREADS: u32 = 256;
    /// Maximum number of keys that a thread copies. All of their loads are in flight at once.
    pub const MAX_KEYS_PER_THREAD: u32 = 16;
    const MAX_KEYS: u32 = Self::THREADS * Self::MAX_KEYS_PER_THREAD;
    /// The side of a square tile. For every key width, this many keys fill a whole number of the 32-byte
    /// sectors in which the GPU transfers memory.
    const SQUARE_SIDE: u32 = Self::MAX_KEYS.isqrt();

    /// Chooses the tile for segments of `length` keys, where `inner_size` segments are interleaved in memory.
    /// `length` must be at least 1.
    #[must_use]
    pub fn new(length: u32, inner_size: u32) -> Self {
        // A short segment goes into the tile whole, so that the tile's output is one contiguous range. If
        // only a few segments are interleaved, the tile takes correspondingly more keys from each.
        let max_height = Self::MAX_KEYS / inner_size.min(Self::SQUARE_SIDE).next_power_of_two();
        let height = if length <= 2 * Self::SQUARE_SIDE { length } else { length.min(max_height) };
        let width_log2 = (Self::MAX_KEYS / height).min(Self::THREADS).ilog2();
        // With this pitch, the 32 keys that a warp has loaded are stored to 32 different banks. In a tile of
        // at least 32 segments, those keys belong to 32 segments, so any odd pitch works. In a narrower tile,
        // each segment has `32 >> width_log2` of them, so the segments must start that many banks apart.
        let pitch =
            if width_log2 >= 5 { height | 1 } else { height.next_multiple_of(32) + (32 >> width_log2) };
        Self { width_log2, height, height_reciprocal: (1u32 << 31).div_ceil(height), pitch }
    }

    /// Returns the number of segments in the tile.
    #[must_use]
    #[inline(always)]
    pub const fn width(self) -> u32 {
        1u32.wrapping_shl(self.width_log2)
    }

    /// Returns the index of the segment and the index of the key within it, for a position in the tile. The
    /// positions count all keys of the tile's first segment, then those of the second, and so on.
    #[must_use]
    #[inline(always)]
    pub const fn segment_and_key(self, position: u32) -> (u32, u32) {
        // This is `position / height`, computed as `position * height_reciprocal / 2^31`. Doubling `position`
        // makes the result the high word of a 32-bit multiplication.
        let segment = (((position << 1) as u64 * self.height_reciprocal as u64) >> 32) as u32;
        (segment, position - segment * self.height)
    }

    /// Returns the dynamic shared memory per block, in bytes.
    #[must_use]
    pub const fn shared_bytes(self, key_width: KeyWidth) -> u32 {
        // `word_bytes` is 4, or 8 for 64-bit keys.
        self.width() * self.pitch * word_bytes(key_width)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiles_fit_in_a_block_and_map_positions_correctly() {
        for (length, inner_size) in
            (1..=4200).flat_map(|length| [2, 3, 8, 17, 64, 5000].map(|inner_size| (length, inner_size)))
        {
            let tile = TransposeTile::new(length, inner_size);
            let (width, height) = (tile.width(), tile.height);
            assert!(width <= 256 && width * height <= 4096 && height <= length.min(tile.pitch), "{tile:?}");
            // Every GPU provides 48 KiB per block without an opt-in.
            assert!(tile.shared_bytes(KeyWidth::W64) <= 48 << 10, "{tile:?}");
            for position in [0, height - 1, height, width * height - 1, 4095] {
                assert_eq!(
                    tile.segment_and_key(position),
                    (position / height, position % height),
                    "{tile:?}"
                );
            }
        }
    }

    #[test]
    fn tile_shape_adapts_to_the_segments() {
        let width_and_height = |length, inner_size| {
            let tile = TransposeTile::new(length, inner_size);
            (tile.width(), tile.height)
        };
        assert_eq!(
            [width_and_height(4096, 4096), width_and_height(19, 1 << 19), width_and_height(1_000_000, 8)],
            [(64, 64), (128, 19), (8, 512)]
        );
    }
}
