//! The layout of shared memory for the [sort](super::sorted) that follows the fast path. The steps before the
//! sort use the layout of the [short](super::short) or the [long](super::long) version.

use super::sample_sort::SAMPLE_STEP;
use crate::primitives::region::SharedRegion;
use crate::select::serving::memory::{SharedArena, region};
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::{FastPathParams, SmemSpan};

/// The regions of shared memory in which the leader sorts the gathered items.
pub(super) struct FastSortMemory {
    /// The items that the leader has gathered.
    pub(super) items: SharedRegion<u64>,
    /// The byte offset of the [slot area](crate::select::serving::memory), the large region at the end of
    /// shared memory. It holds the [buffer](Self::sort_buffer) of the bucket sort.
    slots_offset: u32,
    pub(super) sample_sort: SampleSortMemory,
}

/// The shared memory of the [sample sort](super::sample_sort).
pub(super) struct SampleSortMemory {
    pub(super) sample: SharedRegion<u64>,
    /// The items of `sample` in sorted order. They are the boundaries between the buckets.
    pub(super) sorted_sample: SharedRegion<u64>,
    /// One word per bucket. It first counts the bucket's items, and later holds the bucket's range of
    /// offsets, as `end << 16 | start`.
    pub(super) bucket_starts: SharedRegion<u32>,
}

// SAFETY: no region is accessed. Evaluating the layout as a constant checks that it fits.
const _: SampleSortMemory = unsafe { SampleSortMemory::new() };

impl SampleSortMemory {
    /// # Safety
    ///
    /// The conditions of [`FastSortMemory::new`] apply.
    #[inline(always)]
    const unsafe fn new() -> Self {
        // A block has at most 1,024 threads, and one in every `SAMPLE_STEP` of their items is sampled.
        let (mut arena, max_sample_len) =
            (SharedArena::PER_PATH, 1024 * SORT_ITEMS_PER_THREAD as u32 / SAMPLE_STEP);
        Self {
            sample: arena.alloc(max_sample_len),
            sorted_sample: arena.alloc(max_sample_len),
            bucket_starts: arena.alloc(max_sample_len + 1),
        }
    }
}

impl FastSortMemory {
    /// # Safety
    ///
    /// The fast path must have gathered the items, and must have finished using its own layout, which this
    /// one overlays.
    #[inline(always)]
    pub(super) unsafe fn new(fast_params: &FastPathParams) -> Self {
        Self {
            items: region(SmemSpan::for_sort_list(fast_params)),
            slots_offset: fast_params.slots_offset,
            sample_sort: SampleSortMemory::new(),
        }
    }

    /// Returns the buffer for a bucket sort of `count` items.
    #[inline(always)]
    pub(super) fn sort_buffer<const THREADS: u32>(
        &mut self,
        count: u32,
    ) -> SortBuffer<u32, THREADS, SORT_ITEMS_PER_THREAD> {
        // SAFETY: if the call sorts, the plan makes the slot area large enough for this buffer.
        unsafe { SortBuffer::carve(self.slots_offset, count) }
    }
}
