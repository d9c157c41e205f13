//! The entries of the page table for a block's keys. Each thread loads one beside its keys, and keeps it in
//! the slots, so that no load from global memory delays the output.

use super::super::output::IndexMap;
use super::super::row::Row;
use crate::arch::{opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::Region;
use cluster_topk_abi::params::FastFlags;

#[derive(Clone, Copy)]
pub(super) struct Entries {
    map: IndexMap,
    /// The index of the block's first key. It wraps around if that belongs to the row's head.
    pub(super) first_index: u32,
    are_too_many: bool,
}

impl Entries {
    #[inline(always)]
    pub(super) fn of<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        row: &Row<'_, K, THREADS, IN_CLUSTER>,
        first_index: u32,
    ) -> Self {
        Self { map: row.map(), first_index, are_too_many: row.has(FastFlags::SMALL_PAGES) }
    }

    #[inline(always)]
    fn first_page(self) -> u32 {
        (self.first_index as i32).wrapping_shr(self.map.page_shift) as u32
    }

    /// Starts the load of this thread's entry, if its page begins before key `end`.
    #[inline(always)]
    pub(super) fn load_own(self, end: u32) -> u32 {
        // A branch keeps these instructions behind the loads of the keys.
        if !self.map.has_table() {
            return self.map.entry_if(0, false);
        }
        let page = self.first_page().wrapping_add(opaque(thread::index()));
        self.map.entry_if(page, page < self.map.pages(end))
    }

    /// Keeps what becomes of the first index of this thread's page.
    #[inline(always)]
    pub(super) fn keep_own(self, entry: u32, kept: &mut Region<u32>) {
        kept.get_mut().store(thread::index(), self.map.translated(0, entry));
    }

    /// What is written for a key of the block, behind a barrier that has followed
    /// [`keep_own`](Self::keep_own).
    #[inline(always)]
    pub(super) fn translated(self, index: u32, kept: &Region<u32>) -> u32 {
        if self.are_too_many {
            return self.map.translated(index, self.map.entry_of(index));
        }
        let of_page = kept.get().load(self.map.page_of(index).wrapping_sub(self.first_page()));
        of_page.wrapping_add(self.map.in_page(index))
    }
}
