//! The layout of shared memory on the general path. See [that of the block](super::super::memory).

use super::super::memory::{Area, ClusterSums, Note, clear, region};
use super::super::split::CandidateCounts;
use super::buckets::Buckets;
use super::{best, bound, thread_index};
use crate::arch::thread::WARP;
use crate::primitives::region::Region;
use crate::stages::sort::{ITEMS, SortBuffer};
use cluster_topk_abi::params::{GeneralSpans, ServingPlan};
use cluster_topk_abi::policy::ServingMemory;

pub(super) struct Memory {
    pub(super) counts: Counts,
    pub(super) sums: Sums,
    pub(super) bound: Bound,
    /// The keys before and behind the vectors of a streamed row.
    pub(super) edges: Region<u32>,
    /// What the first warp has found in the counts of the candidates.
    pub(super) first_pass: Region<u32>,
    /// Where the indices go, and what becomes of them.
    pub(super) destination: Region<u32>,
    /// The items of the splitter: a value, and behind it a preference.
    pub(super) undecided: Region<u64>,
    /// The preferences of the items that this block writes.
    pub(super) list: Region<u32>,
    /// Ordered keys, and in the second half the preferences of candidates. Held keys take both halves. While
    /// the block streams, each half ends with one buffer of each ring.
    pub(super) slots: Region<u32>,
    /// It overlays the slots once the items are listed.
    pub(super) ordering: Ordering,
    pub(super) rescue: Rescue,
}

/// The memory of a [rescue](super::rescue), which needs no counts, slots or bound.
pub(super) struct Rescue {
    /// It overlays the slots.
    pub(super) items: Region<u64>,
    /// How many these are, with those that have found no place.
    pub(super) count: Region<u32>,
    /// The items of the present source.
    pub(super) len: Region<u32>,
    /// That of one digit of the items. It overlays the histogram of the counts.
    pub(super) histogram: Region<u32>,
    /// What the first warp tells the others.
    pub(super) verdict: Region<u32>,
}

/// What each pass needs cleared.
pub(super) struct Counts {
    pub(super) histogram: Region<u32>,
    /// The sum of each of its parts.
    pub(super) coarse: Region<u32>,
    /// The block's candidates, also those that have found no slot.
    pub(super) kept: Region<u32>,
    /// The keys that it has listed, and the items of the splitter that it has sent.
    pub(super) listed: Region<u32>,
    pub(super) sent: Region<u32>,
    /// What shows whether the sample of a split row is [in doubt](super::super::split::trust).
    pub(super) pairs: Region<u32>,
    /// The values that have no bucket. Nobody reads it.
    ignored: Region<u32>,
    /// All of these.
    all: Region<u32>,
}

/// A cluster's coarse counts, and its counts of the part that has the splitter.
pub(super) struct Sums {
    pub(super) coarse: ClusterSums,
    pub(super) fine: ClusterSums,
}

/// Which keys of a streamed row are candidates, and the search for that.
pub(super) struct Bound {
    /// The cutoff, and the tests of keys against it.
    pub(super) cutoff: Region<u32>,
    /// Those of the candidates.
    pub(super) buckets: Note<Buckets>,
    /// That of the sample.
    pub(super) histogram: Region<u32>,
    /// What the first warp has found in it.
    pub(super) verdict: Region<u32>,
}

/// The memory in which the items are put in order.
pub(super) struct Ordering(pub(super) Region<u32>);

// SAFETY: a span may be all zeros, and no region is used.
const _: Memory = unsafe { Memory::at(core::mem::zeroed(), 1024) };

impl Memory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(plan: &ServingPlan) -> Self {
        Self::at(GeneralSpans::of(plan), THREADS)
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the plan's spans.
    #[inline(always)]
    const unsafe fn at(spans: GeneralSpans, threads: u32) -> Self {
        let mut area = Area::OF_PATH;
        Self {
            counts: Counts {
                histogram: region(spans.histogram),
                coarse: area.take_last(WARP),
                kept: area.take_last(1),
                listed: area.take_last(1),
                sent: area.take_last(1),
                pairs: area.take_last(1),
                ignored: area.take_last(1),
                all: area.with_histogram(spans.histogram.len),
            },
            sums: Sums {
                coarse: ClusterSums::new(&mut area, WARP),
                fine: ClusterSums::new(&mut area, ServingMemory::FINE),
            },
            bound: Bound {
                cutoff: area.take(12),
                buckets: area.note(),
                histogram: area.take(bound::BUCKETS),
                verdict: area.take(4),
            },
            // Less than a vector lies on either side of the vectors.
            edges: area.take(16),
            first_pass: area.take(12),
            destination: area.take(8),
            undecided: area.take(ServingMemory::ranked(threads)),
            list: region(spans.list),
            slots: region(spans.slots),
            ordering: Ordering(region(spans.ordering)),
            rescue: Rescue {
                items: region(spans.rescued),
                count: area.take(1),
                len: area.take(1),
                histogram: Region::new(ServingMemory::HISTOGRAM, best::DIGITS),
                verdict: area.take(4),
            },
        }
    }
}

impl Counts {
    /// What counts a value in its bucket, or in a word that nobody reads if it has none. To count under a
    /// condition would take a branch.
    #[inline(always)]
    pub(super) fn counting<'b>(&mut self, buckets: &'b Buckets) -> impl Fn(u32) + Copy + use<'b> {
        let ignored = (self.ignored.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
        let histogram = self.histogram.get_mut();
        move |value| histogram.add(buckets.bucket_or(value, ignored), 1)
    }
}

impl CandidateCounts for Counts {
    #[inline(always)]
    fn clear<const THREADS: u32>(&mut self) {
        clear::<THREADS>(&mut self.all, thread_index());
    }

    #[inline(always)]
    fn kept(&mut self) -> &mut Region<u32> {
        &mut self.kept
    }
}

impl Ordering {
    /// The memory in which so many items are sorted by key.
    #[inline(always)]
    pub(super) fn sort_buffer<const THREADS: u32>(&mut self, count: u32) -> SortBuffer<u32, THREADS, ITEMS> {
        // SAFETY: the slots of a call that sorts have room for that.
        unsafe { SortBuffer::carve(self.0.offset(), count) }
    }
}
