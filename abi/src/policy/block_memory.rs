//! The shared memory layouts of the warp and block kernels. The host uses them to size a launch, and the
//! kernels use them to locate their regions.
//!
//! Both kernels *stage* their candidates: each thread first copies its keys that pass the bound to a staging
//! area in shared memory, from which they are added to the list of candidates.

use super::SelectMemory;
use crate::arith;
use crate::key_order::KeyWidth;

/// Number of lanes in a warp.
const LANES: u32 = 32;

/// Returns the size in bytes of an ordered key, which is the unsigned integer that represents a key in
/// registers: 8 for 64-bit keys, otherwise 4.
#[must_use]
pub const fn word_bytes(width: KeyWidth) -> u32 {
    arith::max(width.bytes() as u64, 4) as u32
}

/// The byte offsets of the shared memory regions of a warp that selects from one segment. The warp stores its
/// candidates there, or the selected items if there are too many candidates.
///
/// A candidate takes 8 bytes. A 4-byte ordered key is packed into the high half, with its index in the low
/// half. An 8-byte ordered key takes all 8 bytes, and its 16-bit index is stored in a separate array.
/// Selected items have the same format if they will be sorted. Otherwise they are stored as a list of 32-bit
/// indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WarpMemory {
    /// Offset of the staging area, to which the lanes copy their keys that pass the bound; a multiple of 16.
    /// The selected items reuse this area. The number of candidates is stored before it, at offset 0.
    pub staging: u32,
    /// Offset of the candidates' indices, which is used only for 8-byte ordered keys.
    pub indices: u32,
    /// Offset of the candidates; a multiple of 16.
    pub candidates: u32,
    /// Offset of the indices of the selected items while they are sorted, which is used only for 8-byte
    /// ordered keys.
    pub sorted_indices: u32,
    /// Total size in bytes that is needed to sort the selected items.
    sorted_bytes: u32,
    /// The candidate capacity for a `k` above [`MAX_SMALL_K`](Self::MAX_SMALL_K).
    max_candidates: u32,
}

impl WarpMemory {
    /// Number of warps per block. Each warp has its own segment.
    pub const WARPS_PER_BLOCK: u32 = 4;
    /// The largest `k` that uses the smaller capacity, [`SMALL_K_CANDIDATES`](Self::SMALL_K_CANDIDATES). With
    /// less memory per warp, more warps fit on an SM.
    pub const MAX_SMALL_K: u32 = 64;
    /// The candidate capacity for `k` up to [`MAX_SMALL_K`](Self::MAX_SMALL_K); a multiple of the warp size.
    /// A warp with more candidates selects from all of its keys instead.
    pub const SMALL_K_CANDIDATES: u32 = 3 * LANES;
    /// The candidate capacity for `k` above [`MAX_SMALL_K`](Self::MAX_SMALL_K); a multiple of the warp size.
    /// It applies only to warps that hold more keys than this. A warp with fewer keys is faster if it selects
    /// from all of them.
    pub const LARGE_K_CANDIDATES: u32 = 8 * LANES;

    /// Returns the layout for a warp whose lanes each hold `keys_per_lane` ordered keys of
    /// `ordered_key_bytes` bytes (4 or 8).
    #[must_use]
    pub const fn new(ordered_key_bytes: u32, keys_per_lane: u32) -> Self {
        let keys = keys_per_lane * LANES;
        // Only 8-byte ordered keys need a separate array of 16-bit indices.
        let index_bytes = if ordered_key_bytes > 4 { 2 } else { 0 };
        let max_candidates =
            if keys > Self::LARGE_K_CANDIDATES { Self::LARGE_K_CANDIDATES } else { Self::SMALL_K_CANDIDATES };
        let staging = 16;
        let indices = staging + keys * ordered_key_bytes;
        let candidates = indices + max_candidates * index_bytes;
        let sorted_indices = staging + keys * 8;
        let sorted_bytes = sorted_indices + keys * index_bytes;
        Self { staging, indices, candidates, sorted_indices, sorted_bytes, max_candidates }
    }

    /// Returns the maximum number of candidates that the warp stores when it selects `k` items.
    #[must_use]
    #[inline(always)]
    pub const fn candidate_capacity(self, k: u32) -> u32 {
        if self.max_candidates > Self::SMALL_K_CANDIDATES && k > Self::MAX_SMALL_K {
            self.max_candidates
        } else {
            Self::SMALL_K_CANDIDATES
        }
    }

