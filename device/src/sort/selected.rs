//! The input of a sort kernel that follows a selection kernel. The selection kernel has left the indices of
//! the selected items, in any order, at the start of each segment's row of the workspace.

use crate::arch::global::Global;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::SortParams;

/// The selected items of one segment, which are waiting in the workspace to be sorted.
#[derive(Clone, Copy)]
pub(super) struct SortInput<'p, K: Key> {
    pub(super) segment: Segment<'p, K>,
    /// The number of selected items.
    pub(super) count: u32,
    /// Device address of the segment's row of the workspace.
    pub(super) row_address: u64,
}

impl<'p, K: Key> SortInput<'p, K> {
    /// Locates the selected items of segment `segment_index`.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, and the segment must exist. A selection kernel must have
    /// run on the same memory, with [`SortParams::selection_params`].
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p SortParams, segment_index: u32) -> Self {
        let segment = Segment::<K>::new(&params.call, segment_index.into());
        // Clamp to the workspace row, because a k or a length that is read from device memory can be
        // anything.
        let count = segment.selected_count().min(params.row_capacity);
        let row_address =
            params.workspace.wrapping_add(u64::from(segment_index).wrapping_mul(params.row_bytes));
        Self { segment, count, row_address }
    }

    /// Returns the largest valid index in the segment. Indices from the workspace are clamped to it, so all
    /// accesses stay in bounds even if something else has overwritten the workspace.
    #[inline(always)]
    pub(super) fn last_index(&self) -> u32 {
        self.segment.len().wrapping_sub(1)
    }

    /// Returns the ordered keys and the indices of the items at `positions` in the workspace row. Each
    /// position must be below `count`. The loads for all positions are in flight together.
    #[inline(always)]
    pub(super) fn load<const N: usize>(&self, positions: [u32; N]) -> [(K::Ordered, u32); N] {
        // SAFETY: `new` has clamped `count` to the capacity of the row.
        let selected_indices = unsafe { Global::<u32>::new(self.row_address, self.count.into()) };
        let indices = positions
            .map(|position| selected_indices.load(position.into()))
            .map(|index| index.min(self.last_index()));
        let keys = indices.map(|index| self.segment.load_key(index));
        let ordered = KeyOrder::from_params(self.segment.params).ordered_array(&keys);
        core::array::from_fn(|i| (ordered[i], indices[i]))
    }
}
