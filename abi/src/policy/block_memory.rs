//! Shared memory of the baseline's workers: what the host must ask for, and where the kernels find it.

use super::SelectMemory;
use crate::arith;
use crate::key_order::KeyWidth;

/// Lanes of a warp.
const LANES: u32 = 32;

/// Bytes of a register word that holds a key of this width: keys of up to four bytes take four.
#[must_use]
pub const fn word_bytes(width: KeyWidth) -> u32 {
    arith::max(width.bytes() as u64, 4) as u32
}

/// Shared memory of one warp that has a segment to itself: the keys within the bound, called candidates, or,
/// if those are too many, the selected items in the same place. Offsets and sizes in bytes.
///
/// A candidate takes eight bytes: an ordered key of four bytes above its index, or one of eight, whose 16-bit
/// index then lies apart. So do selected items that are to be sorted; otherwise these are a list of 32-bit
/// indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WarpMemory {
    /// Where the lanes copy their keys within the bound before they add them to the candidates, and where
    /// the selected items are stored instead; a multiple of 16. The number of candidates lies in front.
    pub staging: u32,
    /// Where the candidates' indices start, if words take eight bytes.
    pub indices: u32,
    /// Where the candidates start; a multiple of 16.
    pub candidates: u32,
    /// Where the indices of selected items that are to be sorted start, if ordered keys take eight bytes.
    pub sorted_indices: u32,
    /// All of it for selected items that are to be sorted.
    sorted_bytes: u32,
    /// The most candidates beyond [`MAX_SMALL_K`](Self::MAX_SMALL_K).
    max_candidates: u32,
}

impl WarpMemory {
    /// Warps of a block.
    pub const WARPS_PER_BLOCK: u32 = 4;
    /// The largest k for which there is room for [`SMALL_K_CANDIDATES`](Self::SMALL_K_CANDIDATES) candidates only. With less memory more
    /// warps share a multiprocessor.
    pub const MAX_SMALL_K: u32 = 64;
    /// The most candidates up to that k, a multiple of a warp. If there are more, the selected items are
    /// stored instead.
    pub const SMALL_K_CANDIDATES: u32 = 3 * LANES;
    /// The most candidates beyond that k, a multiple of a warp. If a warp has up to 256 keys, it is faster to
    /// select from all of them.
    pub const LARGE_K_CANDIDATES: u32 = 8 * LANES;

    /// The memory of a warp whose lanes hold `keys_per_lane` keys in words of `word_bytes`, 4 or 8.
    #[must_use]
    pub const fn new(word_bytes: u32, keys_per_lane: u32) -> Self {
        let keys = keys_per_lane * LANES;
        let index_bytes = if word_bytes > 4 { 2 } else { 0 };
        let max_candidates =
            if keys > Self::LARGE_K_CANDIDATES { Self::LARGE_K_CANDIDATES } else { Self::SMALL_K_CANDIDATES };
        let staging = 16;
        let indices = staging + keys * word_bytes;
        let candidates = indices + max_candidates * index_bytes;
        let sorted_indices = staging + keys * 8;
        let sorted_bytes = sorted_indices + keys * index_bytes;
        Self { staging, indices, candidates, sorted_indices, sorted_bytes, max_candidates }
    }

    /// The most candidates for a `k`.
    #[must_use]
    #[inline(always)]
    pub const fn candidate_capacity(self, k: u32) -> u32 {
        if self.max_candidates > Self::SMALL_K_CANDIDATES && k > Self::MAX_SMALL_K {
            self.max_candidates
        } else {
            Self::SMALL_K_CANDIDATES
        }
    }

    /// Where it lists the indices of its items if the call has options: behind all else.
    #[must_use]
    pub const fn list_offset(self) -> u32 {
        self.bytes(u32::MAX, true)
    }

    /// Its size for up to `k` selected items, to be `sorted` or not; a multiple of 16.
    #[must_use]
    pub const fn bytes(self, k: u32, sorted: bool) -> u32 {
        let selecting = self.candidates + 8 * self.candidate_capacity(k);
        let bytes = if sorted && self.sorted_bytes > selecting { self.sorted_bytes } else { selecting };
        bytes.next_multiple_of(16)
    }
}

