//! The layout of shared memory on the general path. [The block's `memory` module](super::super::memory)
//! explains how it overlays the other layouts.

use super::super::memory::{ClusterSums, SharedArena, SharedCell, clear, region};
use super::super::split::CandidateCounts;
use super::buckets::GeneralBuckets;
use super::{bound, running_top_k, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::primitives::region::SharedRegion;
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::{GeneralPathSpans, ServingPlan};
use cluster_topk_abi::policy::ServingMemory;

/// The regions of shared memory that the general path uses.
pub(super) struct GeneralMemory {
    pub(super) counts: GeneralCounts,
    pub(super) sums: GeneralClusterSums,
    pub(super) bound: GeneralBoundMemory,
    /// The bits of the keys of a streamed row that come before and after its aligned vectors.
    pub(super) edge_keys: SharedRegion<u32>,
    /// The result of the first pass over the candidates, which the first warp stores for the other warps.
    pub(super) first_pass_result: SharedRegion<u32>,
    /// The words of a [`GeneralDestination`](super::write::GeneralDestination): where the indices are
    /// written, and how they are translated.
    pub(super) destination: SharedRegion<u32>,
    /// The items of the splitter, [packed](super::super::rank::pack_item) for ranking.
    pub(super) splitter_items: SharedRegion<u64>,
    /// The selected items that this block writes. Each is stored as its tie-break preference, which gives its
    /// index.
    pub(super) list: SharedRegion<u32>,
    /// The memory of the slots. A resident row uses the whole region for its ordered keys. A streamed row has
    /// its candidates' ordered keys in the first half, and their preferences in the second half. While the
    /// block streams, the end of each half holds one buffer of each warp's [ring](super::super::ring).
    pub(super) slot_region: SharedRegion<u32>,
    /// Scratch space for sorting, which overlays the slots once the items are listed.
    pub(super) sort_memory: GeneralSortMemory,
    pub(super) recovery: RecoveryMemory,
}

/// The shared memory for the [recovery](super::recovery) of a split row. Recovery does not use the histogram
/// of the keys or the slots, so it overlays them.
pub(super) struct RecoveryMemory {
    /// A buffer that contains the best items so far, among others. It overlays the slots.
    pub(super) items: SharedRegion<u64>,
    /// The number of items that have been appended, including any that did not fit.
    pub(super) item_count: SharedRegion<u32>,
    /// The number of positions that the recovery visits in the slab, or in the block's part of the row.
    /// Thread 0 stores it for the other threads.
    pub(super) source_len: SharedRegion<u32>,
    /// The histogram of one radix digit of the items. It overlays [`GeneralCounts::histogram`].
    pub(super) histogram: SharedRegion<u32>,
    /// The result of a radix pass, which the first warp stores for the other warps.
    pub(super) pass_result: SharedRegion<u32>,
}

/// The histograms and counters that must be cleared before each pass.
pub(super) struct GeneralCounts {
    pub(super) histogram: SharedRegion<u32>,
    /// One count for each *coarse bucket*, which is a range of adjacent buckets of `histogram`.
    pub(super) coarse_histogram: SharedRegion<u32>,
    /// The number of this block's candidates, including any that did not fit in the slots.
    pub(super) candidate_count: SharedRegion<u32>,
    /// The number of items that this block has added to its list.
    pub(super) listed_count: SharedRegion<u32>,
    /// The number of the splitter's items that this block has sent to the leader.
    pub(super) sent_count: SharedRegion<u32>,
    /// The accumulator for the [correlation check](super::super::split::correlation) of a split row's sample.
    pub(super) correlation_count: SharedRegion<u32>,
    /// Counts the values that are outside all buckets. It is never read.
    dummy_bucket: SharedRegion<u32>,
    /// One region that covers all the other fields, so that a single loop can clear them.
    whole_region: SharedRegion<u32>,
}

/// A cluster's sums of the coarse histogram, and of the *fine* buckets that make up the coarse bucket with
/// the k-th key.
pub(super) struct GeneralClusterSums {
    pub(super) coarse: ClusterSums,
    pub(super) fine: ClusterSums,
}

/// The shared memory that holds the bound of a streamed row, and the state of the search for that bound.
pub(super) struct GeneralBoundMemory {
    /// The bound as a [`Cutoff`](crate::stages::cutoff::Cutoff), and the [key tests](super::key_test) that
    /// are derived from it. [`set_cutoff`](super::GeneralRow::set_cutoff) stores them.
    pub(super) cutoff: SharedRegion<u32>,
    /// The buckets in which the candidates are counted.
    pub(super) candidate_buckets: SharedCell<GeneralBuckets>,
    pub(super) sample_histogram: SharedRegion<u32>,
    /// The result of a pass over the sample, which the first warp stores for the other warps.
    pub(super) pass_result: SharedRegion<u32>,
}

/// Scratch space for sorting the selected items by key or by index.
pub(super) struct GeneralSortMemory(pub(super) SharedRegion<u32>);

// Evaluating the layout as a constant checks that it fits, for the largest block of 1,024 threads.
// SAFETY: all zeros is a valid span, and none of the regions is accessed.
const _: GeneralMemory = unsafe { GeneralMemory::from_spans(core::mem::zeroed(), 1024) };

impl GeneralMemory {
    /// # Safety
    ///
    /// The regions may be used only while the block is on the general path.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(plan: &ServingPlan) -> Self {
        Self::from_spans(GeneralPathSpans::new(plan), THREADS)
    }

    /// # Safety
    ///
    /// The regions may be used only while the block is on the general path, and `spans` must come from the
    /// plan of this launch.
    #[inline(always)]
    const unsafe fn from_spans(spans: GeneralPathSpans, threads: u32) -> Self {
        let mut arena = SharedArena::PER_PATH;
        Self {
            counts: GeneralCounts {
                histogram: region(spans.histogram),
                coarse_histogram: arena.alloc_from_end(WARP_SIZE),
                candidate_count: arena.alloc_from_end(1),
                listed_count: arena.alloc_from_end(1),
                sent_count: arena.alloc_from_end(1),
                correlation_count: arena.alloc_from_end(1),
                dummy_bucket: arena.alloc_from_end(1),
                whole_region: arena.tail_and_histogram(spans.histogram.len),
            },
            sums: GeneralClusterSums {
                coarse: ClusterSums::new(&mut arena, WARP_SIZE),
                fine: ClusterSums::new(&mut arena, ServingMemory::FINE_BUCKETS_PER_COARSE),
            },
            bound: GeneralBoundMemory {
                // Two key tests and the cutoff, with four words each.
                cutoff: arena.alloc(12),
                candidate_buckets: arena.alloc_cell(),
                sample_histogram: arena.alloc(bound::SAMPLE_BUCKETS),
                pass_result: arena.alloc(4),
            },
            // At most seven keys come before the aligned vectors, and at most seven after them.
            edge_keys: arena.alloc(16),
            // The fields of a `FirstPassResult`, in three vectors.
            first_pass_result: arena.alloc(12),
            destination: arena.alloc(8),
            splitter_items: arena.alloc(ServingMemory::max_ranked_keys(threads)),
            list: region(spans.list),
            slot_region: region(spans.slots),
            sort_memory: GeneralSortMemory(region(spans.sort_scratch)),
            recovery: RecoveryMemory {
                items: region(spans.recovery_items),
                item_count: arena.alloc(1),
                source_len: arena.alloc(1),
                histogram: SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET, running_top_k::RADIX),
                pass_result: arena.alloc(4),
            },
        }
    }
}

