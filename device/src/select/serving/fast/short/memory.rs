//! The layout of shared memory on the path for short rows. See [that of the
//! block](crate::select::serving::memory).

use super::splitter::BUCKETS;
use crate::arch::block;
use crate::arch::thread::{self, WARP};
use crate::primitives::region::Region;
use crate::select::serving::memory::{Area, ClusterSums, clear, region};
use cluster_topk_abi::params::{FastRows, ShortSpans};
use cluster_topk_abi::policy::ServingMemory;

pub(super) struct Memory {
    pub(super) counts: Counts,
    pub(super) search: Search,
    /// What the block tells its peers of a plateau.
    pub(super) plateau: Region<u32>,
    /// The items of the splitter.
    pub(super) undecided: Region<u64>,
    /// For each of these, its translated index, if the items come in any order.
    pub(super) translated: Region<u32>,
    /// For each of these, whether it is selected, if they come by index.
    pub(super) has_won: Region<u32>,
    /// For each warp, its selected keys, if they come by index, and its ties of a plateau.
    pub(super) of_warps: Region<u32>,
    pub(super) of_warps_with_ties: Region<u32>,
    /// The list: the places of the block's selected keys, or else the items that the leader sorts.
    pub(super) list: Region<u32>,
    pub(super) gathered: Region<u64>,
    /// In the slots: an entry of the page table for each thread.
    pub(super) entries: Region<u32>,
}

/// What a row needs cleared.
pub(super) struct Counts {
    pub(super) histogram: Region<u32>,
    /// The keys better than the splitter that the block has listed.
    pub(super) listed: Region<u32>,
    /// The items of the splitter that it has sent.
    pub(super) sent: Region<u32>,
    /// The selected ones that it has ranked for other blocks, if they come by index.
    pub(super) won_by_peers: Region<u32>,
    /// How often the keys have been counted again. No register is free for that.
    pub(super) recounts: Region<u32>,
    /// All of these.
    all: Region<u32>,
}

/// Where the splitter is found.
pub(super) struct Search {
    /// The sum of each 32 buckets.
    pub(super) coarse: Region<u32>,
    /// Those of a cluster, and its sums of the 32 buckets that have the splitter.
    pub(super) coarse_sums: ClusterSums,
    pub(super) fine_sums: ClusterSums,
    pub(super) splitter: Region<u32>,
}

// SAFETY: a span may be all zeros, and no region is used.
const _: Memory = unsafe { Memory::at(core::mem::zeroed()) };

impl Memory {
    /// # Safety
    ///
    /// The block is on this path.
    #[inline(always)]
    pub(super) unsafe fn new<const THREADS: u32>(rows: &FastRows) -> Self {
        Self::at(ShortSpans::of(rows, THREADS))
    }

    /// # Safety
    ///
    /// As for [`new`](Self::new), with the call's spans.
    #[inline(always)]
    const unsafe fn at(spans: ShortSpans) -> Self {
        let mut area = Area::OF_PATH;
        Self {
            counts: Counts {
                histogram: Region::new(ServingMemory::HISTOGRAM, BUCKETS),
                listed: area.take_last(1),
                sent: area.take_last(1),
                won_by_peers: area.take_last(1),
                recounts: area.take_last(1),
                all: area.with_histogram(BUCKETS),
            },
            search: Search {
                coarse: area.take(WARP),
                coarse_sums: ClusterSums::new(&mut area, WARP),
                fine_sums: ClusterSums::new(&mut area, WARP),
                splitter: area.take(4),
            },
            plateau: area.take(4),
            undecided: area.take(FastRows::RANKED),
            translated: area.take(FastRows::RANKED),
            has_won: area.take(FastRows::RANKED),
            of_warps: area.take(WARP),
            of_warps_with_ties: area.take(WARP),
            list: region(spans.list),
            gathered: region(spans.gathered),
            entries: region(spans.entries),
        }
    }
}

impl Counts {
    /// All threads of the block, and a barrier follows.
    #[inline(always)]
    pub(super) fn clear<const THREADS: u32>(&mut self) {
        clear::<THREADS>(&mut self.all, thread::index());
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
