use crate::arith;
use crate::key_order::KeyWidth;

/// The longest segments that one thread block of the baseline covers, holding all keys in registers, and the threads of the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BaselineTile {
    /// The longest segment that a block covers, in keys.
    pub capacity: u32,
    /// Threads per block if there are more segments than blocks of [`threads_if_few`](Self::threads_if_few) threads run at once. With few threads
    /// per block more segments share a multiprocessor, so that some load while others select.
    pub threads: u32,
    /// Threads per block otherwise. More threads finish a segment sooner.
    pub threads_if_few: u32,
}

impl BaselineTile {
    /// Threads that a multiprocessor runs at once, if each has up to 64 registers.
    const RESIDENT_THREADS: u64 = 1024;

    /// Threads per block for `segments` segments on a device of `multiprocessors`.
    #[must_use]
    pub const fn threads_for(self, segments: u32, multiprocessors: u32) -> u32 {
        let all_run = Self::run_at_once(segments, self.threads_if_few, multiprocessors);
        if all_run { self.threads_if_few } else { self.threads }
    }

    /// Whether a block for each of `segments` segments runs at once.
    #[must_use]
    pub const fn has_a_block_each(self, segments: u32, multiprocessors: u32) -> bool {
        Self::run_at_once(segments, self.threads, multiprocessors)
    }

    const fn run_at_once(blocks: u32, threads: u32, multiprocessors: u32) -> bool {
        blocks as u64 <= Self::RESIDENT_THREADS / threads as u64 * multiprocessors as u64
    }

    /// The threads of a block of the kernel that overlaps reading and selecting, and how many blocks share a multiprocessor. `None` if there is no such
    /// kernel for keys of this width: shorter segments have enough blocks for some to read while others select.
    ///
    /// A thread holds 64 keys. For one segment after another that takes less time than twice as many threads.
    #[must_use]
    pub const fn pipelined(self, width: KeyWidth) -> Option<(u32, u32)> {
        let threads = self.capacity / 64;
        match width {
            KeyWidth::W16 | KeyWidth::W32 if self.capacity > 4096 => Some((threads, 512 / threads)),
            _ => None,
        }
    }
}

/// The tiles that the baseline is compiled for, largest first.
pub const BASELINE_TILES: [BaselineTile; 5] = [
    BaselineTile { capacity: 16_384, threads: 512, threads_if_few: 1024 },
    BaselineTile { capacity: 8192, threads: 256, threads_if_few: 1024 },
    BaselineTile { capacity: 4096, threads: 128, threads_if_few: 256 },
    BaselineTile { capacity: 2048, threads: 128, threads_if_few: 256 },
    BaselineTile { capacity: 1024, threads: 128, threads_if_few: 256 },
];

/// The smallest tile that covers segments of up to `max_segment_size` keys, or `None` if the largest does not.
#[must_use]
pub const fn baseline_tile_for(max_segment_size: u64) -> Option<BaselineTile> {
    let mut found = None;
    let mut i = 0;
    while i < BASELINE_TILES.len() {
        let tile = BASELINE_TILES[i];
        if (tile.capacity as u64) < arith::max(max_segment_size, 1) {
            break;
        }
        found = Some(tile);
        i += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiles_descend() {
        for pair in BASELINE_TILES.windows(2) {
            assert!(pair[0].capacity > pair[1].capacity);
        }
    }

    #[test]
    fn the_smallest_covering_tile() {
        for (max, capacity) in [
            (0, 1024),
            (1024, 1024),
            (1025, 2048),
            (2048, 2048),
            (2049, 4096),
            (4096, 4096),
            (4097, 8192),
            (8192, 8192),
            (8193, 16_384),
            (16_384, 16_384),
        ] {
            assert_eq!(baseline_tile_for(max).unwrap().capacity, capacity, "{max}");
        }
        assert_eq!(baseline_tile_for(16385), None);
        assert_eq!(baseline_tile_for(u64::MAX), None);
    }

    /// One block of 1,024 threads runs on a multiprocessor, and four of 256.
    #[test]
    fn few_segments_get_more_threads() {
        let threads = |size, segments| baseline_tile_for(size).unwrap().threads_for(segments, 132);
        assert_eq!([1, 132, 133, u32::MAX].map(|segments| threads(16_384, segments)), [1024, 1024, 512, 512]);
        assert_eq!([1, 528, 529].map(|segments| threads(4096, segments)), [256, 256, 128]);
    }
}
