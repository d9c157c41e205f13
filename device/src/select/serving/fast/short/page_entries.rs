//! Caches the page-table entries for a block's keys in shared memory. Each thread loads one entry together
//! with its keys, so that writing the output does not have to wait for a load from global memory.

use super::super::output::FastIndexMap;
use super::super::row::FastRow;
use crate::arch::{opaque, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::region::SharedRegion;
use cluster_topk_abi::params::FastPathFlags;

/// Translates the indices of a block's keys, using the cached entries where possible.
#[derive(Clone, Copy)]
pub(super) struct BlockPageEntries {
    map: FastIndexMap,
    /// The index of the block's first key. It is a wrapped negative number if that key is in the row's head.
    pub(super) first_index: u32,
    /// Whether the block's keys may span more pages than it has threads, in which case the cache is not used.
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

    /// Returns the page of the block's first key, or a wrapped −1 if that key is in the row's head.
    #[inline(always)]
    fn first_page(self) -> u32 {
        (self.first_index as i32).wrapping_shr(self.map.page_shift) as u32
    }

    /// Starts loading the page-table entry that this thread will cache. Thread `t` takes the `t`-th page from
    /// the block's first page on, and loads nothing unless that page starts before index `end`.
    #[inline(always)]
    pub(super) fn load_thread_entry(self, end: u32) -> u32 {
        // Without a table, nothing is loaded, and the entry is the call's constant index offset. This branch
        // also keeps the instructions below from being scheduled before the loads of the keys.
        if !self.map.has_table() {
            return self.map.load_entry_if(0, false);
        }
        let page = self.first_page().wrapping_add(opaque(thread::index()));
        self.map.load_entry_if(page, page < self.map.page_count(end))
    }

    /// Stores the translated index of the first key of this thread's page, given the page's `entry`.
    #[inline(always)]
    pub(super) fn cache_thread_entry(self, entry: u32, cached_entries: &mut SharedRegion<u32>) {
        cached_entries.get_mut().store(thread::index(), self.map.translate(0, entry));
    }

    /// Returns the low 32 bits of the translated `index`, which must belong to a key of this block. A barrier
    /// must have followed [`cache_thread_entry`](Self::cache_thread_entry).
    #[inline(always)]
    pub(super) fn translate(self, index: u32, cached_entries: &SharedRegion<u32>) -> u32 {
        if self.has_small_pages {
            return self.map.translate(index, self.map.load_entry_for_index(index));
        }
        let page_start = cached_entries.get().load(self.map.page_of(index).wrapping_sub(self.first_page()));
        page_start.wrapping_add(self.map.offset_in_page(index))
    }
}
