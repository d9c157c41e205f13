//! The entries of the page table for a block's keys. Each thread loads one beside its keys, and keeps it in
//! the slots, so that no load from global memory delays the output.

use super::super::output::FastIndexMap;
use super::super::row::FastRow;
use crate::arch::{opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use cluster_topk_abi::params::FastPathFlags;

#[derive(Clone, Copy)]
pub(super) struct BlockPageEntries {
    map: FastIndexMap,
    /// The index of the block's first key. It wraps around if that belongs to the row's head.
    pub(super) first_index: u32,
    has_small_pages: bool,
}

impl BlockPageEntries {
    #[inline(always)]
    pub(super) fn new<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
        row: &FastRow<'_, K, THREADS, IN_CLUSTER>,
        first_index: u32,
    ) -> Self {
        Self { map: row.index_map(), first_index, has_small_pages: row.has_flag(FastPathFlags::SMALL_PAGES) }
    }

    #[inline(always)]
    fn first_page(self) -> u32 {
        (self.first_index as i32).wrapping_shr(self.map.page_shift) as u32
    }

    /// Starts the load of this thread's entry, if its page begins before key `end`.
    #[inline(always)]
    pub(super) fn load_thread_entry(self, end: u32) -> u32 {
        // A branch keeps these instructions behind the loads of the keys.
        if !self.map.has_table() {
            return self.map.load_entry_if(0, false);
        }
        let page = self.first_page().wrapping_add(opaque(thread::index()));
        self.map.load_entry_if(page, page < self.map.page_count(end))
    }

    /// Keeps what becomes of the first index of this thread's page.
    #[inline(always)]
    pub(super) fn cache_thread_entry(self, entry: u32, kept: &mut SharedRegion<u32>) {
        kept.get_mut().store(thread::index(), self.map.translate(0, entry));
    }

    /// What is written for a key of the block, behind a barrier that has followed
    /// [`cache_thread_entry`](Self::cache_thread_entry).
    #[inline(always)]
    pub(super) fn translate(self, index: u32, kept: &SharedRegion<u32>) -> u32 {
        if self.has_small_pages {
            return self.map.translate(index, self.map.load_entry_for_index(index));
        }
        let of_page = kept.get().load(self.map.page_of(index).wrapping_sub(self.first_page()));
        of_page.wrapping_add(self.map.offset_in_page(index))
    }
}
