//! The regions of the serving kernel's shared memory whose place or length depends on the call. The kernel
//! makes its regions of these, and the test `map_of_plans` checks that those in use together lie apart.

use super::{FastPathParams, ServingPlan};
use crate::policy::ServingMemory;
use core::marker::PhantomData;

/// Adjacent elements of shared memory.
#[derive(Clone, Copy, Debug)]
pub struct SmemSpan<T> {
    /// The byte at which they begin.
    pub offset: u32,
    /// Their number.
    pub len: u32,
    element_type: PhantomData<T>,
}

impl<T> SmemSpan<T> {
    #[inline(always)]
    const fn new(offset: u32, len: u32) -> Self {
        Self { offset, len, element_type: PhantomData }
    }
}

impl SmemSpan<u64> {
    /// The list of a call that sorts on the fast path: first the splitter's items, and then the better ones.
    #[must_use]
    #[inline(always)]
    pub const fn for_sort_list(rows: &FastPathParams) -> Self {
        Self::new(rows.list_offset, rows.k + ServingMemory::MAX_EXTRA_SORTED_ITEMS)
    }

    /// The extents of so many `rows` that a block looks at before its first job.
    #[must_use]
    #[inline(always)]
    pub const fn for_row_extents(plan: &ServingPlan, rows: u32) -> Self {
        Self::new(plan.memory.slots, rows)
    }
}

/// Those of the fast path for short rows.
#[derive(Clone, Copy, Debug)]
pub struct ShortRowSpans {
    /// The list of a call that does not sort.
    pub list: SmemSpan<u32>,
    /// That of one that does.
    pub sort_list: SmemSpan<u64>,
    /// An entry of the page table for each thread.
    pub page_entries: SmemSpan<u32>,
}

impl ShortRowSpans {
    /// Those of a block with so many `threads`.
    #[must_use]
    #[inline(always)]
    pub const fn new(rows: &FastPathParams, threads: u32) -> Self {
        Self {
            list: SmemSpan::new(rows.list_offset, rows.k),
            sort_list: SmemSpan::for_sort_list(rows),
            page_entries: SmemSpan::new(rows.slots_offset, threads),
        }
    }
}

/// Those of the fast path for long rows.
#[derive(Clone, Copy, Debug)]
pub struct LongRowSpans {
    /// The list of a call that does not sort.
    pub list: SmemSpan<u32>,
    /// That of one that does.
    pub sort_list: SmemSpan<u64>,
    /// All slots. Beside the rings or the bitmap, candidates keep to their [room](super::LongRows::candidate_capacity).
    pub candidates: SmemSpan<u64>,
    /// The rings of the warps that stream.
    pub rings: SmemSpan<u32>,
    /// A bit for each key of the block.
    pub bitmap: SmemSpan<u32>,
    /// A sum for each of its words.
    pub word_prefix_sums: SmemSpan<u32>,
    /// Where the items are put in order without a bitmap.
    pub sort_scratch: SmemSpan<u32>,
}

impl LongRowSpans {
    /// Those of a call.
    #[must_use]
    #[inline(always)]
    pub const fn new(rows: &FastPathParams, plan: &ServingPlan) -> Self {
        let behind_room = rows.slots_offset + 8 * rows.long_rows.candidate_capacity;
        Self {
            candidates: SmemSpan::new(rows.slots_offset, plan.slot_capacity),
            rings: SmemSpan::new(behind_room, rows.long_rows.streaming_warps * (ServingPlan::RING_BYTES / 4)),
            bitmap: SmemSpan::new(behind_room, rows.long_rows.bitmap_capacity / 32),
            word_prefix_sums: SmemSpan::new(rows.slots_offset, rows.long_rows.bitmap_capacity / 32),
            sort_scratch: SmemSpan::new(rows.slots_offset, (plan.memory.bytes - rows.slots_offset) / 4),
            list: SmemSpan::new(rows.list_offset, rows.k),
            sort_list: SmemSpan::for_sort_list(rows),
        }
    }
}

/// Those of the general path.
#[derive(Clone, Copy, Debug)]
pub struct GeneralPathSpans {
    /// The counts of the keys.
    pub histogram: SmemSpan<u32>,
    /// The selected items.
    pub list: SmemSpan<u32>,
    /// Both halves of the slots.
    pub slots: SmemSpan<u32>,
    /// Where the listed items are put in order.
    pub sort_scratch: SmemSpan<u32>,
    /// The best items so far of a split row in trouble.
    pub recovery_items: SmemSpan<u64>,
}

impl GeneralPathSpans {
    /// Those of a call.
    #[must_use]
    #[inline(always)]
    pub const fn new(plan: &ServingPlan) -> Self {
        let ServingMemory { list, slots, bytes } = plan.memory;
        Self {
            histogram: SmemSpan::new(ServingMemory::HISTOGRAM_OFFSET, plan.buckets),
            list: SmemSpan::new(list, (slots - list) / 4),
            slots: SmemSpan::new(slots, 2 * plan.slot_capacity),
            sort_scratch: SmemSpan::new(slots, (bytes - slots) / 4),
            recovery_items: SmemSpan::new(slots, plan.slot_capacity),
        }
    }
}
