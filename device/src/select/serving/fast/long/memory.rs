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

use super::filter::{BUCKETS, Filter};
use super::sample::Sampled;
use crate::arch::thread::WARP;
use crate::arch::{Vec16, opaque, warp};
use crate::primitives::region::Region;
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::memory::{Area, ClusterSums, Note, region};
use crate::select::serving::split::CandidateCounts;
use crate::select::serving::{lane, thread_index};
use cluster_topk_abi::params::{FastRows, LongSpans, ServingParams};
use cluster_topk_abi::policy::ServingMemory;
use core::hint::select_unpredictable;

pub(super) struct Memory {
    pub(super) bound: Bound,
    pub(super) counts: Counts,
    /// The histogram of the candidates of a cluster.
    pub(super) sums: ClusterSums,
    /// What the first warp has found in the counts.
    pub(super) verdict: Region<u32>,
    /// What the block tells its peers of a plateau.
    pub(super) plateau: Region<u32>,
    /// The items of the splitter.
    pub(super) undecided: Region<u64>,
    /// The list: the indices of the block's selected keys, or else the items that the leader sorts.
    pub(super) list: Region<u32>,
    pub(super) gathered: Region<u64>,
    pub(super) slots: Slots,
    /// The counts, and behind them those of the sample.
    cleared: Region<u32>,
}

/// The bound, and what it follows from.
pub(super) struct Bound {
    pub(super) filter: Note<Filter>,
    pub(super) sampled: Note<Sampled>,
    /// That of the sample.
    pub(super) histogram: Region<u32>,
}

/// What each stream of a row needs cleared.
pub(super) struct Counts {
    /// That of the block's candidates.
    pub(super) histogram: Region<u32>,
    /// Its candidates, also those that have found no slot.
    pub(super) kept: Region<u32>,
    /// Not 0 if it has met keys that this path cannot take.
    pub(super) obstacles: Region<u32>,
    /// The keys that it has listed, and the items of the splitter that it has sent.
    pub(super) listed: Region<u32>,
    pub(super) sent: Region<u32>,
    /// The selected items of the splitter that blocks of a lower rank have, in the ascending form.
    pub(super) won_ahead: Region<u32>,
    /// For each chunk of the bitmap, the bits before it.
    pub(super) before_chunk: Region<u32>,
    /// What shows whether the sample of a split row is [in doubt](crate::select::serving::split::trust).
    pub(super) pairs: Region<u32>,
    /// A count that nobody reads.
    unread: Region<u32>,
    /// All of these.
    all: Region<u32>,
}

/// See the module for which of these overlay each other.
pub(super) struct Slots {
    /// The [words](super::filter::Candidate::word) of the candidates.
    pub(super) candidates: Region<u64>,
    pub(super) rings: Region<u32>,
    /// A bit for each key of the block.
    pub(super) bitmap: Region<u32>,
    /// For each of its words, the bits of that word's chunk before it.
    pub(super) before_word: Region<u32>,
    /// For an [`IndexOrder`](crate::select::serving::order::IndexOrder).
    pub(super) ordering: Region<u32>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: Memory = unsafe { Memory::at(core::mem::zeroed()) };

impl Memory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new(params: &ServingParams) -> Self {
        Self::at(LongSpans::of(&params.fast, &params.plan))
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the call's spans.
    #[inline(always)]
    const unsafe fn at(spans: LongSpans) -> Self {
        const fn histogram(nth: u32) -> Region<u32> {
            assert!((nth + 1) * BUCKETS <= FastRows::BUCKETS, "a plan may have no more buckets");
            // SAFETY: every plan has these buckets, and each number is asked for once.
            unsafe { Region::new(ServingMemory::HISTOGRAM + 4 * BUCKETS * nth, BUCKETS) }
        }
        let mut area = Area::OF_PATH;
        Self {
            counts: Counts {
                histogram: histogram(0),
                before_chunk: area.take_last(WARP),
                kept: area.take_last(1),
                obstacles: area.take_last(1),
                listed: area.take_last(1),
                won_ahead: area.take_last(1),
                sent: area.take_last(1),
                pairs: area.take_last(1),
                unread: area.take_last(1),
                all: area.with_histogram(BUCKETS),
            },
            cleared: area.with_histogram(2 * BUCKETS),
            bound: Bound { filter: area.note(), sampled: area.note(), histogram: histogram(1) },
            sums: ClusterSums { all: histogram(2), ahead: histogram(3) },
            verdict: area.take(8),
            plateau: area.take(4),
            undecided: area.take(FastRows::RANKED),
            list: region(spans.list),
            gathered: region(spans.gathered),
            slots: Slots {
                candidates: region(spans.candidates),
                rings: region(spans.rings),
                bitmap: region(spans.bitmap),
                before_word: region(spans.before_word),
                ordering: region(spans.ordering),
            },
        }
    }

    /// Clears what a row needs cleared. All threads of the block, and a barrier follows.
    #[inline(always)]
    pub(super) fn clear(&mut self) {
        clear(&mut self.cleared);
    }
}

/// Clears a region that has at most a vector for each thread.
#[inline(always)]
pub(super) fn clear(region: &mut Region<u32>) {
    let words = region.get_mut();
    if thread_index() < words.len() / 4 {
        words.store16(4 * thread_index(), Vec16([0; 4]));
    }
}

impl Counts {
    /// Counts a candidate in a bucket if it `is_there`, and otherwise in a word that nobody reads. To count
    /// under a condition would take a branch.
    #[inline(always)]
    pub(super) fn count(&mut self, bucket: u32, is_there: bool) {
        let unread = (self.unread.offset() / 4).wrapping_sub(self.histogram.offset() / 4);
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
        let from_last = opaque(WARP - 1 - lane());
        let first =
            if from_last == 0 { self.kept.get_mut().fetch_add(opaque(from_last), through) } else { 0 };
        warp::shuffle(warp::ALL, first, WARP - 1) + through - want
    }
}

impl CandidateCounts for Counts {
    #[inline(always)]
    fn clear<const THREADS: u32>(&mut self) {
        clear(&mut self.all);
    }

    #[inline(always)]
    fn kept(&mut self) -> &mut Region<u32> {
        &mut self.kept
    }
}
