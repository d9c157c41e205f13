//! The layout of shared memory on the fast path for long rows. It is part of the [block's overall
//! layout](crate::select::serving::memory).
//!
//! The *slot area* is the large region at the end of shared memory. The regions within it ([`LongRowSlots`])
//! overlay each other. The table shows what it holds during each step:
//!
//! ```text
//! step                      first `candidate_capacity` slots    rest of the slot area
//! streaming                 candidates                          rings
//! after streaming           candidates                          more candidates (from the slab, or ties)
//! index order by bitmap     bitmap_word_prefix                  bitmap
//! index order by sorting    sort_memory                         sort_memory
//! ```
//!
//! The *rings* are the buffers into which the row is copied. The last two steps are alternative ways to put
//! the selected items in [index order](super::ascending).
//!
//! The bitmap is written while the candidates are still being read, so a block can use it only if it has at
//! most `candidate_capacity` candidates.

use super::filter::{BUCKETS, LongRowFilter};
use super::sample::SampleSummary;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Vec16, opaque, warp};
use crate::primitives::region::SharedRegion;
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::memory::{ClusterSums, SharedArena, SharedCell, region};
use crate::select::serving::split::CandidateCounts;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::{FastPathParams, LongRowSpans, ServingParams};
use cluster_topk_abi::policy::ServingMemory;
use core::hint::select_unpredictable;

/// The regions of shared memory that the fast path uses for a long row.
pub(super) struct LongRowMemory {
    pub(super) bound: LongRowBoundMemory,
    pub(super) counts: LongRowCounts,
    /// The histogram of the candidates, summed over the cluster.
    pub(super) sums: ClusterSums,
    /// The outcome of a pass and its splitter, which the first warp publishes to the block.
    pub(super) pass_result: SharedRegion<u32>,
    /// The counts that the block publishes to its peers if the row has a plateau.
    pub(super) plateau_counts: SharedRegion<u32>,
    /// The items in the splitter, which are to be ranked.
    pub(super) splitter_items: SharedRegion<u64>,
    /// The indices of the block's selected keys. Used for output in index order.
    pub(super) list: SharedRegion<u32>,
    /// The items that the leader sorts. Overlays `list`.
    pub(super) gathered_items: SharedRegion<u64>,
    pub(super) slots: LongRowSlots,
    /// Covers `counts` and the sample's histogram, which follows it, so that both can be cleared at once.
    cleared_per_row: SharedRegion<u32>,
}

/// The filter with the current bound, and the sample from which the bound was derived.
pub(super) struct LongRowBoundMemory {
    pub(super) filter: SharedCell<LongRowFilter>,
    pub(super) sample_summary: SharedCell<SampleSummary>,
    pub(super) sample_histogram: SharedRegion<u32>,
}

/// The histogram and the counters, which must be cleared each time that the row is streamed.
pub(super) struct LongRowCounts {
    /// The histogram of the block's candidates.
    pub(super) histogram: SharedRegion<u32>,
    /// The number of the block's candidates, including any that did not fit in the slots.
    pub(super) candidate_count: SharedRegion<u32>,
    /// Nonzero if the block has found a NaN or has no usable bound, so that the fast path must give up.
    pub(super) fallback_flag: SharedRegion<u32>,
    /// The number of selected keys for which the block has reserved a destination. Depending on the output
    /// order, the destinations are in the output row, in the block's `list`, or in the leader's
    /// `gathered_items`.
    pub(super) listed_count: SharedRegion<u32>,
    /// The number of the block's candidates in the splitter that it has sent to be ranked or sorted.
    pub(super) sent_count: SharedRegion<u32>,
    /// The number of winners in the blocks of lower rank. Used for output in index order.
    pub(super) winners_in_earlier_blocks: SharedRegion<u32>,
    /// For each chunk of 128 words in the [bitmap](LongRowSlots::bitmap), the number of set bits in the
    /// chunks before it.
    pub(super) bitmap_chunk_prefix: SharedRegion<u32>,
    /// The counter for the [correlation check](crate::select::serving::split::correlation) of a split row's
    /// sample.
    pub(super) correlation_count: SharedRegion<u32>,
    /// A word that is never read, which [`count_if`](Self::count_if) increments instead of branching.
    dummy_bucket: SharedRegion<u32>,
    /// Covers all regions of this struct, so that they can be cleared at once.
    whole_region: SharedRegion<u32>,
}

/// The regions in the slot area. The [module documentation](self) shows which of them overlay each other.
pub(super) struct LongRowSlots {
    /// The candidates, each [packed into a `u64`](super::filter::LongRowCandidate::to_word).
    pub(super) candidates: SharedRegion<u64>,
    /// The [ring](crate::select::serving::ring) of each streaming warp.
    pub(super) rings: SharedRegion<u32>,
    /// One bit for each key in the block's part of the row, which is set if the key is selected.
    pub(super) bitmap: SharedRegion<u32>,
    /// For each word of the bitmap, the number of set bits that precede it within its chunk.
    pub(super) bitmap_word_prefix: SharedRegion<u32>,
    /// The memory for an [`IndexSorter`](crate::select::serving::index_order::IndexSorter).
    pub(super) sort_memory: SharedRegion<u32>,
}

