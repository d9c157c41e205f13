//! The bucket of the k-th key. One warp of each block finds it, in two steps of 32 counts.

use super::memory::ShortRowSearchMemory;
use crate::arch::thread::{self, WARP_SIZE};
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::bucket_search::coarse_bucket_count;
use crate::select::serving::group::ServingGroup;
use cluster_topk_abi::params::FastPathParams;

pub(super) const BUCKETS: u32 = WARP_SIZE * WARP_SIZE;
const _: () = assert!(BUCKETS == FastPathParams::BUCKETS);

/// A bucket, as a block of the group sees it.
#[derive(Clone, Copy)]
pub(super) struct ShortRowSplitter {
    pub(super) bucket: u32,
    /// The group's keys in it, and the rank of the k-th among them.
    pub(super) count: u32,
    pub(super) rank: u32,
    /// How many keys the blocks of a lower rank have in better buckets, and in this one.
    pub(super) better_in_earlier_blocks: u32,
    pub(super) count_in_earlier_blocks: u32,
    /// How many items the row has fewer than `k`.
    pub(super) missing_items: u32,
}

impl ShortRowSplitter {
    /// That of a row that is not decided.
    pub(super) const NONE: Self = Self {
        bucket: 0,
        count: u32::MAX,
        rank: 0,
        better_in_earlier_blocks: 0,
        count_in_earlier_blocks: 0,
        missing_items: 0,
    };

    #[inline(always)]
    pub(super) fn can_be_ranked(self) -> bool {
        self.count <= FastPathParams::MAX_RANKED_KEYS
    }

    /// That of the group's histograms, which hold more than `k` keys. The last bucket also has what lies
    /// outside the row, so its count is more than any. [`coarse_bucket_count`] has the meaning of `at_once`.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
    #[inline(always)]
    pub(super) unsafe fn find<const THREADS: u32, const IN_CLUSTER: bool>(
        group: ServingGroup<THREADS, IN_CLUSTER>,
        k: u32,
        at_once: u32,
        histogram: &SharedRegion<u32>,
        memory: &mut ShortRowSearchMemory,
    ) -> Self {
        begin_stage!("scan");
        let coarse = memory.coarse_histogram.get_mut();
        let found = memory.splitter.get_mut();
        let is_first_warp = thread::index() < WARP_SIZE;
        let lane = thread::index() % WARP_SIZE;
        block::sync();
        if is_first_warp {
            coarse.store(lane, coarse_bucket_count(histogram.get(), lane, at_once));
        }
        if group.has_peers() {
            group.sync();
        }
        let mut rank = k;
        let mut better_ahead = 0;
        let mut narrow = |sums: ReadOnlyShared<u32>, ahead: &SharedRegion<u32>| {
            let count = sums.load(lane);
            let ahead = if group.has_peers() { ahead.get().load(lane) } else { 0 };
            let is_before = warp_inclusive_sum(count) < rank;
            rank -= warp::reduce_add(warp::FULL_MASK, if is_before { count } else { 0 });
            better_ahead += if is_before { ahead } else { 0 };
            (warp::ballot(warp::FULL_MASK, is_before).count_ones(), count, ahead)
        };
        // Four warps add up the counts of a cluster.
        let sums = group.sum_counts(ReadOnlyShared::new(coarse), &mut memory.coarse_sums);
        let helpers = if group.has_peers() { 4 * WARP_SIZE } else { WARP_SIZE };
        let part = if thread::index() < helpers { narrow(sums, &memory.coarse_sums.prefix).0 } else { 0 };
        let sums =
            group.sum_counts(histogram.get().slice(WARP_SIZE * part, WARP_SIZE), &mut memory.fine_sums);
        if is_first_warp {
            let (fine, count, ahead) = narrow(sums, &memory.fine_sums.prefix);
            let better_ahead = if IN_CLUSTER { warp::reduce_add(warp::FULL_MASK, better_ahead) } else { 0 };
            if lane == fine {
                let bucket = WARP_SIZE * part + fine;
                let count = if bucket == BUCKETS - 1 { u32::MAX } else { count };
                found.store16(0, Vec16([bucket | ahead << 16, count, rank, better_ahead]));
            }
        }
        block::sync();
        let Vec16([both, count, rank, better_ahead]) = found.load16(0);
        let [count_in_earlier_blocks, better_in_earlier_blocks] =
            if IN_CLUSTER { [both >> 16, better_ahead] } else { [0; 2] };
        Self {
            bucket: both & 0xffff,
            count,
            rank,
            better_in_earlier_blocks,
            count_in_earlier_blocks,
            missing_items: 0,
        }
    }
}