/// Shared memory of a block that has a segment to itself: the segment's description, scratch for scans, the
/// least and the greatest key of each warp, the histogram, and the 16-bit indices of the selected items.
/// Offsets in bytes.
///
/// If the output is sorted and there is room, the selected items and the list of the [sort](SelectMemory)
/// follow. An item takes eight bytes: a word of four bytes above its index, or a word of eight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BlockMemory {
    /// Where the scratch starts: behind eight words of eight bytes.
    pub scratch: u32,
    /// Where the least and the greatest key of each warp start.
    pub warp_min_max: u32,
    /// Where the histogram starts.
    pub histogram: u32,
    /// Where the indices of the selected items start. Before these are known, the threads copy their keys
    /// within a bound to this place. A multiple of 16.
    pub selected_indices: u32,
    /// Keys that each thread can copy there.
    pub staged_keys_per_thread: u32,
    /// Bytes of the copies.
    staged_bytes: u32,
    threads: u32,
    word_bytes: u32,
}

impl BlockMemory {
    /// Buckets of the histogram, a power of two.
    pub const BUCKETS: u32 = 1024;

    /// The most bytes of the copies, or as many more as [`MIN_STAGED_KEYS_PER_THREAD`](Self::MIN_STAGED_KEYS_PER_THREAD) need. With 164 KiB of
    /// shared memory per multiprocessor as many blocks fit as registers allow; with 100 KiB, four.
    const MAX_STAGED_BYTES: u32 = 16 * 1024;

    /// The fewest rows that are worth it.
    const MIN_STAGED_KEYS_PER_THREAD: u32 = 8;

    /// The memory of a block of `threads` threads, a multiple of 32, that hold up to `keys_per_thread` keys
    /// each in words of `word_bytes`, 4 or 8.
    #[must_use]
    pub const fn new(word_bytes: u32, threads: u32, keys_per_thread: u32) -> Self {
        let fit = Self::MAX_STAGED_BYTES / (threads * word_bytes);
        let rows = if fit >= Self::MIN_STAGED_KEYS_PER_THREAD || fit >= keys_per_thread {
            fit
        } else if threads <= 512 {
            Self::MIN_STAGED_KEYS_PER_THREAD
        } else {
            // These would take too much memory.
            0
        };
        Self::with_staged_keys(word_bytes, threads, keys_per_thread, rows)
    }

    /// [`new`](Self::new) a block that has the memory of a multiprocessor to itself: there is room for copies
    /// of all keys.
    #[must_use]
    pub const fn for_whole_sm(word_bytes: u32, threads: u32, keys_per_thread: u32) -> Self {
        Self::with_staged_keys(word_bytes, threads, keys_per_thread, keys_per_thread)
    }

    const fn with_staged_keys(word_bytes: u32, threads: u32, keys_per_thread: u32, rows: u32) -> Self {
        let warps = threads / LANES;
        let scratch = 64;
        let warp_min_max = (scratch + Self::scratch_words(threads) * 4).next_multiple_of(16);
        let histogram = (warp_min_max + 2 * warps * word_bytes).next_multiple_of(16);
        let staged_keys_per_thread = arith::min(rows as u64, keys_per_thread as u64) as u32;
        let staged_bytes = staged_keys_per_thread * threads * word_bytes;
        let selected_indices = histogram + Self::BUCKETS * 4;
        Self {
            scratch,
            warp_min_max,
            histogram,
            selected_indices,
            staged_keys_per_thread,
            staged_bytes,
            threads,
            word_bytes,
        }
    }

    /// The most delegates within the bound for which the threads copy their keys within it: there are some
    /// more of these than delegates, and threads do not have the same number of them.
    #[must_use]
    pub const fn max_delegates_for_staging(self) -> u32 {
        self.staged_keys_per_thread * self.threads / 5
    }

    /// Where the number of candidates lies, the keys within a bound. They lie in place of the histogram.
    #[must_use]
    pub const fn candidate_count_offset(self) -> u32 {
        self.scratch + (Self::scratch_words(self.threads) - 1) * 4
    }

    /// Words of scratch: a sum for each warp, a bucket found, and the number of candidates.
    #[must_use]
    pub const fn scratch_words(threads: u32) -> u32 {
        threads / LANES + 4
    }

    /// Its size if up to `selected` items, at most 65,535, are selected and not sorted.
    #[must_use]
    pub const fn bytes(self, selected: u32) -> u32 {
        self.selected_indices + arith::max(2 * selected as u64, self.staged_bytes as u64) as u32
    }

    /// Bytes of the list of a pass that selects and sorts `listed` items.
    #[must_use]
    pub const fn list_bytes(self, listed: u32) -> u32 {
        SelectMemory::list_bytes(self.word_bytes, 2, listed)
    }