    /// Returns the offset of the list of selected indices that a call with options needs. The list follows
    /// all other regions.
    #[must_use]
    pub const fn list_offset(self) -> u32 {
        // The size for any `k` and sorted output is the largest that the other regions can have.
        self.bytes(u32::MAX, true)
    }

    /// Returns the total size in bytes for up to `k` selected items; a multiple of 16.
    #[must_use]
    pub const fn bytes(self, k: u32, sorted: bool) -> u32 {
        let selection_bytes = self.candidates + 8 * self.candidate_capacity(k);
        let bytes =
            if sorted && self.sorted_bytes > selection_bytes { self.sorted_bytes } else { selection_bytes };
        bytes.next_multiple_of(16)
    }
}

/// The byte offsets of the shared memory regions of a block that selects from one segment.
///
/// The regions are, in order: the description of the segment, scratch memory for scans, the minimum and
/// maximum key of each warp, the histogram, and the 16-bit indices of the selected items.
///
/// For sorted output, two more regions follow if they fit: the selected items, and the list into which the
/// [select stage](SelectMemory) sorts them. Each of these items takes 8 bytes, which hold either a 4-byte
/// ordered key with its index, or an 8-byte ordered key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BlockMemory {
    /// Offset of the scratch memory. It follows the 64 bytes that describe the segment.
    pub scratch: u32,
    /// Offset of the minimum and maximum key of each warp.
    pub warp_min_max: u32,
    /// Offset of the histogram.
    pub histogram: u32,
    /// Offset of the indices of the selected items; a multiple of 16. Until the items are known, this region
    /// is the staging area, to which the threads copy their keys that pass the bound.
    pub selected_indices: u32,
    /// Maximum number of keys that each thread can copy to the staging area; 0 if the block does not stage
    /// keys.
    pub staged_keys_per_thread: u32,
    /// Size of the staging area in bytes.
    staged_bytes: u32,
    threads: u32,
    ordered_key_bytes: u32,
}

impl BlockMemory {
    /// Number of histogram buckets: a power of two.
    pub const BUCKETS: u32 = 1024;

    /// Maximum size of the staging area, unless
    /// [`MIN_STAGED_KEYS_PER_THREAD`](Self::MIN_STAGED_KEYS_PER_THREAD) requires more. With this size, an SM
    /// with 164 KiB of shared memory holds as many blocks as its registers allow, and an SM with 100 KiB
    /// holds four.
    const MAX_STAGED_BYTES: u32 = 16 * 1024;

    /// Minimum staging capacity per thread for which staging is worthwhile.
    const MIN_STAGED_KEYS_PER_THREAD: u32 = 8;

    /// Returns the layout for a block of `threads` threads, which must be a multiple of 32. Each thread holds
    /// up to `keys_per_thread` ordered keys of `ordered_key_bytes` bytes (4 or 8).
    #[must_use]
    pub const fn new(ordered_key_bytes: u32, threads: u32, keys_per_thread: u32) -> Self {
        let keys_that_fit = Self::MAX_STAGED_BYTES / (threads * ordered_key_bytes);
        let max_staged_keys =
            if keys_that_fit >= Self::MIN_STAGED_KEYS_PER_THREAD || keys_that_fit >= keys_per_thread {
                keys_that_fit
            } else if threads <= 512 {
                Self::MIN_STAGED_KEYS_PER_THREAD
            } else {
                // Even the minimum would take too much memory, so the block does not stage keys.
                0
            };
        Self::with_staged_keys(ordered_key_bytes, threads, keys_per_thread, max_staged_keys)
    }

    /// Like [`new`](Self::new), but for a block that has an SM's shared memory to itself. Its staging area
    /// can hold all keys.
    #[must_use]
    pub const fn for_whole_sm(ordered_key_bytes: u32, threads: u32, keys_per_thread: u32) -> Self {
        Self::with_staged_keys(ordered_key_bytes, threads, keys_per_thread, keys_per_thread)
    }

