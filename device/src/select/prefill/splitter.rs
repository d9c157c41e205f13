//! The splitter: the bucket of the k-th key.

use super::row::PrefillRow;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::warp_inclusive_sum;
use cluster_topk_abi::policy::PrefillMemory;

#[derive(Clone, Copy)]
pub(super) struct PrefillSplitter {
    pub(super) code: u32,
    /// Its keys.
    pub(super) key_count: u32,
    /// How many of them are selected: at least one.
    pub(super) selected_count: u32,
}

impl PrefillSplitter {
    /// Searches the counts in two steps: among the sums of eight adjacent buckets, and within one of these
    /// groups. Each warp does that for itself, which spares a barrier.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, after a pass over a row that [has a choice](PrefillRow::needs_selection).
    #[inline(always)]
    pub(super) unsafe fn find<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        begin_stage!("splitter");
        const BUCKETS_PER_LANE: u32 = PrefillMemory::BUCKETS / WARP_SIZE;
        let counts = row.memory().histogram;
        let lane = thread::lane();

        let [a, b, c, d] =
            counts.load16(BUCKETS_PER_LANE * lane).wrapping_add(counts.load16(BUCKETS_PER_LANE * lane + 4)).0;
        let (group, wanted) = find_lane_with_rank(a + b + c + d, row.k);
        // The search ends within the first eight lanes.
        let count = counts.load(BUCKETS_PER_LANE * group + lane % BUCKETS_PER_LANE);
        let (nth, selected_count) = find_lane_with_rank(count, wanted);
        Self {
            code: BUCKETS_PER_LANE * group + nth,
            key_count: warp::shuffle(warp::FULL_MASK, count, nth),
            selected_count,
        }
    }

    /// Whether it has more keys than a block of so many threads ranks.
    #[inline(always)]
    pub(super) fn is_overfull(self, threads: u32) -> bool {
        self.key_count > PrefillMemory::max_ranked_keys(threads)
    }
}

/// Each lane has a `count` of keys. Returns the lane with the key of this `rank` among all, and its rank
/// there. Ranks count from 1.
///
/// # Safety
///
/// All lanes of a warp call it together, and there is such a key.
#[inline(always)]
unsafe fn find_lane_with_rank(count: u32, rank: u32) -> (u32, u32) {
    let up_to_lane = warp_inclusive_sum(count);
    let lane = warp::ballot(warp::FULL_MASK, up_to_lane < rank).count_ones();
    (lane, rank - warp::shuffle(warp::FULL_MASK, up_to_lane - count, lane))
}
