//! The layout of shared memory on the general path. See [that of the block](super::super::memory).

use super::super::memory::{ClusterSums, SharedArena, SharedCell, clear, region};
use super::super::split::CandidateCounts;
use super::buckets::GeneralBuckets;
use super::{bound, running_top_k, thread_index};
use crate::arch::thread::WARP_SIZE;
use crate::primitives::region::SharedRegion;
use crate::stages::sort::{SORT_ITEMS_PER_THREAD, SortBuffer};
use cluster_topk_abi::params::{GeneralPathSpans, ServingPlan};
use cluster_topk_abi::policy::ServingMemory;

pub(super) struct GeneralMemory {
    pub(super) counts: GeneralCounts,
    pub(super) sums: GeneralClusterSums,
    pub(super) bound: GeneralBoundMemory,
    /// The keys before and behind the vectors of a streamed row.
    pub(super) edge_keys: SharedRegion<u32>,
    /// What the first warp has found in the counts of the candidates.
    pub(super) first_pass_result: SharedRegion<u32>,
    /// Where the indices go, and what becomes of them.
    pub(super) destination: SharedRegion<u32>,
    /// The items of the splitter: a value, and behind it a preference.
    pub(super) splitter_items: SharedRegion<u64>,
    /// The preferences of the items that this block writes.
    pub(super) list: SharedRegion<u32>,
    /// Ordered keys, and in the second half the preferences of candidates. Held keys take both halves. While
    /// the block streams, each half ends with one buffer of each ring.
    pub(super) slots: SharedRegion<u32>,
    /// It overlays the slots once the items are listed.
    pub(super) sort_memory: GeneralSortMemory,
    pub(super) recovery: RecoveryMemory,
}

/// The memory of a [rescue](super::recovery), which needs no counts, slots or bound.
pub(super) struct RecoveryMemory {
    /// It overlays the slots.
    pub(super) items: SharedRegion<u64>,
    /// How many these are, with those that have found no place.
    pub(super) item_count: SharedRegion<u32>,
    /// The items of the present source.
    pub(super) source_len: SharedRegion<u32>,
    /// That of one digit of the items. It overlays the histogram of the counts.
    pub(super) histogram: SharedRegion<u32>,
    /// What the first warp tells the others.
    pub(super) pass_result: SharedRegion<u32>,
}

/// What each pass needs cleared.
pub(super) struct GeneralCounts {
    pub(super) histogram: SharedRegion<u32>,
    /// The sum of each of its parts.
    pub(super) coarse_histogram: SharedRegion<u32>,
    /// The block's candidates, also those that have found no slot.
    pub(super) candidate_count: SharedRegion<u32>,
    /// The keys that it has listed, and the items of the splitter that it has sent.
    pub(super) listed_count: SharedRegion<u32>,
    pub(super) sent_count: SharedRegion<u32>,
    /// What shows whether the sample of a split row is [in doubt](super::super::split::trust).
    pub(super) correlation_count: SharedRegion<u32>,
    /// The values that have no bucket. Nobody reads it.
    dummy_bucket: SharedRegion<u32>,
    /// All of these.
    whole_region: SharedRegion<u32>,
}

/// A cluster's coarse counts, and its counts of the part that has the splitter.
pub(super) struct GeneralClusterSums {
    pub(super) coarse: ClusterSums,
    pub(super) fine: ClusterSums,
}

/// Which keys of a streamed row are candidates, and the search for that.
pub(super) struct GeneralBoundMemory {
    /// The cutoff, and the tests of keys against it.
    pub(super) cutoff: SharedRegion<u32>,
    /// Those of the candidates.
    pub(super) candidate_buckets: SharedCell<GeneralBuckets>,
    /// That of the sample.
    pub(super) sample_histogram: SharedRegion<u32>,
    /// What the first warp has found in it.
    pub(super) pass_result: SharedRegion<u32>,
}

/// The memory in which the items are put in order.
pub(super) struct GeneralSortMemory(pub(super) SharedRegion<u32>);

// SAFETY: a span may be all zeros, and no region is used.
const _: GeneralMemory = unsafe { GeneralMemory::from_spans(core::mem::zeroed(), 1024) };

impl GeneralMemory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(plan: &ServingPlan) -> Self {
        Self::from_spans(GeneralPathSpans::new(plan), THREADS)
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the plan's spans.
    #[inline(always)]
    const unsafe fn from_spans(spans: GeneralPathSpans, threads: u32) -> Self {
        let mut area = SharedArena::PER_PATH;
        Self {
            counts: GeneralCounts {
                histogram: region(spans.histogram),
                coarse_histogram: area.alloc_from_end(WARP_SIZE),
                candidate_count: area.alloc_from_end(1),
                listed_count: area.alloc_from_end(1),
                sent_count: area.alloc_from_end(1),
                correlation_count: area.alloc_from_end(1),
                dummy_bucket: area.alloc_from_end(1),
                whole_region: area.tail_and_histogram(spans.histogram.len),
            },
            sums: GeneralClusterSums {
                coarse: ClusterSums::new(&mut area, WARP_SIZE),
                fine: ClusterSums::new(&mut area, ServingMemory::FINE_BUCKETS_PER_COARSE),
            },
            bound: GeneralBoundMemory {
                cutoff: area.alloc(12),
                candidate_buckets: area.alloc_cell(),
                sample_histogram: area.alloc(bound::SAMPLE_BUCKETS),
                pass_result: area.alloc(4),
            },
            // Less than a vector lies on either side of the vectors.
            edge_keys: area.alloc(16),
            first_pass_result: area.alloc(12),
            destination: area.alloc(8),
            splitter_items: area.alloc(ServingMemory::max_ranked_keys(threads)),
            list: region(spans.list),
            slots: region(spans.slots),
            sort_memory: GeneralSortMemory(region(spans.sort_scratch)),
            recovery: RecoveryMemory {
                items: region(spans.recovery_items),
                item_count: area.alloc(1),
                source_len: area.alloc(1),
                histogram: SharedRegion::new(ServingMemory::HISTOGRAM_OFFSET, running_top_k::RADIX),
                pass_result: area.alloc(4),
            },
        }
    }
}

impl GeneralCounts {
    /// What counts a value in its bucket, or in a word that nobody reads if it has none. To count under a
    /// condition would take a branch.
    #[inline(always)]
    pub(super) fn bucket_counter<'b>(
        &mut self,
        buckets: &'b GeneralBuckets,
    ) -> impl Fn(u32) + Copy + use<'b> {
        let ignored = (self.dummy_bucket.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
        let histogram = self.histogram.get_mut();
        move |value| histogram.add(buckets.bucket_or(value, ignored), 1)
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
    /// The memory in which so many items are sorted by key.
    #[inline(always)]
    pub(super) fn sort_buffer<const THREADS: u32>(
        &mut self,
        count: u32,
    ) -> SortBuffer<u32, THREADS, SORT_ITEMS_PER_THREAD> {
        // SAFETY: the slots of a call that sorts have room for that.
        unsafe { SortBuffer::carve(self.0.offset(), count) }
    }
}
