//! Finds the splitter of a short row, which is the bucket that contains the k-th key. One warp of each block
//! searches 32 coarse buckets, and then the 32 buckets that make up the chosen coarse bucket.

use super::memory::ShortRowSearchMemory;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::bucket_search::coarse_bucket_count;
use crate::select::serving::group::ServingGroup;
use cluster_topk_abi::params::FastPathParams;

/// The histogram has one coarse bucket per lane, and each of those consists of one bucket per lane.
pub(super) const BUCKETS: u32 = WARP_SIZE * WARP_SIZE;
const _: () = assert!(BUCKETS == FastPathParams::BUCKETS);

/// The bucket that contains the k-th key, with the counts that one block needs to write its output.
///
/// If the k-th key is on a [plateau](super::plateau), the splitter is empty, and all selected keys count as
/// better than it.
#[derive(Clone, Copy)]
pub(super) struct ShortRowSplitter {
    pub(super) bucket: u32,
    /// The number of keys in the bucket, over the whole group.
    pub(super) count: u32,
    /// How many of the bucket's keys are selected.
    pub(super) needed: u32,
    /// The number of keys in better buckets, over the blocks of lower rank.
    pub(super) better_in_earlier_blocks: u32,
    /// The number of keys in this bucket, over the blocks of lower rank.
    pub(super) count_in_earlier_blocks: u32,
    /// The number of items by which the row falls short of `k`.
    pub(super) missing_items: u32,
}

impl ShortRowSplitter {
    /// Means that no usable splitter was found. It [cannot be ranked](Self::can_be_ranked).
    pub(super) const NONE: Self = Self {
        bucket: 0,
        count: u32::MAX,
        needed: 0,
        better_in_earlier_blocks: 0,
        count_in_earlier_blocks: 0,
        missing_items: 0,
    };

    /// Returns whether the splitter has few enough keys to rank them by comparing all pairs.
    #[inline(always)]
    pub(super) fn can_be_ranked(self) -> bool {
        self.count <= FastPathParams::MAX_RANKED_KEYS
    }

    /// Finds the splitter in the histograms of the group's blocks, which together must count more than `k`
    /// keys.
    ///
    /// The last bucket also counts the −∞ keys that stand in for positions outside the row. If it is the
    /// splitter, its `count` is therefore reported as `u32::MAX`, so that it is never ranked.
    ///
    /// `vectors_in_flight` is the number of 16-byte vectors of the histogram that a lane loads at a time. It
    /// must be a constant: 2, 4 or 8.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, after they have added their keys to the histogram.
    /// The group must pass another barrier before any of its blocks exits.
    #[inline(always)]
    pub(super) unsafe fn find<const THREADS: u32, const IN_CLUSTER: bool>(
        group: ServingGroup<THREADS, IN_CLUSTER>,
        k: u32,
        vectors_in_flight: u32,
        histogram: &SharedRegion<u32>,
        memory: &mut ShortRowSearchMemory,
    ) -> Self {
        begin_stage!("scan");
        let coarse = memory.coarse_histogram.get_mut();
        let result = memory.splitter.get_mut();
        let is_first_warp = thread::index() < WARP_SIZE;
        let lane = thread::index() % WARP_SIZE;
        block::sync();
        if is_first_warp {
            coarse.store(lane, coarse_bucket_count(histogram.get(), lane, vectors_in_flight));
        }
        if group.has_peers() {
            group.sync();
        }
        let mut rank = k;
        // This lane's part of `better_in_earlier_blocks`. The lanes' parts are summed after both searches.
        let mut earlier_better = 0;
        // Finds the bucket that contains `rank` among 32 buckets, one per lane, and subtracts the counts of
        // the buckets before it from `rank`. Returns that bucket, and two counts of this lane's own bucket:
        // over the whole group, and over the earlier blocks.
        let mut search = |sums: ReadOnlyShared<u32>, earlier_sums: &SharedRegion<u32>| {
            let count = sums.load(lane);
            let earlier_count = if group.has_peers() { earlier_sums.get().load(lane) } else { 0 };
            let is_before = warp_inclusive_sum(count) < rank;
            rank -= warp::reduce_add(warp::FULL_MASK, if is_before { count } else { 0 });
            earlier_better += if is_before { earlier_count } else { 0 };
            (warp::ballot(warp::FULL_MASK, is_before).count_ones(), count, earlier_count)
        };
        // In a cluster, `sum_counts` gives each warp eight counts to add up. Four warps therefore add up the
        // 32 fine counts, and all four need to know the coarse bucket.
        let sums = group.sum_counts(ReadOnlyShared::new(coarse), &mut memory.coarse_sums);
        let searching_threads = if group.has_peers() { 4 * WARP_SIZE } else { WARP_SIZE };
        let coarse_bucket =
            if thread::index() < searching_threads { search(sums, &memory.coarse_sums.prefix).0 } else { 0 };
        let sums = group
            .sum_counts(histogram.get().slice(WARP_SIZE * coarse_bucket, WARP_SIZE), &mut memory.fine_sums);
        if is_first_warp {
            let (fine_bucket, count, earlier_count) = search(sums, &memory.fine_sums.prefix);
            let earlier_better =
                if IN_CLUSTER { warp::reduce_add(warp::FULL_MASK, earlier_better) } else { 0 };
            if lane == fine_bucket {
                let bucket = WARP_SIZE * coarse_bucket + fine_bucket;
                let count = if bucket == BUCKETS - 1 { u32::MAX } else { count };
                // `bucket` and `earlier_count` share a word, so that the result fits in one vector.
                result.store16(0, Vec16([bucket | earlier_count << 16, count, rank, earlier_better]));
            }
        }
        block::sync();
        let Vec16([packed, count, needed, earlier_better]) = result.load16(0);
        let [count_in_earlier_blocks, better_in_earlier_blocks] =
            if IN_CLUSTER { [packed >> 16, earlier_better] } else { [0; 2] };
        Self {
            bucket: packed & 0xffff,
            count,
            needed,
            better_in_earlier_blocks,
            count_in_earlier_blocks,
            missing_items: 0,
        }
    }
}
