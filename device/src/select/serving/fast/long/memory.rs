//! The layout of shared memory on the path for long rows. See [that of the
//! block](crate::select::serving::memory).
//!
//! The slots serve three steps in turn:
//!
//! ```text
//! while the block streams      candidates, up to their room    rings
//! afterwards                   candidates: also those of other blocks, or ties
//! in the ascending end         before_word                     bitmap       or else: ordering
//! ```
//!
//! The bitmap is written while the candidates are read, so a block has one only if these keep to their room.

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

pub(super) struct LongRowMemory {
    pub(super) bound: LongRowBoundMemory,
    pub(super) counts: LongRowCounts,
    /// The histogram of the candidates of a cluster.
    pub(super) sums: ClusterSums,
    /// What the first warp has found in the counts.
    pub(super) pass_result: SharedRegion<u32>,
    /// What the block tells its peers of a plateau.
    pub(super) plateau_counts: SharedRegion<u32>,
    /// The items of the splitter.
    pub(super) splitter_items: SharedRegion<u64>,
    /// The list: the indices of the block's selected keys, or else the items that the leader sorts.
    pub(super) list: SharedRegion<u32>,
    pub(super) gathered_items: SharedRegion<u64>,
    pub(super) slots: LongRowSlots,
    /// The counts, and behind them those of the sample.
    cleared_per_row: SharedRegion<u32>,
}

/// The bound, and what it follows from.
pub(super) struct LongRowBoundMemory {
    pub(super) filter: SharedCell<LongRowFilter>,
    pub(super) sample_summary: SharedCell<SampleSummary>,
    /// That of the sample.
    pub(super) sample_histogram: SharedRegion<u32>,
}

/// What each stream of a row needs cleared.
pub(super) struct LongRowCounts {
    /// That of the block's candidates.
    pub(super) histogram: SharedRegion<u32>,
    /// Its candidates, also those that have found no slot.
    pub(super) candidate_count: SharedRegion<u32>,
    /// Not 0 if it has met keys that this path cannot take.
    pub(super) fallback_flag: SharedRegion<u32>,
    /// The keys that it has listed, and the items of the splitter that it has sent.
    pub(super) listed_count: SharedRegion<u32>,
    pub(super) sent_count: SharedRegion<u32>,
    /// The selected items of the splitter that blocks of a lower rank have, in the ascending form.
    pub(super) winners_in_earlier_blocks: SharedRegion<u32>,
    /// For each chunk of the bitmap, the bits before it.
    pub(super) bitmap_chunk_prefix: SharedRegion<u32>,
    /// What shows whether the sample of a split row is [in doubt](crate::select::serving::split::trust).
    pub(super) correlation_count: SharedRegion<u32>,
    /// A count that nobody reads.
    dummy_bucket: SharedRegion<u32>,
    /// All of these.
    whole_region: SharedRegion<u32>,
}

/// See the module for which of these overlay each other.
pub(super) struct LongRowSlots {
    /// The [words](super::filter::Candidate::word) of the candidates.
    pub(super) candidates: SharedRegion<u64>,
    pub(super) rings: SharedRegion<u32>,
    /// A bit for each key of the block.
    pub(super) bitmap: SharedRegion<u32>,
    /// For each of its words, the bits of that word's chunk before it.
    pub(super) bitmap_word_prefix: SharedRegion<u32>,
    /// For an [`IndexSorter`](crate::select::serving::order::IndexSorter).
    pub(super) sort_memory: SharedRegion<u32>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: LongRowMemory = unsafe { LongRowMemory::from_spans(core::mem::zeroed()) };

impl LongRowMemory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new(params: &ServingParams) -> Self {
        Self::from_spans(LongRowSpans::new(&params.fast_path, &params.plan))
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the call's spans.
    #[inline(always)]
    const unsafe fn from_spans(spans: LongRowSpans) -> Self {
        const fn histogram_region(nth: u32) -> SharedRegion<u32> {
            assert!((nth + 1) * BUCKETS <= FastPathParams::BUCKETS, "a plan may have no more buckets");
            // SAFETY: every plan has these buckets, and each number is asked for once.
            unsafe { SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET + 4 * BUCKETS * nth, BUCKETS) }
        }
        let mut area = SharedArena::PER_PATH;
        Self {
            counts: LongRowCounts {
                histogram: histogram_region(0),
                bitmap_chunk_prefix: area.alloc_from_end(WARP_SIZE),
                candidate_count: area.alloc_from_end(1),
                fallback_flag: area.alloc_from_end(1),
                listed_count: area.alloc_from_end(1),
                winners_in_earlier_blocks: area.alloc_from_end(1),
                sent_count: area.alloc_from_end(1),
                correlation_count: area.alloc_from_end(1),
                dummy_bucket: area.alloc_from_end(1),
                whole_region: area.tail_and_histogram(BUCKETS),
            },
            cleared_per_row: area.tail_and_histogram(2 * BUCKETS),
            bound: LongRowBoundMemory {
                filter: area.alloc_cell(),
                sample_summary: area.alloc_cell(),
                sample_histogram: histogram_region(1),
            },
            sums: ClusterSums { total: histogram_region(2), prefix: histogram_region(3) },
            pass_result: area.alloc(8),
            plateau_counts: area.alloc(4),
            splitter_items: area.alloc(FastPathParams::MAX_RANKED_KEYS),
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

    /// Clears what a row needs cleared. All threads of the block, and a barrier follows.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        clear_small_region(&mut self.cleared_per_row);
    }
}

/// Clears a region that has at most a vector for each thread.
#[inline(always)]
pub(super) fn clear_small_region(region: &mut SharedRegion<u32>) {
    let words = region.get_mut();
    if thread_index() < words.len() / 4 {
        words.store16(4 * thread_index(), Vec16([0; 4]));
    }
}

impl LongRowCounts {
    /// Counts a candidate in a bucket if it `is_there`, and otherwise in a word that nobody reads. To count
    /// under a condition would take a branch.
    #[inline(always)]
    pub(super) fn count_if(&mut self, bucket: u32, is_there: bool) {
        let unread = (self.dummy_bucket.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
        self.histogram.get_mut().add(select_unpredictable(is_there, bucket, unread), 1);
    }

    /// Adds what all lanes `want` to the kept candidates. Returns the first of this lane's slots.
    ///
    /// # Safety
    ///
    /// All lanes of the warp call it together.
    #[inline(always)]
    pub(super) unsafe fn reserve(&mut self, want: u32) -> u32 {
        let through = warp_inclusive_sum(want);
        // Only the last lane adds, and its distance is 0. The assembler still makes a second scan for the
        // case that all lanes come here, and a vote that skips it.
        let from_last = opaque(WARP_SIZE - 1 - lane());
        let first = if from_last == 0 {
            self.candidate_count.get_mut().fetch_add(opaque(from_last), through)
        } else {
            0
        };
        warp::shuffle(warp::FULL_MASK, first, WARP_SIZE - 1) + through - want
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
