//! The layout of shared memory on the path for short rows. See [that of the
//! block](crate::select::serving::memory).

use super::splitter::BUCKETS;
use crate::arch::block;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::region::SharedRegion;
use crate::select::serving::memory::{ClusterSums, SharedArena, clear, region};
use cluster_topk_abi::params::{FastPathParams, ShortRowSpans};
use cluster_topk_abi::policy::ServingMemory;

pub(super) struct ShortRowMemory {
    pub(super) counts: ShortRowCounts,
    pub(super) search: ShortRowSearchMemory,
    /// What the block tells its peers of a plateau.
    pub(super) plateau_counts: SharedRegion<u32>,
    /// The items of the splitter.
    pub(super) splitter_items: SharedRegion<u64>,
    /// For each of these, its translated index, if the items come in any order.
    pub(super) translated_indices: SharedRegion<u32>,
    /// For each of these, whether it is selected, if they come by index.
    pub(super) winner_flags: SharedRegion<u32>,
    /// For each warp, its selected keys, if they come by index, and its ties of a plateau.
    pub(super) warp_selected_counts: SharedRegion<u32>,
    pub(super) warp_tie_counts: SharedRegion<u32>,
    /// The list: the places of the block's selected keys, or else the items that the leader sorts.
    pub(super) list: SharedRegion<u32>,
    pub(super) gathered_items: SharedRegion<u64>,
    /// In the slots: an entry of the page table for each thread.
    pub(super) page_entries: SharedRegion<u32>,
}

/// What a row needs cleared.
pub(super) struct ShortRowCounts {
    pub(super) histogram: SharedRegion<u32>,
    /// The keys better than the splitter that the block has listed.
    pub(super) listed_count: SharedRegion<u32>,
    /// The items of the splitter that it has sent.
    pub(super) sent_count: SharedRegion<u32>,
    /// The selected ones that it has ranked for other blocks, if they come by index.
    pub(super) peer_winner_count: SharedRegion<u32>,
    /// How often the keys have been counted again. No register is free for that.
    pub(super) recounts: SharedRegion<u32>,
    /// All of these.
    whole_region: SharedRegion<u32>,
}

/// Where the splitter is found.
pub(super) struct ShortRowSearchMemory {
    /// The sum of each 32 buckets.
    pub(super) coarse_histogram: SharedRegion<u32>,
    /// Those of a cluster, and its sums of the 32 buckets that have the splitter.
    pub(super) coarse_sums: ClusterSums,
    pub(super) fine_sums: ClusterSums,
    pub(super) splitter: SharedRegion<u32>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: ShortRowMemory = unsafe { ShortRowMemory::from_spans(core::mem::zeroed()) };

impl ShortRowMemory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(rows: &FastPathParams) -> Self {
        Self::from_spans(ShortRowSpans::new(rows, THREADS))
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the call's spans.
    #[inline(always)]
    const unsafe fn from_spans(spans: ShortRowSpans) -> Self {
        let mut area = SharedArena::PER_PATH;
        Self {
            counts: ShortRowCounts {
                histogram: SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET, BUCKETS),
                listed_count: area.alloc_from_end(1),
                sent_count: area.alloc_from_end(1),
                peer_winner_count: area.alloc_from_end(1),
                recounts: area.alloc_from_end(1),
                whole_region: area.tail_and_histogram(BUCKETS),
            },
            search: ShortRowSearchMemory {
                coarse_histogram: area.alloc(WARP_SIZE),
                coarse_sums: ClusterSums::new(&mut area, WARP_SIZE),
                fine_sums: ClusterSums::new(&mut area, WARP_SIZE),
                splitter: area.alloc(4),
            },
            plateau_counts: area.alloc(4),
            splitter_items: area.alloc(FastPathParams::MAX_RANKED_KEYS),
            translated_indices: area.alloc(FastPathParams::MAX_RANKED_KEYS),
            winner_flags: area.alloc(FastPathParams::MAX_RANKED_KEYS),
            warp_selected_counts: area.alloc(WARP_SIZE),
            warp_tie_counts: area.alloc(WARP_SIZE),
            list: region(spans.list),
            gathered_items: region(spans.sort_list),
            page_entries: region(spans.page_entries),
        }
    }
}

impl ShortRowCounts {
    /// All threads of the block, and a barrier follows.
    #[inline(always)]
    pub(super) fn clear<const THREADS: u32>(&mut self) {
        clear::<THREADS>(&mut self.whole_region, thread::index());
    }

    /// Clears the histogram for recount `nth`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, and nobody still reads the histogram.
    #[inline(always)]
    pub(super) unsafe fn begin_recount<const THREADS: u32>(&mut self, nth: u32) {
        clear::<THREADS>(&mut self.histogram, thread::index());
        block::sync();
        if thread::index() == 0 {
            self.recounts.get_mut().store(0, nth);
        }
    }
}
