//! A segment's row of the workspace, between whose two halves the items move.

use crate::arch::{block, thread};
use crate::primitives::ordered_key::{Key, OrderedKey};
use crate::primitives::records::Records;
use crate::sort::selected::Selected;

/// Items that have neighbouring places in the output, and lie at these places of one half, in any order.
#[derive(Clone, Copy)]
pub(super) struct Part {
    pub(super) start: u32,
    pub(super) count: u32,
    /// The half, 0 or 1.
    half: u32,
    /// Whether they are only the indices that the selecting kernel has left in half 0, and not yet records.
    pub(super) are_indices: bool,
}

impl Part {
    /// All `count` selected items. They become records in half 1.
    #[inline(always)]
    pub(super) fn selected(count: u32) -> Self {
        Self { start: 0, count, half: 1, are_indices: true }
    }

    /// The same items, once they are records.
    #[inline(always)]
    pub(super) fn as_records(self) -> Self {
        Self { are_indices: false, ..self }
    }

    /// The same items in the other half.
    #[inline(always)]
    pub(super) fn moved(self) -> Self {
        Self { half: self.half ^ 1, are_indices: false, ..self }
    }

    /// Its items `from..to`.
    #[inline(always)]
    pub(super) fn slice(self, from: u32, to: u32) -> Self {
        Self { start: self.start + from, count: to - from, ..self }
    }
}

/// The row, as one block sees it.
pub(super) struct Row<'p, K: Key> {
    pub(super) selected: Selected<'p, K>,
    /// The records that a half has room for.
    room: u32,
    /// The top of a stack of the parts that this block has postponed. The places of a part are free in the
    /// other half, and its first record there describes the part below it. So the stack has no limit.
    postponed: Part,
}

impl<'p, K: Key> Row<'p, K> {
    /// # Safety
    ///
    /// The row has two halves for `room` records each, which only this block's group uses.
    #[inline(always)]
    pub(super) unsafe fn of(selected: Selected<'p, K>, room: u32) -> Self {
        Self { selected, room, postponed: Part::selected(0).moved() }
    }

    /// All records of the half in which a part lies.
    #[inline(always)]
    pub(super) fn half_of(&self, part: Part) -> Records<K::Ordered> {
        // SAFETY: the promise made with the row.
        unsafe { Records::half(self.selected.row, self.room, part.half) }
    }

    /// Loads the ordered keys and the indices of the items of a part at `positions` of the row. Any thread.
    #[inline(always)]
    pub(super) fn load<const N: usize>(&self, part: Part, positions: [u32; N]) -> [(K::Ordered, u32); N] {
        if part.are_indices {
            self.selected.load(positions)
        } else {
            positions.map(|at| self.half_of(part).get(at))
        }
    }

    /// Puts a part on the stack. All threads of the block.
    #[inline(always)]
    pub(super) fn postpone(&mut self, part: Part) {
        let Part { start, count, half, .. } = self.postponed;
        if thread::index() == 0 {
            self.half_of(part.moved()).set(part.start, K::Ordered::shifted(count, 0), start << 1 | half);
        }
        self.postponed = part;
    }

    /// Takes a part off the stack; an empty one if there is none. One barrier.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together.
    #[inline(always)]
    pub(super) unsafe fn take_postponed(&mut self) -> Part {
        block::sync();
        let part = self.postponed;
        if part.count > 0 {
            let (count, place) = self.half_of(part.moved()).get(part.start);
            // Whatever the workspace holds, no access leaves the row.
            let start = (place >> 1).min(self.selected.count);
            let count = count.low().min(self.selected.count - start);
            self.postponed = Part { start, count, half: place & 1, are_indices: false };
        }
        part
    }
}
