//! The shared memory of the [sort](super::sorted) that follows the fast path. The paths have layouts of their
//! own.

use super::sample_sort::SAMPLE_STEP;
use crate::primitives::region::SharedRegion;
use crate::select::serving::memory::{SharedArena, region};
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::{FastPathParams, SmemSpan};

pub(super) struct FastSortMemory {
    pub(super) items: SharedRegion<u64>,
    /// Where the slots begin, which take the buckets.
    slots_offset: u32,
    pub(super) sample_sort: SampleSortMemory,
}

/// That of a [sample sort](super::sample_sort).
pub(super) struct SampleSortMemory {
    pub(super) sample: SharedRegion<u64>,
    /// The same items in their order.
    pub(super) sorted_sample: SharedRegion<u64>,
    /// For each bucket its size, and then where it ends and starts.
    pub(super) bucket_starts: SharedRegion<u32>,
}

// SAFETY: no region is used.
const _: SampleSortMemory = unsafe { SampleSortMemory::new() };

impl SampleSortMemory {
    /// # Safety
    ///
    /// As for [`FastSortMemory::new`].
    #[inline(always)]
    const unsafe fn new() -> Self {
        let (mut area, most) = (SharedArena::PER_PATH, 1024 * SORT_ITEMS_PER_THREAD as u32 / SAMPLE_STEP);
        Self {
            sample: area.alloc(most),
            sorted_sample: area.alloc(most),
            bucket_starts: area.alloc(most + 1),
        }
    }
}

impl FastSortMemory {
    /// # Safety
    ///
    /// The fast path has gathered the items, and ended.
    #[inline(always)]
    pub(super) unsafe fn new(rows: &FastPathParams) -> Self {
        Self {
            items: region(SmemSpan::for_sort_list(rows)),
            slots_offset: rows.slots_offset,
            sample_sort: SampleSortMemory::new(),
        }
    }

    /// The memory in which so many of the items are sorted by buckets.
    #[inline(always)]
    pub(super) fn sort_buffer<const THREADS: u32>(
        &mut self,
        count: u32,
    ) -> SortBuffer<u32, THREADS, SORT_ITEMS_PER_THREAD> {
        // SAFETY: the slots of a call that sorts have room for that.
        unsafe { SortBuffer::carve(self.slots_offset, count) }
    }
}
