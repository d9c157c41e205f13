//! The layout of shared memory on the fast path for short rows. It is part of the [block's overall
//! layout](crate::select::serving::memory).

use super::splitter::BUCKETS;
use crate::arch::block;
use crate::arch::thread::{self, WARP_SIZE};
use crate::primitives::region::SharedRegion;
use crate::select::serving::memory::{ClusterSums, SharedArena, clear, region};
use cluster_topk_abi::params::{FastPathParams, ShortRowSpans};
use cluster_topk_abi::policy::ServingMemory;

/// The regions of shared memory that the fast path uses for a short row.
pub(super) struct ShortRowMemory {
    pub(super) counts: ShortRowCounts,
    pub(super) search: ShortRowSearchMemory,
    /// The counts that the block publishes to its peers if the row has a plateau.
    pub(super) plateau_counts: SharedRegion<u32>,
    /// The items in the splitter, which are to be ranked.
    pub(super) splitter_items: SharedRegion<u64>,
    /// The translated index of each of the `splitter_items`. Used for output in any order.
    pub(super) translated_indices: SharedRegion<u32>,
    /// For each of the `splitter_items` that this block ranks, 1 if it is selected and 0 if not. Used for
    /// output in index order.
    pub(super) winner_flags: SharedRegion<u32>,
    /// For each warp, the numbers of its selected keys in each of its vectors, packed into one word. Used for
    /// output in index order.
    pub(super) warp_selected_counts: SharedRegion<u32>,
    /// For each warp, the numbers of its ties on a plateau in each of its vectors, packed into one word.
    pub(super) warp_tie_counts: SharedRegion<u32>,
    /// The keys that the block writes, each as one word that encodes the key's position. For output in any
    /// order, it has only the keys that are better than the splitter. Sorted output does not use it.
    pub(super) list: SharedRegion<u32>,
    /// The items that the leader sorts. Overlays `list`.
    pub(super) gathered_items: SharedRegion<u64>,
    /// One word per thread, which caches the translated index of the first key of a page; see
    /// [`page_entries`](super::page_entries).
    pub(super) page_entries: SharedRegion<u32>,
}

/// The histogram and the counters, which must be cleared for each row.
pub(super) struct ShortRowCounts {
    pub(super) histogram: SharedRegion<u32>,
    /// The number of keys better than the splitter that the block has added to its list or, for sorted
    /// output, to the leader's.
    pub(super) listed_count: SharedRegion<u32>,
    /// The number of items in the splitter that the block has sent for ranking.
    pub(super) sent_count: SharedRegion<u32>,
    /// A count of the selected keys in the splitter, from which a block derives its first slot for output in
    /// index order. It covers either the earlier blocks, or this block and the later ones, depending on which
    /// items the block ranks.
    pub(super) peer_winner_count: SharedRegion<u32>,
    /// The number of times that the histogram has been rebuilt. It is kept here because no register is free.
    pub(super) recounts: SharedRegion<u32>,
    /// Covers all regions of this struct, so that one loop can clear them.
    whole_region: SharedRegion<u32>,
}

/// The shared memory for the search for the splitter.
pub(super) struct ShortRowSearchMemory {
    /// 32 coarse buckets, each of which is the sum of 32 adjacent buckets.
    pub(super) coarse_histogram: SharedRegion<u32>,
    /// The coarse histogram, summed over the cluster.
    pub(super) coarse_sums: ClusterSums,
    /// The 32 buckets of the coarse bucket that contains the splitter, summed over the cluster.
    pub(super) fine_sums: ClusterSums,
    /// The result of the search, which the first warp publishes to the block.
    pub(super) splitter: SharedRegion<u32>,
}

// SAFETY: all zeros is a valid span, and no region is accessed. Evaluating the layout as a constant checks
// that it fits.
const _: ShortRowMemory = unsafe { ShortRowMemory::from_spans(core::mem::zeroed()) };

impl ShortRowMemory {
    /// # Safety
    ///
    /// The block must be on the fast path for short rows, because the other paths overlay these regions.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(fast_params: &FastPathParams) -> Self {
        Self::from_spans(ShortRowSpans::new(fast_params, THREADS))
    }

    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply, and `spans` must be the spans of the current call.
    #[inline(always)]
    const unsafe fn from_spans(spans: ShortRowSpans) -> Self {
        let mut arena = SharedArena::PER_PATH;
        Self {
            counts: ShortRowCounts {
                histogram: SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET, BUCKETS),
                listed_count: arena.alloc_from_end(1),
                sent_count: arena.alloc_from_end(1),
                peer_winner_count: arena.alloc_from_end(1),
                recounts: arena.alloc_from_end(1),
                whole_region: arena.tail_and_histogram(BUCKETS),
            },
            search: ShortRowSearchMemory {
                coarse_histogram: arena.alloc(WARP_SIZE),
                coarse_sums: ClusterSums::new(&mut arena, WARP_SIZE),
                fine_sums: ClusterSums::new(&mut arena, WARP_SIZE),
                splitter: arena.alloc(4),
            },
            plateau_counts: arena.alloc(4),
            splitter_items: arena.alloc(FastPathParams::MAX_RANKED_KEYS),
            translated_indices: arena.alloc(FastPathParams::MAX_RANKED_KEYS),
            winner_flags: arena.alloc(FastPathParams::MAX_RANKED_KEYS),
            warp_selected_counts: arena.alloc(WARP_SIZE),
            warp_tie_counts: arena.alloc(WARP_SIZE),
            list: region(spans.list),
            gathered_items: region(spans.sort_list),
            page_entries: region(spans.page_entries),
        }
    }
}

impl ShortRowCounts {
    /// Clears the histogram and the counters. All threads of the block call this, and a barrier must follow.
    #[inline(always)]
    pub(super) fn clear<const THREADS: u32>(&mut self) {
        clear::<THREADS>(&mut self.whole_region, thread::index());
    }

    /// Clears the histogram so that it can be rebuilt, and sets the number of recounts to `recounts`.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, and no thread of the group may still be reading the
    /// histogram.
    #[inline(always)]
    pub(super) unsafe fn begin_recount<const THREADS: u32>(&mut self, recounts: u32) {
        clear::<THREADS>(&mut self.histogram, thread::index());
        block::sync();
        if thread::index() == 0 {
            self.recounts.get_mut().store(0, recounts);
        }
    }
}