// SAFETY: all zeros is a valid span, and no region is accessed. Evaluating the layout as a constant checks
// that it fits.
const _: LongRowMemory = unsafe { LongRowMemory::from_spans(core::mem::zeroed()) };

impl LongRowMemory {
    /// # Safety
    ///
    /// The block must be on the fast path for long rows, because the other paths overlay these regions.
    #[inline(always)]
    pub(super) unsafe fn new(params: &ServingParams) -> Self {
        Self::from_spans(LongRowSpans::new(&params.fast_path, &params.plan))
    }

    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply, and `spans` must be the spans of the current call.
    #[inline(always)]
    const unsafe fn from_spans(spans: LongRowSpans) -> Self {
        // The space for the histogram is divided into four arrays of `BUCKETS` words. This returns array `i`.
        const fn histogram_region(i: u32) -> SharedRegion<u32> {
            assert!((i + 1) * BUCKETS <= FastPathParams::BUCKETS, "the histograms do not fit their arena");
            // SAFETY: every plan has space for `FastPathParams::BUCKETS` buckets, and each `i` is used only
            // once.
            unsafe { SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET + 4 * BUCKETS * i, BUCKETS) }
        }
        let mut arena = SharedArena::PER_PATH;
        Self {
            counts: LongRowCounts {
                histogram: histogram_region(0),
                bitmap_chunk_prefix: arena.alloc_from_end(WARP_SIZE),
                candidate_count: arena.alloc_from_end(1),
                fallback_flag: arena.alloc_from_end(1),
                listed_count: arena.alloc_from_end(1),
                winners_in_earlier_blocks: arena.alloc_from_end(1),
                sent_count: arena.alloc_from_end(1),
                correlation_count: arena.alloc_from_end(1),
                dummy_bucket: arena.alloc_from_end(1),
                whole_region: arena.tail_and_histogram(BUCKETS),
            },
            cleared_per_row: arena.tail_and_histogram(2 * BUCKETS),
            bound: LongRowBoundMemory {
                filter: arena.alloc_cell(),
                sample_summary: arena.alloc_cell(),
                sample_histogram: histogram_region(1),
            },
            sums: ClusterSums { total: histogram_region(2), prefix: histogram_region(3) },
            pass_result: arena.alloc(8),
            plateau_counts: arena.alloc(4),
            splitter_items: arena.alloc(FastPathParams::MAX_RANKED_KEYS),
            list: region(spans.list),
            gathered_items: region(spans.sort_list),
            slots: LongRowSlots {
                candidates: region(spans.candidates),
                rings: region(spans.rings),
                bitmap: region(spans.bitmap),
                bitmap_word_prefix: region(spans.word_prefix_sums),
                sort_memory: region(spans.sort_scratch),
            },
        }
    }

    /// Clears the counters and both histograms for a new row. All threads of the block call this, and a
    /// barrier must follow.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        clear_small_region(&mut self.cleared_per_row);
    }
}

/// Clears a region that has at most 16 bytes per thread. All threads of the block call this.
#[inline(always)]
pub(super) fn clear_small_region(region: &mut SharedRegion<u32>) {
    let words = region.get_mut();
    if thread_index() < words.len() / 4 {
        words.store16(4 * thread_index(), Vec16([0; 4]));
    }
}

impl LongRowCounts {
    /// Increments `bucket` of the histogram if `is_candidate`, and a dummy word otherwise. A conditional
    /// atomic would need a branch.
    #[inline(always)]
    pub(super) fn count_if(&mut self, bucket: u32, is_candidate: bool) {
        // The dummy word is stored before the histogram, so its index is a wrapped negative number.
        let dummy_index = (self.dummy_bucket.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
        self.histogram.get_mut().add(select_unpredictable(is_candidate, bucket, dummy_index), 1);
    }

    /// Reserves `count` consecutive candidate slots for each lane, and returns the first of this lane's
    /// slots. The slots may be past the capacity.
    ///
    /// # Safety
    ///
    /// All lanes of the warp must call this together.
    #[inline(always)]
    pub(super) unsafe fn reserve(&mut self, count: u32) -> u32 {
        let inclusive_sum = warp_inclusive_sum(count);
        // Only the last lane adds to the counter. In that lane `lanes_after` is 0, so it also serves as the
        // counter's index.
        //
        // Before an atomic with a constant address, ptxas inserts code that sums the operands of all lanes.
        // That sum is useless here, so `opaque` hides that the index is constant. ptxas still emits the sum,
        // but behind a vote that skips it unless all lanes reach the atomic.
        let lanes_after = opaque(WARP_SIZE - 1 - lane());
        let warp_first_slot = if lanes_after == 0 {
            self.candidate_count.get_mut().fetch_add(opaque(lanes_after), inclusive_sum)
        } else {
            0
        };
        warp::shuffle(warp::FULL_MASK, warp_first_slot, WARP_SIZE - 1) + inclusive_sum - count
    }
}

impl CandidateCounts for LongRowCounts {
    #[inline(always)]
    fn clear<const THREADS: u32>(&mut self) {
        clear_small_region(&mut self.whole_region);
    }

    #[inline(always)]
    fn candidate_count(&mut self) -> &mut SharedRegion<u32> {
        &mut self.candidate_count
    }
}
