//! A segment's row of the workspace, between whose two halves the items move.

use crate::arch::{block, thread};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::records::GlobalRecords;
use crate::sort::selected::SortInput;

/// Items that have neighbouring places in the output, and lie at these places of one half, in any order.
#[derive(Clone, Copy)]
pub(super) struct GridSortPart {
    pub(super) start: u32,
    pub(super) count: u32,
    /// The half, 0 or 1.
    half: u32,
    /// Whether they are only the indices that the selecting kernel has left in half 0, and not yet records.
    pub(super) has_only_indices: bool,
}

impl GridSortPart {
    /// All `count` selected items. They become records in half 1.
    #[inline(always)]
    pub(super) fn all_selected(count: u32) -> Self {
        Self { start: 0, count, half: 1, has_only_indices: true }
    }

    /// The same items, once they are records.
    #[inline(always)]
    pub(super) fn as_records(self) -> Self {
        Self { has_only_indices: false, ..self }
    }

    /// The same items in the other half.
    #[inline(always)]
    pub(super) fn in_other_half(self) -> Self {
        Self { half: self.half ^ 1, has_only_indices: false, ..self }
    }

    /// Its items `from..to`.
    #[inline(always)]
    pub(super) fn slice(self, from: u32, to: u32) -> Self {
        Self { start: self.start + from, count: to - from, ..self }
    }
}

/// The row, as one block sees it.
pub(super) struct GridSortRow<'p, K: Key> {
    pub(super) selected: SortInput<'p, K>,
    /// The records that a half has room for.
    half_capacity: u32,
    /// The top of a stack of the parts that this block has postponed. The places of a part are free in the
    /// other half, and its first record there describes the part below it. So the stack has no limit.
    postponed: GridSortPart,
}

impl<'p, K: Key> GridSortRow<'p, K> {
    /// # Safety
    ///
    /// The row has two halves for `room` records each, which only this block's group uses.
    #[inline(always)]
    pub(super) unsafe fn new(selected: SortInput<'p, K>, half_capacity: u32) -> Self {
        Self { selected, half_capacity, postponed: GridSortPart::all_selected(0).in_other_half() }
    }

    /// All records of the half in which a part lies.
    #[inline(always)]
    pub(super) fn records_of(&self, part: GridSortPart) -> GlobalRecords<K::Ordered> {
        // SAFETY: the promise made with the row.
        unsafe {
            GlobalRecords::from_workspace_half(self.selected.row_address, self.half_capacity, part.half)
        }
    }

    /// Loads the ordered keys and the indices of the items of a part at `positions` of the row. Any thread.
    #[inline(always)]
    pub(super) fn load<const N: usize>(
        &self,
        part: GridSortPart,
        positions: [u32; N],
    ) -> [(K::Ordered, u32); N] {
        if part.has_only_indices {
            self.selected.load(positions)
        } else {
            positions.map(|at| self.records_of(part).get(at))
        }
    }

    /// Puts a part on the stack. All threads of the block.
    #[inline(always)]
    pub(super) fn postpone(&mut self, part: GridSortPart) {
        let GridSortPart { start, count, half, .. } = self.postponed;
        if thread::index() == 0 {
            self.records_of(part.in_other_half()).set(
                part.start,
                K::Ordered::from_shifted(count, 0),
                start << 1 | half,
            );
        }
        self.postponed = part;
    }

    /// Takes a part off the stack; an empty one if there is none. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub(super) unsafe fn take_postponed(&mut self) -> GridSortPart {
        block::sync();
        let part = self.postponed;
        if part.count > 0 {
            let (count, place) = self.records_of(part.in_other_half()).get(part.start);
            // Whatever the workspace holds, no access leaves the row.
            let start = (place >> 1).min(self.selected.count);
            let count = count.low_u32().min(self.selected.count - start);
            self.postponed = GridSortPart { start, count, half: place & 1, has_only_indices: false };
        }
        part
    }
}
