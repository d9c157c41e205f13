//! The shared memory of a warp.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::stages::candidates::CandidateBuffer;
use cluster_topk_abi::policy::WarpMemory;

/// The staged keys, and after their last use the selected indices or the items to be sorted, have the same
/// place.
#[derive(Clone, Copy)]
pub(super) struct WarpSharedMemory<W: OrderedKey, const ITEMS: usize> {
    base_offset: u32,
    pub(super) staging: Shared<W>,
    pub(super) selected_indices: Shared<u32>,
    pub(super) sort_items: SharedItems<W>,
}

impl<W: OrderedKey, const ITEMS: usize> WarpSharedMemory<W, ITEMS> {
    const LAYOUT: WarpMemory = WarpMemory::new(W::BYTES, ITEMS as u32);

    /// # Safety
    ///
    /// The warp has a [`WarpMemory`] to itself from byte `front` on.
    #[inline(always)]
    pub(super) unsafe fn carve(base_offset: u32) -> Self {
        let (staged, len) = (base_offset + Self::LAYOUT.staging, ITEMS as u32 * WARP_SIZE);
        let (selected_indices, sort_items) = (
            Shared::carve(staged, len),
            SharedItems::carve(staged, base_offset + Self::LAYOUT.sorted_indices, len),
        );
        Self { base_offset, staging: Shared::carve(staged, len), selected_indices, sort_items }
    }

    /// The candidates for `k` items. They are empty after the next barrier.
    #[inline(always)]
    pub(super) fn init_candidates(self, k: u32) -> CandidateBuffer<W> {
        let (words, indices) =
            (self.base_offset + Self::LAYOUT.candidates, self.base_offset + Self::LAYOUT.indices);
        // SAFETY: a part of the memory that `carve` was given.
        let candidates = unsafe {
            CandidateBuffer::carve(words, indices, Self::LAYOUT.candidate_capacity(k), self.base_offset)
        };
        if thread::lane() == 0 {
            candidates.clear();
        }
        candidates
    }

    /// The index of the item at an output offset. Without a list all keys are selected.
    #[inline(always)]
    pub(super) fn selected_index(self, offset: u32, sorted: bool, has_list: bool) -> u32 {
        match (sorted, has_list) {
            (true, _) => self.sort_items.index(offset),
            (false, true) => self.selected_indices.load(offset),
            (false, false) => offset,
        }
    }
}
