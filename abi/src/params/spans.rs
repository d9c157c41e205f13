//! The regions of the serving kernel's shared memory whose place or length depends on the call. The kernel
//! makes its regions of these, and the test `map_of_plans` checks that those in use together lie apart.

use super::{FastRows, ServingPlan};
use crate::policy::ServingMemory;
use core::marker::PhantomData;

/// Adjacent elements of shared memory.
#[derive(Clone, Copy, Debug)]
pub struct Span<T> {
    /// The byte at which they begin.
    pub offset: u32,
    /// Their number.
    pub len: u32,
    of: PhantomData<T>,
}

impl<T> Span<T> {
    #[inline(always)]
    const fn new(offset: u32, len: u32) -> Self {
        Self { offset, len, of: PhantomData }
    }
}

impl Span<u64> {
    /// The list of a call that sorts on the fast path: first the splitter's items, and then the better ones.
    #[must_use]
    #[inline(always)]
    pub const fn of_gathered_items(rows: &FastRows) -> Self {
        Self::new(rows.list, rows.k + ServingMemory::BEYOND_SELECTED)
    }

    /// The extents of so many `rows` that a block looks at before its first job.
    #[must_use]
    #[inline(always)]
    pub const fn of_extents(plan: &ServingPlan, rows: u32) -> Self {
        Self::new(plan.memory.slots, rows)
    }
}

/// Those of the fast path for short rows.
#[derive(Clone, Copy, Debug)]
pub struct ShortSpans {
    /// The list of a call that does not sort.
    pub list: Span<u32>,
    /// That of one that does.
    pub gathered: Span<u64>,
    /// An entry of the page table for each thread.
    pub entries: Span<u32>,
}

impl ShortSpans {
    /// Those of a block with so many `threads`.
    #[must_use]
    #[inline(always)]
    pub const fn of(rows: &FastRows, threads: u32) -> Self {
        Self {
            list: Span::new(rows.list, rows.k),
            gathered: Span::of_gathered_items(rows),
            entries: Span::new(rows.slots, threads),
        }
    }
}

/// Those of the fast path for long rows.
#[derive(Clone, Copy, Debug)]
pub struct LongSpans {
    /// The list of a call that does not sort.
    pub list: Span<u32>,
    /// That of one that does.
    pub gathered: Span<u64>,
    /// All slots. Beside the rings or the bitmap, candidates keep to their [room](super::LongRows::room).
    pub candidates: Span<u64>,
    /// The rings of the warps that stream.
    pub rings: Span<u32>,
    /// A bit for each key of the block.
    pub bitmap: Span<u32>,
    /// A sum for each of its words.
    pub before_word: Span<u32>,
    /// Where the items are put in order without a bitmap.
    pub ordering: Span<u32>,
}

impl LongSpans {
    /// Those of a call.
    #[must_use]
    #[inline(always)]
    pub const fn of(rows: &FastRows, plan: &ServingPlan) -> Self {
        let behind_room = rows.slots + 8 * rows.long.room;
        Self {
            candidates: Span::new(rows.slots, plan.capacity),
            rings: Span::new(behind_room, rows.long.readers * (ServingPlan::RING_BYTES / 4)),
            bitmap: Span::new(behind_room, rows.long.bitmap_keys / 32),
            before_word: Span::new(rows.slots, rows.long.bitmap_keys / 32),
            ordering: Span::new(rows.slots, (plan.memory.bytes - rows.slots) / 4),
            list: Span::new(rows.list, rows.k),
            gathered: Span::of_gathered_items(rows),
        }
    }
}

/// Those of the general path.
#[derive(Clone, Copy, Debug)]
pub struct GeneralSpans {
    /// The counts of the keys.
    pub histogram: Span<u32>,
    /// The selected items.
    pub list: Span<u32>,
    /// Both halves of the slots.
    pub slots: Span<u32>,
    /// Where the listed items are put in order.
    pub ordering: Span<u32>,
    /// The best items so far of a split row in trouble.
    pub rescued: Span<u64>,
}

impl GeneralSpans {
    /// Those of a call.
    #[must_use]
    #[inline(always)]
    pub const fn of(plan: &ServingPlan) -> Self {
        let ServingMemory { list, slots, bytes } = plan.memory;
        Self {
            histogram: Span::new(ServingMemory::HISTOGRAM, plan.buckets),
            list: Span::new(list, (slots - list) / 4),
            slots: Span::new(slots, 2 * plan.capacity),
            ordering: Span::new(slots, (bytes - slots) / 4),
            rescued: Span::new(slots, plan.capacity),
        }
    }
}
