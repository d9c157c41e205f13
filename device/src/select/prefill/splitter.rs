//! The splitter: the bucket of the k-th key.

use super::row::Row;
use crate::arch::thread::{self, WARP};
use crate::arch::{begin_stage, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::warp_inclusive_sum;
use cluster_topk_abi::policy::PrefillMemory;

#[derive(Clone, Copy)]
pub(super) struct Splitter {
    pub(super) code: u32,
    /// Its keys.
    pub(super) count: u32,
    /// How many of them are selected: at least one.
    pub(super) wanted: u32,
}

impl Splitter {
    /// Searches the counts in two steps: among the sums of eight adjacent buckets, and within one of these
    /// groups. Each warp does that for itself, which spares a barrier.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, after a pass over a row that [has a choice](Row::has_choice).
    #[inline(always)]
    pub(super) unsafe fn find<K: Key, const THREADS: u32>(row: &Row<K, THREADS>) -> Self {
        begin_stage!("splitter");
        const GROUP: u32 = PrefillMemory::BUCKETS / WARP;
        let counts = row.memory().counts;
        let lane = thread::lane();

        let [a, b, c, d] = counts.load16(GROUP * lane).plus(counts.load16(GROUP * lane + 4)).0;
        let (group, wanted) = lane_of_rank(a + b + c + d, row.k);
        // The search ends within the first eight lanes.
        let count = counts.load(GROUP * group + lane % GROUP);
        let (nth, wanted) = lane_of_rank(count, wanted);
        Self { code: GROUP * group + nth, count: warp::shuffle(warp::ALL, count, nth), wanted }
    }

    /// Whether it has more keys than a block of so many threads ranks.
    #[inline(always)]
    pub(super) fn is_crowded(self, threads: u32) -> bool {
        self.count > PrefillMemory::ranked(threads)
    }
}

/// Each lane has a `count` of keys. Returns the lane with the key of this `rank` among all, and its rank
/// there. Ranks count from 1.
///
/// # Safety
///
/// All lanes of a warp call it together, and there is such a key.
#[inline(always)]
unsafe fn lane_of_rank(count: u32, rank: u32) -> (u32, u32) {
    let up_to_lane = warp_inclusive_sum(count);
    let lane = warp::ballot(warp::ALL, up_to_lane < rank).count_ones();
    (lane, rank - warp::shuffle(warp::ALL, up_to_lane - count, lane))
}
