//! The shared memory of a warp.

use crate::arch::shared::Shared;
use crate::arch::thread::{self, WARP};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::OrderedKey;
use crate::stages::candidates::Candidates;
use cluster_topk_abi::policy::WarpMemory;

/// The staged keys, and after their last use the selected indices or the items to be sorted, have the same
/// place.
#[derive(Clone, Copy)]
pub(super) struct Memory<W: OrderedKey, const ITEMS: usize> {
    front: u32,
    pub(super) staging: Shared<W>,
    pub(super) selected: Shared<u32>,
    pub(super) items: Items<W>,
}

impl<W: OrderedKey, const ITEMS: usize> Memory<W, ITEMS> {
    const LAYOUT: WarpMemory = WarpMemory::of(W::BYTES, ITEMS as u32);

    /// # Safety
    ///
    /// The warp has a [`WarpMemory`] to itself from byte `front` on.
    #[inline(always)]
    pub(super) unsafe fn carve(front: u32) -> Self {
        let (staged, len) = (front + Self::LAYOUT.staged, ITEMS as u32 * WARP);
        let (selected, items) =
            (Shared::carve(staged, len), Items::carve(staged, front + Self::LAYOUT.sorted_indices, len));
        Self { front, staging: Shared::carve(staged, len), selected, items }
    }

    /// The candidates for `k` items. They are empty after the next barrier.
    #[inline(always)]
    pub(super) fn candidates(self, k: u32) -> Candidates<W> {
        let (words, indices) = (self.front + Self::LAYOUT.candidates, self.front + Self::LAYOUT.indices);
        // SAFETY: a part of the memory that `carve` was given.
        let candidates = unsafe { Candidates::carve(words, indices, Self::LAYOUT.capacity(k), self.front) };
        if thread::lane() == 0 {
            candidates.clear();
        }
        candidates
    }

    /// The index of the item at an output offset. Without a list all keys are selected.
    #[inline(always)]
    pub(super) fn index(self, offset: u32, sorted: bool, has_list: bool) -> u32 {
        match (sorted, has_list) {
            (true, _) => self.items.index(offset),
            (false, true) => self.selected.load(offset),
            (false, false) => offset,
        }
    }
}