    const fn with_staged_keys(
        ordered_key_bytes: u32,
        threads: u32,
        keys_per_thread: u32,
        max_staged_keys: u32,
    ) -> Self {
        let warps = threads / LANES;
        let scratch = 64;
        let warp_min_max = (scratch + Self::scratch_words(threads) * 4).next_multiple_of(16);
        let histogram = (warp_min_max + 2 * warps * ordered_key_bytes).next_multiple_of(16);
        let staged_keys_per_thread = arith::min(max_staged_keys as u64, keys_per_thread as u64) as u32;
        let staged_bytes = staged_keys_per_thread * threads * ordered_key_bytes;
        let selected_indices = histogram + Self::BUCKETS * 4;
        Self {
            scratch,
            warp_min_max,
            histogram,
            selected_indices,
            staged_keys_per_thread,
            staged_bytes,
            threads,
            ordered_key_bytes,
        }
    }

    /// Returns the maximum number of delegates that may pass the bound if the block is to stage its keys. A
    /// *delegate* is the best key of a small group of keys.
    ///
    /// The limit is only a fifth of the staging capacity, for two reasons: more keys than delegates pass the
    /// bound, and these keys are spread unevenly over the threads.
    #[must_use]
    pub const fn max_delegates_for_staging(self) -> u32 {
        self.staged_keys_per_thread * self.threads / 5
    }

    /// Returns the offset of the `u32` that counts the candidates. The candidates themselves reuse the
    /// histogram's memory.
    #[must_use]
    pub const fn candidate_count_offset(self) -> u32 {
        self.scratch + (Self::scratch_words(self.threads) - 1) * 4
    }

    /// Returns the number of 32-bit words of scratch memory: one sum per warp, three words for the result of
    /// a bucket search, and the number of candidates.
    #[must_use]
    pub const fn scratch_words(threads: u32) -> u32 {
        threads / LANES + 4
    }

    /// Returns the total size in bytes for unsorted output of up to `selected` items, which must be at most
    /// 65,535.
    #[must_use]
    pub const fn bytes(self, selected: u32) -> u32 {
        self.selected_indices + arith::max(2 * selected as u64, self.staged_bytes as u64) as u32
    }

    /// Returns the size in bytes of the list into which the [select stage](SelectMemory) sorts `selected`
    /// items.
    #[must_use]
    pub const fn list_bytes(self, selected: u32) -> u32 {
        // An index takes 2 bytes.
        SelectMemory::list_bytes(self.ordered_key_bytes, 2, selected)
    }

    /// Returns the layout of the histogram pass in which the whole block selects from the candidates, and
    /// sorts the result if the output is sorted. The candidates occupy the block's histogram, so this pass
    /// puts its own histogram and its list in the staging area.
    #[must_use]
    pub const fn candidate_pass_memory(self) -> SelectMemory {
        SelectMemory {
            scratch: self.scratch,
            histogram: self.selected_indices,
            list: self.selected_indices + Self::BUCKETS * 4,
        }
    }

    /// Returns the layout of the histogram pass that sorts `selected` items which are already selected. Its
    /// list follows those items.
    #[must_use]
    pub const fn sort_pass_memory(self, selected: u32) -> SelectMemory {
        SelectMemory {
            scratch: self.scratch,
            histogram: self.histogram,
            list: self.sort_items_offset(selected) + 8 * selected,
        }
    }

    /// Maximum shared memory that a block uses for sorted output. Every supported GPU provides this much with
    /// an opt-in.
    pub const MAX_SORT_BYTES: u32 = 96 << 10;

    /// Returns the maximum number of items that can be sorted together with their ordered keys within
    /// [`MAX_SORT_BYTES`](Self::MAX_SORT_BYTES).
    #[must_use]
    pub const fn sorted_capacity(self) -> u32 {
        // The 16 bytes cover the padding before the items. `list_bytes(0)` is the list's fixed part.
        (Self::MAX_SORT_BYTES - self.selected_indices - 16 - self.list_bytes(0))
            / self.bytes_per_sorted_item()
    }

    /// Returns the bytes needed per sorted item: a 16-bit index, and 8 bytes in each of two buffers. An
    /// 8-byte ordered key leaves no space for its index, so the second buffer then needs another 16-bit
    /// index.
    const fn bytes_per_sorted_item(self) -> u32 {
        if self.ordered_key_bytes == 4 { 2 + 8 + 8 } else { 2 + 8 + 8 + 2 }
    }

