//! A segment's row of the workspace, as the grid sort uses it. The row has two halves. Each *distribution*,
//! which is one step that groups items into buckets, moves the items from one half to the other. Items are
//! stored as *records*, which hold an ordered key and an index.

use crate::arch::{block, thread};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::records::GlobalRecords;
use crate::sort::selected::SortInput;

/// A set of items that will fill the output slots `start..start + count`. Until they are sorted, they are
/// stored in any order in the same range of one half of the workspace row.
#[derive(Clone, Copy)]
pub(super) struct GridSortPart {
    pub(super) start: u32,
    pub(super) count: u32,
    /// The half of the row that holds the items' records: 0 or 1.
    half: u32,
    /// Whether the records do not exist yet, so that the items must be loaded through the indices that the
    /// selection kernel has left in half 0.
    pub(super) has_only_indices: bool,
}

impl GridSortPart {
    /// Returns the part that consists of all `count` selected items. Their records will be stored in half 1.
    #[inline(always)]
    pub(super) fn all_selected(count: u32) -> Self {
        Self { start: 0, count, half: 1, has_only_indices: true }
    }

    /// Returns this part as it is after its records have been written.
    #[inline(always)]
    pub(super) fn as_records(self) -> Self {
        Self { has_only_indices: false, ..self }
    }

    /// Returns this part as it is after its records have been moved to the other half of the row.
    #[inline(always)]
    pub(super) fn in_other_half(self) -> Self {
        Self { half: self.half ^ 1, has_only_indices: false, ..self }
    }

    /// Returns the items `start..end` of this part, where both bounds are relative to the part's start.
    #[inline(always)]
    pub(super) fn slice(self, start: u32, end: u32) -> Self {
        Self { start: self.start + start, count: end - start, ..self }
    }
}

/// A segment's row of the workspace, together with the calling block's stack of *postponed* parts. These are
/// buckets that were too large for the block to sort at once, and that it has yet to distribute again.
pub(super) struct GridSortRow<'p, K: Key> {
    pub(super) selected: SortInput<'p, K>,
    /// The number of records that fit in each half of the row.
    half_capacity: u32,
    /// The top of the stack of parts that this block has postponed, or an empty part if there is none.
    ///
    /// The stack is a linked list inside the row, so its depth is unlimited. A postponed part occupies its
    /// range in only one half of the row. The first record of the same range in the other half is therefore
    /// free, and describes the next part on the stack.
    postponed: GridSortPart,
}

impl<'p, K: Key> GridSortRow<'p, K> {
    /// Wraps the workspace row of `selected`, with an empty stack.
    ///
    /// # Safety
    ///
    /// The row must have two halves of `half_capacity` records each, and only this block's group may use it.
    #[inline(always)]
    pub(super) unsafe fn new(selected: SortInput<'p, K>, half_capacity: u32) -> Self {
        // An empty part marks the empty stack. Only its count of 0 matters.
        Self { selected, half_capacity, postponed: GridSortPart::all_selected(0).in_other_half() }
    }

    /// Returns the whole half of the row in which `part` is stored.
    #[inline(always)]
    pub(super) fn records_of(&self, part: GridSortPart) -> GlobalRecords<K::Ordered> {
        // SAFETY: the caller of `new` guarantees that both halves exist and belong to this group.
        unsafe {
            GlobalRecords::from_workspace_half(self.selected.row_address, self.half_capacity, part.half)
        }
    }

    /// Returns the ordered keys and the indices of the items of `part` at `positions`. The positions count
    /// from the start of the part's half of the row, not from the start of the part.
    #[inline(always)]
    pub(super) fn load<const N: usize>(
        &self,
        part: GridSortPart,
        positions: [u32; N],
    ) -> [(K::Ordered, u32); N] {
        if part.has_only_indices {
            self.selected.load(positions)
        } else {
            positions.map(|position| self.records_of(part).get(position))
        }
    }

    /// Pushes `part` onto the stack of postponed parts. All threads of the block must call this with the same
    /// part.
    #[inline(always)]
    pub(super) fn postpone(&mut self, part: GridSortPart) {
        let GridSortPart { start, count, half, .. } = self.postponed;
        if thread::index() == 0 {
            // Link to the previous top of the stack. The record's key holds that part's count, and the
            // record's index holds its start and its half. With a shift of 0, `from_shifted` only converts
            // the count to the key's type.
            self.records_of(part.in_other_half()).set(
                part.start,
                K::Ordered::from_shifted(count, 0),
                start << 1 | half,
            );
        }
        self.postponed = part;
    }

    /// Pops a part from the stack of postponed parts, and returns an empty part if the stack is empty. It
    /// starts with a block barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together.
    #[inline(always)]
    pub(super) unsafe fn take_postponed(&mut self) -> GridSortPart {
        block::sync();
        let part = self.postponed;
        if part.count > 0 {
            let (count, start_and_half) = self.records_of(part.in_other_half()).get(part.start);
            // The clamps keep all accesses within the row, even if the workspace holds garbage.
            let start = (start_and_half >> 1).min(self.selected.count);
            let count = count.low_u32().min(self.selected.count - start);
            self.postponed = GridSortPart { start, count, half: start_and_half & 1, has_only_indices: false };
        }
        part
    }
}