    /// The memory of such a pass over the candidates. These lie in place of the first histogram, so the pass
    /// takes the place of the copies.
    #[must_use]
    pub const fn candidate_pass_memory(self) -> SelectMemory {
        SelectMemory {
            scratch: self.scratch,
            histogram: self.selected_indices,
            list: self.selected_indices + Self::BUCKETS * 4,
        }
    }

    /// The memory of such a pass over `selected` items, which it only sorts. Its list lies behind them.
    #[must_use]
    pub const fn sort_pass_memory(self, selected: u32) -> SelectMemory {
        SelectMemory {
            scratch: self.scratch,
            histogram: self.histogram,
            list: self.sort_items_offset(selected) + 8 * selected,
        }
    }

    /// The most shared memory that a block takes to sort: what every supported GPU gives with an opt-in.
    pub const MAX_SORT_BYTES: u32 = 96 << 10;

    /// The most selected items whose ordered keys have room beside them in
    /// [`MAX_SORT_BYTES`](Self::MAX_SORT_BYTES).
    #[must_use]
    pub const fn sorted_capacity(self) -> u32 {
        (Self::MAX_SORT_BYTES - self.selected_indices - 16 - self.list_bytes(0))
            / self.bytes_per_sorted_item()
    }

    /// Bytes that a sorted item takes: an index, and an ordered key in each of two buffers, the second with
    /// an index where the key does not share a word with it.
    const fn bytes_per_sorted_item(self) -> u32 {
        if self.word_bytes == 4 { 2 + 8 + 8 } else { 2 + 8 + 8 + 2 }
    }

    /// Where the items to be sorted start, behind the indices of `selected` items; a multiple of 16.
    #[must_use]
    pub const fn sort_items_offset(self, selected: u32) -> u32 {
        (self.selected_indices + 2 * selected).next_multiple_of(16)
    }