    /// Returns the offset of the items to be sorted, which follow the indices of `selected` items; a multiple
    /// of 16.
    #[must_use]
    pub const fn sort_items_offset(self, selected: u32) -> u32 {
        (self.selected_indices + 2 * selected).next_multiple_of(16)
    }

    /// Returns the total size in bytes for sorted output of up to `selected` items, which must be at most
    /// 65,535.
    #[must_use]
    pub const fn sorted_bytes(self, selected: u32) -> u32 {
        // Even if `selected` exceeds the capacity, a short segment may have few enough items to be sorted
        // with their keys, so the memory for that is still needed.
        let items_with_keys = arith::min(selected as u64, self.sorted_capacity() as u64) as u32;
        let sort_end = self.sort_pass_memory(items_with_keys).list + self.list_bytes(items_with_keys);
        arith::max(sort_end as u64, self.bytes(selected) as u64) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arch::PORTABLE_SMEM_BYTES;

    /// A changed layout would still be correct, because the kernels and the host share it. The sizes are
    /// recorded because one more byte per block can mean one block fewer per SM.
    #[test]
    fn layouts_match_recorded_sizes() {
        assert_eq!(KeyWidth::ALL.map(word_bytes), [4, 4, 4, 8]);
        for (ordered_key_bytes, keys_per_thread, expected) in [
            (4, 2, [1040, 1040, 1040]),
            (4, 8, [1808, 2064, 1808]),
            (4, 32, [4880, 8208, 6160]),
            (8, 2, [1488, 1488, 1488]),
            (8, 32, [9488, 10_256, 10_768]),
        ] {
            let memory = WarpMemory::new(ordered_key_bytes, keys_per_thread);
            let actual = [memory.bytes(64, false), memory.bytes(64, true), memory.bytes(65, false)];
            assert_eq!(actual, expected, "{ordered_key_bytes} {keys_per_thread}");
        }
        for (ordered_key_bytes, threads, keys_per_thread, expected) in [
            (4, 512, 32, [64, 144, 272, 4368, 8, 819, 5160]),
            (4, 256, 32, [64, 112, 176, 4272, 16, 819, 5166]),
            (4, 256, 8, [64, 112, 176, 4272, 8, 409, 5166]),
            (8, 512, 32, [64, 144, 400, 4496, 8, 819, 4625]),
            (4, 1024, 16, [64, 208, 464, 4560, 0, 0, 5150]),
            (4, 128, 2, [64, 96, 128, 4224, 2, 51, 5168]),
            (4, 256, 64, [64, 112, 176, 4272, 16, 819, 5166]),
            (8, 256, 64, [64, 112, 240, 4336, 8, 409, 4633]),
        ] {
            let block = BlockMemory::new(ordered_key_bytes, threads, keys_per_thread);
            let BlockMemory {
                scratch,
                warp_min_max,
                histogram,
                selected_indices,
                staged_keys_per_thread,
                ..
            } = block;
            let (delegates, capacity) = (block.max_delegates_for_staging(), block.sorted_capacity());
            let actual = [
                scratch,
                warp_min_max,
                histogram,
                selected_indices,
                staged_keys_per_thread,
                delegates,
                capacity,
            ];
            assert_eq!(actual, expected, "{ordered_key_bytes} {threads} {keys_per_thread}");
        }
        let sorted_bytes = |selected| BlockMemory::new(4, 512, 32).sorted_bytes(selected);
        assert_eq!([0, 100, 5160, 5161, 16_384].map(sorted_bytes), [20_752, 20_752, 98_272, 98_272, 98_272]);
        let sorted_bytes = |selected| BlockMemory::new(4, 256, 64).sorted_bytes(selected);
        assert_eq!([0, 100, 5166, 5167, 16_384].map(sorted_bytes), [20_656, 20_656, 98_288, 98_288, 98_288]);
        let sorted_bytes = |selected| BlockMemory::new(8, 256, 64).sorted_bytes(selected);
        assert_eq!([0, 100, 4633, 4634, 16_384].map(sorted_bytes), [20_720, 20_720, 98_290, 98_290, 98_290]);
    }

    #[test]
    fn regions_are_aligned_and_disjoint() {
        for ordered_key_bytes in [4, 8] {
            let index_bytes = if ordered_key_bytes == 8 { 2 } else { 0 };
            for keys_per_thread in [1, 2, 4, 8, 16, 32] {
                let warp = WarpMemory::new(ordered_key_bytes, keys_per_thread);
                assert!(warp.staging >= 4 && warp.staging.is_multiple_of(16));
                assert!(warp.indices >= warp.staging + keys_per_thread * 32 * ordered_key_bytes);
                assert!(warp.candidates >= warp.indices + warp.candidate_capacity(65) * index_bytes);
                assert!(
                    warp.candidates.is_multiple_of(16)
                        && warp.sorted_indices >= warp.staging + keys_per_thread * 32 * 8
                );
                for (k, sorted) in [(1, false), (1, true), (65, false), (65, true)] {
                    let bytes = warp.bytes(k, sorted);
                    assert!(
                        bytes.is_multiple_of(16) && bytes >= warp.candidates + 8 * warp.candidate_capacity(k)
                    );
                    assert!(!sorted || bytes >= warp.sorted_indices + keys_per_thread * 32 * index_bytes);
                    assert!(WarpMemory::WARPS_PER_BLOCK * bytes <= PORTABLE_SMEM_BYTES);
                }
            }
            for (threads, keys_per_thread) in [32, 64, 128, 256, 512, 1024]
                .into_iter()
                .flat_map(|threads| [(threads, 1), (threads, 16), (threads, 64)])
            {
                let block = BlockMemory::new(ordered_key_bytes, threads, keys_per_thread);
                assert_eq!(
                    BlockMemory::for_whole_sm(ordered_key_bytes, threads, keys_per_thread)
                        .staged_keys_per_thread,
                    keys_per_thread
                );
                assert_eq!(
                    block.staged_keys_per_thread == 0,
                    threads == 1024 && threads * ordered_key_bytes * keys_per_thread > 16 * 1024
                );
                assert!(
                    block.staged_keys_per_thread == 0
                        || block.staged_keys_per_thread >= keys_per_thread.min(8)
                );
                assert!(
                    block.staged_keys_per_thread <= keys_per_thread
                        && block.staged_keys_per_thread * threads * ordered_key_bytes <= 32 * 1024
                );
                assert!(block.scratch >= 8 * 8);
                assert!(block.warp_min_max >= block.scratch + BlockMemory::scratch_words(threads) * 4);
                assert_eq!(block.warp_min_max % 16, 0);
                assert!(block.histogram >= block.warp_min_max + 2 * (threads / 32) * ordered_key_bytes);
                assert_eq!(block.histogram % 16, 0);
                assert!(block.selected_indices >= block.histogram + BlockMemory::BUCKETS * 4);
                assert_eq!(block.selected_indices % 16, 0);
                let staging_bytes = block.staged_keys_per_thread * threads * ordered_key_bytes;
                assert_eq!(block.bytes(100), block.selected_indices + staging_bytes.max(200));
                assert_eq!(block.bytes(10_000), block.selected_indices + staging_bytes.max(20_000));
                assert!(block.sorted_capacity() >= 4096);
                for k in [1, 2, 100, 4096, block.sorted_capacity()] {
                    assert!(block.sort_items_offset(k) >= block.selected_indices + 2 * k);
                    assert!(block.sorted_bytes(k) >= block.selected_indices + staging_bytes);
                    assert_eq!(block.sort_items_offset(k) % 16, 0);
                    let items_end = block.sort_items_offset(k) + 8 * k;
                    let list_offset = block.sort_pass_memory(k).list;
                    assert!(list_offset >= items_end && list_offset.is_multiple_of(8));
                    assert!(
                        block.sorted_bytes(k)
                            >= list_offset + (8 + index_bytes) * (k + SelectMemory::MAX_RANKED_CANDIDATES)
                    );
                    assert!(block.sorted_bytes(16_384) >= block.sorted_bytes(k));
                }
                // For unsorted output, even the largest segment's 16,384 items fit in the 48 KiB that need no
                // opt-in.
                assert!(block.bytes(16_384) <= PORTABLE_SMEM_BYTES);
                assert!(block.sorted_bytes(16_384) >= block.bytes(16_384));
                assert!(block.sorted_bytes(16_384) <= BlockMemory::MAX_SORT_BYTES);
            }
        }
    }
}
