//! The regions of shared memory that one warp of the warp kernel uses.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::stages::candidates::CandidateBuffer;
use cluster_topk_abi::policy::WarpMemory;

/// One warp's shared memory. `staging`, `selected_indices` and `sort_items` overlay each other. After the
/// last use of `staging`, the region holds either the selected indices or the items to be sorted.
#[derive(Clone, Copy)]
pub(super) struct WarpSharedMemory<W: OrderedKey, const ITEMS: usize> {
    /// The byte offset at which the warp's memory starts. The first word there counts the candidates.
    base_offset: u32,
    /// The area to which each lane copies its keys that pass the bound, so that it can index them at run
    /// time. See [`StagedKeys`](crate::stages::candidates::StagedKeys).
    pub(super) staging: Shared<W>,
    /// The indices of the selected items, in output order, for output that needs no sort.
    pub(super) selected_indices: Shared<u32>,
    /// The selected items with their ordered keys, for output that must still be sorted.
    pub(super) sort_items: SharedItems<W>,
}

impl<W: OrderedKey, const ITEMS: usize> WarpSharedMemory<W, ITEMS> {
    const LAYOUT: WarpMemory = WarpMemory::new(W::BYTES, ITEMS as u32);

    /// Returns the regions of the warp whose memory starts at byte `base_offset`.
    ///
    /// # Safety
    ///
    /// The launch must provide a [`WarpMemory`] at `base_offset`, which only this warp uses.
    #[inline(always)]
    pub(super) unsafe fn carve(base_offset: u32) -> Self {
        let (staging_offset, len) = (base_offset + Self::LAYOUT.staging, ITEMS as u32 * WARP_SIZE);
        let (selected_indices, sort_items) = (
            Shared::carve(staging_offset, len),
            SharedItems::carve(staging_offset, base_offset + Self::LAYOUT.sorted_indices, len),
        );
        Self { base_offset, staging: Shared::carve(staging_offset, len), selected_indices, sort_items }
    }

    /// Returns an empty candidate buffer, with a capacity that depends on `k`. Lane 0 clears it, so the lanes
    /// must execute a warp barrier before they use it.
    #[inline(always)]
    pub(super) fn init_candidates(self, k: u32) -> CandidateBuffer<W> {
        let (items_offset, indices_offset) =
            (self.base_offset + Self::LAYOUT.candidates, self.base_offset + Self::LAYOUT.indices);
        // SAFETY: the buffer is part of the memory that the caller of `carve` has provided.
        let candidates = unsafe {
            CandidateBuffer::carve(
                items_offset,
                indices_offset,
                Self::LAYOUT.candidate_capacity(k),
                self.base_offset,
            )
        };
        if thread::lane() == 0 {
            candidates.clear();
        }
        candidates
    }

    /// Returns the index in the segment of the selected item at output offset `offset`. `has_index_list` says
    /// whether `selected_indices` has been filled. If it has not, and the output is unsorted, all keys are
    /// selected in their original order.
    #[inline(always)]
    pub(super) fn selected_index(self, offset: u32, is_sorted: bool, has_index_list: bool) -> u32 {
        match (is_sorted, has_index_list) {
            (true, _) => self.sort_items.index(offset),
            (false, true) => self.selected_indices.load(offset),
            (false, false) => offset,
        }
    }
}