    /// Its size if up to `selected` items, at most 65,535, are selected and sorted.
    #[must_use]
    pub const fn sorted_bytes(self, selected: u32) -> u32 {
        // Segments may differ in how many items they give.
        let with_keys = arith::min(selected as u64, self.sorted_capacity() as u64) as u32;
        let sorted = self.sort_pass_memory(with_keys).list + self.list_bytes(with_keys);
        arith::max(sorted as u64, self.bytes(selected) as u64) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arch::PORTABLE_SMEM_BYTES;

    /// Kernels and host take them from here, but a byte more in a block may be a block less on a
    /// multiprocessor.
    #[test]
    fn layouts_are_as_small_as_they_were() {
        assert_eq!(KeyWidth::ALL.map(word_bytes), [4, 4, 4, 8]);
        for (word, keys, expected) in [
            (4, 2, [1040, 1040, 1040]),
            (4, 8, [1808, 2064, 1808]),
            (4, 32, [4880, 8208, 6160]),
            (8, 2, [1488, 1488, 1488]),
            (8, 32, [9488, 10_256, 10_768]),
        ] {
            let memory = WarpMemory::new(word, keys);
            let found = [memory.bytes(64, false), memory.bytes(64, true), memory.bytes(65, false)];
            assert_eq!(found, expected, "{word} {keys}");
        }
        for (word, threads, keys, expected) in [
            (4, 512, 32, [64, 144, 272, 4368, 8, 819, 5160]),
            (4, 256, 32, [64, 112, 176, 4272, 16, 819, 5166]),
            (4, 256, 8, [64, 112, 176, 4272, 8, 409, 5166]),
            (8, 512, 32, [64, 144, 400, 4496, 8, 819, 4625]),
            (4, 1024, 16, [64, 208, 464, 4560, 0, 0, 5150]),
            (4, 128, 2, [64, 96, 128, 4224, 2, 51, 5168]),
            (4, 256, 64, [64, 112, 176, 4272, 16, 819, 5166]),
            (8, 256, 64, [64, 112, 240, 4336, 8, 409, 4633]),
        ] {
            let block = BlockMemory::new(word, threads, keys);
            let BlockMemory {
                scratch,
                warp_min_max,
                histogram,
                selected_indices,
                staged_keys_per_thread,
                ..
            } = block;
            let (delegates, capacity) = (block.max_delegates_for_staging(), block.sorted_capacity());
            let found = [
                scratch,
                warp_min_max,
                histogram,
                selected_indices,
                staged_keys_per_thread,
                delegates,
                capacity,
            ];
            assert_eq!(found, expected, "{word} {threads} {keys}");
        }
        let sorted = |selected| BlockMemory::new(4, 512, 32).sorted_bytes(selected);
        assert_eq!([0, 100, 5160, 5161, 16_384].map(sorted), [20_752, 20_752, 98_272, 98_272, 98_272]);
        let sorted = |selected| BlockMemory::new(4, 256, 64).sorted_bytes(selected);
        assert_eq!([0, 100, 5166, 5167, 16_384].map(sorted), [20_656, 20_656, 98_288, 98_288, 98_288]);
        let sorted = |selected| BlockMemory::new(8, 256, 64).sorted_bytes(selected);
        assert_eq!([0, 100, 4633, 4634, 16_384].map(sorted), [20_720, 20_720, 98_290, 98_290, 98_290]);
    }

    #[test]
    fn parts_are_aligned_and_apart() {
        for word in [4, 8] {
            let index = if word == 8 { 2 } else { 0 };
            for keys in [1, 2, 4, 8, 16, 32] {
                let warp = WarpMemory::new(word, keys);
                assert!(warp.staging >= 4 && warp.staging.is_multiple_of(16));
                assert!(warp.indices >= warp.staging + keys * 32 * word);
                assert!(warp.candidates >= warp.indices + warp.candidate_capacity(65) * index);
                assert!(
                    warp.candidates.is_multiple_of(16) && warp.sorted_indices >= warp.staging + keys * 32 * 8
                );
                for (k, sorted) in [(1, false), (1, true), (65, false), (65, true)] {
                    let bytes = warp.bytes(k, sorted);
                    assert!(
                        bytes.is_multiple_of(16) && bytes >= warp.candidates + 8 * warp.candidate_capacity(k)
                    );
                    assert!(!sorted || bytes >= warp.sorted_indices + keys * 32 * index);
                    assert!(WarpMemory::WARPS_PER_BLOCK * bytes <= PORTABLE_SMEM_BYTES);
                }
            }
            for (threads, keys) in
                [32, 64, 128, 256, 512, 1024].into_iter().flat_map(|t| [(t, 1), (t, 16), (t, 64)])
            {
                let block = BlockMemory::new(word, threads, keys);
                assert_eq!(BlockMemory::for_whole_sm(word, threads, keys).staged_keys_per_thread, keys);
                assert_eq!(
                    block.staged_keys_per_thread == 0,
                    threads == 1024 && threads * word * keys > 16 * 1024
                );
                assert!(block.staged_keys_per_thread == 0 || block.staged_keys_per_thread >= keys.min(8));
                assert!(
                    block.staged_keys_per_thread <= keys
                        && block.staged_keys_per_thread * threads * word <= 32 * 1024
                );
                assert!(block.scratch >= 8 * 8);
                assert!(block.warp_min_max >= block.scratch + BlockMemory::scratch_words(threads) * 4);
                assert_eq!(block.warp_min_max % 16, 0);
                assert!(block.histogram >= block.warp_min_max + 2 * (threads / 32) * word);
                assert_eq!(block.histogram % 16, 0);
                assert!(block.selected_indices >= block.histogram + BlockMemory::BUCKETS * 4);
                assert_eq!(block.selected_indices % 16, 0);
                let list = block.staged_keys_per_thread * threads * word;
                assert_eq!(block.bytes(100), block.selected_indices + list.max(200));
                assert_eq!(block.bytes(10_000), block.selected_indices + list.max(20_000));
                assert!(block.sorted_capacity() >= 4096);
                for k in [1, 2, 100, 4096, block.sorted_capacity()] {
                    assert!(block.sort_items_offset(k) >= block.selected_indices + 2 * k);
                    assert!(block.sorted_bytes(k) >= block.selected_indices + list);
                    assert_eq!(block.sort_items_offset(k) % 16, 0);
                    let items_end = block.sort_items_offset(k) + 8 * k;
                    let list = block.sort_pass_memory(k).list;
                    assert!(list >= items_end && list.is_multiple_of(8));
                    assert!(
                        block.sorted_bytes(k)
                            >= list + (8 + index) * (k + SelectMemory::MAX_RANKED_CANDIDATES)
                    );
                    assert!(block.sorted_bytes(16_384) >= block.sorted_bytes(k));
                }
                // A whole tile of selected items needs no opt-in beyond the portable 48 KiB, unless it is
                // sorted.
                assert!(block.bytes(16_384) <= PORTABLE_SMEM_BYTES);
                assert!(block.sorted_bytes(16_384) >= block.bytes(16_384));
                assert!(block.sorted_bytes(16_384) <= BlockMemory::MAX_SORT_BYTES);
            }
        }
    }
}
