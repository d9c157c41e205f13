//! The shared memory of the [sort](super::sorted) that follows the fast path. The paths have layouts of their
//! own.

use super::sample_sort::STEP;
use crate::primitives::region::Region;
use crate::select::serving::memory::{Area, region};
use crate::stages::sort::{ITEMS, SortBuffer};
use cluster_topk_abi::params::{FastRows, Span};

pub(super) struct SortMemory {
    pub(super) items: Region<u64>,
    /// Where the slots begin, which take the buckets.
    slots: u32,
    pub(super) by_sample: SampleSortMemory,
}

/// That of a [sample sort](super::sample_sort).
pub(super) struct SampleSortMemory {
    pub(super) sample: Region<u64>,
    /// The same items in their order.
    pub(super) bounds: Region<u64>,
    /// For each bucket its size, and then where it ends and starts.
    pub(super) starts: Region<u32>,
}

// SAFETY: no region is used.
const _: SampleSortMemory = unsafe { SampleSortMemory::new() };

impl SampleSortMemory {
    /// # Safety
    ///
    /// As for [`SortMemory::new`].
    #[inline(always)]
    const unsafe fn new() -> Self {
        let (mut area, most) = (Area::OF_PATH, 1024 * ITEMS as u32 / STEP);
        Self { sample: area.take(most), bounds: area.take(most), starts: area.take(most + 1) }
    }
}

impl SortMemory {
    /// # Safety
    ///
    /// The fast path has gathered the items, and ended.
    #[inline(always)]
    pub(super) unsafe fn new(rows: &FastRows) -> Self {
        Self {
            items: region(Span::of_gathered_items(rows)),
            slots: rows.slots,
            by_sample: SampleSortMemory::new(),
        }
    }

    /// The memory in which so many of the items are sorted by buckets.
    #[inline(always)]
    pub(super) fn buffer<const THREADS: u32>(&mut self, count: u32) -> SortBuffer<u32, THREADS, ITEMS> {
        // SAFETY: the slots of a call that sorts have room for that.
        unsafe { SortBuffer::carve(self.slots, count) }
    }
}
