//! The items that a selecting kernel has left to a sort: their indices lie at the front of the segment's row
//! of the workspace, in any order.

use crate::arch::global::Global;
use crate::primitives::ordered_key::{Key, KeyOrder};
use crate::primitives::segment::Segment;
use cluster_topk_abi::params::SortParams;

/// The selected items of a segment.
#[derive(Clone, Copy)]
pub(super) struct SortInput<'p, K: Key> {
    pub(super) segment: Segment<'p, K>,
    /// Their number.
    pub(super) count: u32,
    /// The address of the row.
    pub(super) row_address: u64,
}

impl<'p, K: Key> SortInput<'p, K> {
    /// Those of segment `number`.
    ///
    /// # Safety
    ///
    /// `params` describes live device memory with such a segment, and the selecting kernel has run with the
    /// parameters [`selection`](SortParams::selection) on the same memory.
    #[inline(always)]
    pub(super) unsafe fn new(params: &'p SortParams, number: u32) -> Self {
        let segment = Segment::<K>::new(&params.call, number.into());
        // Never more than a row of the workspace holds, whatever the numbers in device memory are.
        let count = segment.selected_count().min(params.row_capacity);
        let row_address = params.workspace.wrapping_add(u64::from(number).wrapping_mul(params.row_bytes));
        Self { segment, count, row_address }
    }

    /// The greatest index. An index beyond it, which somebody else must have written to the workspace, is cut
    /// to it: no access leaves the keys.
    #[inline(always)]
    pub(super) fn last_index(&self) -> u32 {
        self.segment.len().wrapping_sub(1)
    }

    /// Loads the ordered keys and the indices of the items at `positions`, all in flight together. Any
    /// thread.
    #[inline(always)]
    pub(super) fn load<const N: usize>(&self, positions: [u32; N]) -> [(K::Ordered, u32); N] {
        // SAFETY: so many indices fit the row.
        let listed = unsafe { Global::<u32>::new(self.row_address, self.count.into()) };
        let indices = positions.map(|at| listed.load(at.into())).map(|index| index.min(self.last_index()));
        let keys = indices.map(|index| self.segment.load_key(index));
        let ordered = KeyOrder::from_params(self.segment.params).ordered_array(&keys);
        core::array::from_fn(|nth| (ordered[nth], indices[nth]))
    }
}
