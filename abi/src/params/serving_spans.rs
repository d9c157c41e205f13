//! The regions of the serving kernel's shared memory whose offset or length depends on the call.
//!
//! A *span* is the offset and length of one region. Some spans overlap on purpose, because they are used at
//! different times. The test `map_of_plans` checks that the spans which are used at the same time are
//! disjoint.

use super::{FastPathParams, ServingPlan};
use crate::policy::ServingMemory;
use core::marker::PhantomData;

/// A range of consecutive elements of type `T` in shared memory.
#[derive(Clone, Copy, Debug)]
pub struct SmemSpan<T> {
    /// Offset of the first element, in bytes.
    pub offset: u32,
    /// Number of elements.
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
    /// Returns the span of the list that the fast path sorts. The list holds all items of the bucket that
    /// contains the k-th key, followed by the items of the better buckets.
    #[must_use]
    #[inline(always)]
    pub const fn for_sort_list(params: &FastPathParams) -> Self {
        Self::new(params.list_offset, params.k + ServingMemory::MAX_EXTRA_SORTED_ITEMS)
    }

    /// Returns the span in which a block stores the starts and lengths of `rows` rows, while it works out
    /// which rows are assigned to it.
    #[must_use]
    #[inline(always)]
    pub const fn for_row_extents(plan: &ServingPlan, rows: u32) -> Self {
        Self::new(plan.memory.slots, rows)
    }
}

/// The call-dependent regions of the fast path for short rows, whose keys fit in registers.
#[derive(Clone, Copy, Debug)]
pub struct ShortRowSpans {
    /// The indices of the selected items, if the output is not sorted by key.
    pub list: SmemSpan<u32>,
    /// The items to sort, if the output is sorted by key.
    pub sort_list: SmemSpan<u64>,
    /// One page table entry per thread.
    pub page_entries: SmemSpan<u32>,
}

impl ShortRowSpans {
    /// Returns the spans for a block of `threads` threads.
    #[must_use]
    #[inline(always)]
    pub const fn new(params: &FastPathParams, threads: u32) -> Self {
        Self {
            list: SmemSpan::new(params.list_offset, params.k),
            sort_list: SmemSpan::for_sort_list(params),
            page_entries: SmemSpan::new(params.slots_offset, threads),
        }
    }
}

/// The call-dependent regions of the fast path for long rows, whose keys are streamed through shared memory.
#[derive(Clone, Copy, Debug)]
pub struct LongRowSpans {
    /// The indices of the selected items, if the output is not sorted by key.
    pub list: SmemSpan<u32>,
    /// The items to sort, if the output is sorted by key.
    pub sort_list: SmemSpan<u64>,
    /// All [slots](ServingPlan::slot_capacity). While the rings or the bitmap are in use, only the first
    /// [`candidate_capacity`](super::LongRowParams::candidate_capacity) slots may hold candidates.
    pub candidates: SmemSpan<u64>,
    /// One *ring* per streaming warp: a double buffer into which the warp loads its keys.
    pub rings: SmemSpan<u32>,
    /// One bit per key of the block, which is used to write the items in index order. It overlays the rings.
    pub bitmap: SmemSpan<u32>,
    /// One prefix sum per word of the bitmap. It overlays the candidates.
    pub word_prefix_sums: SmemSpan<u32>,
    /// Scratch memory for sorting the items by index if the bitmap cannot be used. It overlays all slots.
    pub sort_scratch: SmemSpan<u32>,
}

impl LongRowSpans {
    /// Returns the spans for a launch with these parameters.
    #[must_use]
    #[inline(always)]
    pub const fn new(params: &FastPathParams, plan: &ServingPlan) -> Self {
        let candidates_end = params.slots_offset + 8 * params.long_rows.candidate_capacity;
        Self {
            candidates: SmemSpan::new(params.slots_offset, plan.slot_capacity),
            rings: SmemSpan::new(
                candidates_end,
                params.long_rows.streaming_warps * (ServingPlan::RING_BYTES / 4),
            ),
            bitmap: SmemSpan::new(candidates_end, params.long_rows.bitmap_capacity / 32),
            word_prefix_sums: SmemSpan::new(params.slots_offset, params.long_rows.bitmap_capacity / 32),
            sort_scratch: SmemSpan::new(params.slots_offset, (plan.memory.bytes - params.slots_offset) / 4),
            list: SmemSpan::new(params.list_offset, params.k),
            sort_list: SmemSpan::for_sort_list(params),
        }
    }
}

/// The call-dependent regions of the general path.
#[derive(Clone, Copy, Debug)]
pub struct GeneralPathSpans {
    /// One count per bucket.
    pub histogram: SmemSpan<u32>,
    /// The list of selected items.
    pub list: SmemSpan<u32>,
    /// Both halves of the [slots](ServingPlan::slot_capacity), as 32-bit words.
    pub slots: SmemSpan<u32>,
    /// Scratch memory for sorting the listed items. It overlays the slots.
    pub sort_scratch: SmemSpan<u32>,
    /// The best items found so far by a *recovery*: the slower selection that the blocks of a divided launch
    /// fall back to if a split row has a NaN or too many candidates. It overlays the slots.
    pub recovery_items: SmemSpan<u64>,
}

impl GeneralPathSpans {
    /// Returns the spans for a launch with this plan.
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
