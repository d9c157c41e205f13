//! Finds the *splitter*: the histogram bucket that contains the k-th key.

use super::row::PrefillRow;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{begin_stage, warp};
use crate::primitives::ordered_key::Key;
use crate::primitives::warp_inclusive_sum;
use cluster_topk_abi::policy::PrefillMemory;

/// The histogram bucket that contains the k-th key.
#[derive(Clone, Copy)]
pub(super) struct PrefillSplitter {
    /// The number of the bucket, which is the [code](super::code) of all of its keys.
    pub(super) code: u32,
    /// The number of keys in the bucket.
    pub(super) key_count: u32,
    /// The number of the bucket's keys that are selected. It is at least 1.
    pub(super) selected_count: u32,
}

impl PrefillSplitter {
    /// Finds the splitter in the histogram. The search first picks a *coarse bucket* of eight adjacent
    /// buckets, and then one of those eight. Every warp runs the whole search itself, which saves a barrier.
    ///
    /// # Safety
    ///
    /// All lanes of a warp must call this together, after a [counting pass](super::count).
    /// [`PrefillRow::needs_selection`] must be true.
    #[inline(always)]
    pub(super) unsafe fn find<K: Key, const THREADS: u32>(row: &PrefillRow<K, THREADS>) -> Self {
        begin_stage!("splitter");
        const BUCKETS_PER_LANE: u32 = PrefillMemory::BUCKETS / WARP_SIZE;
        let counts = row.memory().histogram;
        let lane = thread::lane();

        let [a, b, c, d] =
            counts.load16(BUCKETS_PER_LANE * lane).wrapping_add(counts.load16(BUCKETS_PER_LANE * lane + 4)).0;
        let (coarse_bucket, rank_in_coarse) = find_lane_with_rank(a + b + c + d, row.k);
        // Lanes 8 to 31 repeat the counts of lanes 0 to 7. That is harmless, because the search stops at one
        // of the first eight lanes.
        let count = counts.load(BUCKETS_PER_LANE * coarse_bucket + lane % BUCKETS_PER_LANE);
        let (fine_bucket, selected_count) = find_lane_with_rank(count, rank_in_coarse);
        Self {
            code: BUCKETS_PER_LANE * coarse_bucket + fine_bucket,
            key_count: warp::shuffle(warp::FULL_MASK, count, fine_bucket),
            selected_count,
        }
    }

    /// Returns whether the splitter has too many keys to be ranked by a block of `threads` threads.
    #[inline(always)]
    pub(super) fn is_overfull(self, threads: u32) -> bool {
        self.key_count > PrefillMemory::max_ranked_keys(threads)
    }
}

/// Finds the key with the given `rank`, where each lane has `count` keys, and the keys are ranked in lane
/// order. Returns the lane that has this key, and the key's rank within that lane. Ranks start at 1.
///
/// # Safety
///
/// All lanes of a warp must call this together, and `rank` must be between 1 and the sum of the counts.
#[inline(always)]
unsafe fn find_lane_with_rank(count: u32, rank: u32) -> (u32, u32) {
    let inclusive_sum = warp_inclusive_sum(count);
    let lane = warp::ballot(warp::FULL_MASK, inclusive_sum < rank).count_ones();
    (lane, rank - warp::shuffle(warp::FULL_MASK, inclusive_sum - count, lane))
}