impl GeneralCounts {
    /// Returns a closure that counts a value in its bucket. A value outside all buckets is counted in
    /// `dummy_bucket`, because skipping it would need a branch.
    #[inline(always)]
    pub(super) fn bucket_counter<'b>(
        &mut self,
        buckets: &'b GeneralBuckets,
    ) -> impl Fn(u32) + Copy + use<'b> {
        // The dummy word is stored before the histogram, so its index is a wrapped negative number.
        let dummy_index = (self.dummy_bucket.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
        let histogram = self.histogram.get_mut();
        move |value| histogram.add(buckets.bucket_or(value, dummy_index), 1)
    }
}

impl CandidateCounts for GeneralCounts {
    #[inline(always)]
    fn clear<const THREADS: u32>(&mut self) {
        clear::<THREADS>(&mut self.whole_region, thread_index());
    }

    #[inline(always)]
    fn candidate_count(&mut self) -> &mut SharedRegion<u32> {
        &mut self.candidate_count
    }
}

impl GeneralSortMemory {
    /// Returns a buffer for sorting `count` items by key.
    #[inline(always)]
    pub(super) fn sort_buffer<const THREADS: u32>(
        &mut self,
        count: u32,
    ) -> SortBuffer<u32, THREADS, SORT_ITEMS_PER_THREAD> {
        // SAFETY: if a call sorts, the planner makes the slots large enough for this buffer.
        unsafe { SortBuffer::carve(self.0.offset(), count) }
    }
}
