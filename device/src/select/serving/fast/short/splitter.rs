//! The bucket of the k-th key. One warp of each block finds it, in two steps of 32 counts.

use super::memory::Search;
use crate::arch::thread::{self, WARP};
use crate::arch::{Vec16, begin_stage, block, warp};
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::warp_inclusive_sum;
use crate::select::serving::counts::sum_of_part;
use crate::select::serving::group::Group;
use cluster_topk_abi::params::FastRows;

pub(super) const BUCKETS: u32 = WARP * WARP;
const _: () = assert!(BUCKETS == FastRows::BUCKETS);

/// A bucket, as a block of the group sees it.
#[derive(Clone, Copy)]
pub(super) struct Splitter {
    pub(super) bucket: u32,
    /// The group's keys in it, and the rank of the k-th among them.
    pub(super) count: u32,
    pub(super) rank: u32,
    /// How many keys the blocks of a lower rank have in better buckets, and in this one.
    pub(super) better_ahead: u32,
    pub(super) ahead: u32,
    /// How many items the row has fewer than `k`.
    pub(super) missing: u32,
}

impl Splitter {
    /// That of a row that is not decided.
    pub(super) const NONE: Self =
        Self { bucket: 0, count: u32::MAX, rank: 0, better_ahead: 0, ahead: 0, missing: 0 };

    #[inline(always)]
    pub(super) fn can_be_ranked(self) -> bool {
        self.count <= FastRows::RANKED
    }

    /// That of the group's histograms, which hold more than `k` keys. The last bucket also has what lies
    /// outside the row, so its count is more than any. [`sum_of_part`] has the meaning of `at_once`.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together, once they have counted. The group has another barrier
    /// before a block exits.
    #[inline(always)]
    pub(super) unsafe fn find<const THREADS: u32, const IN_CLUSTER: bool>(
        group: Group<THREADS, IN_CLUSTER>,
        k: u32,
        at_once: u32,
        histogram: &Region<u32>,
        memory: &mut Search,
    ) -> Self {
        begin_stage!("scan");
        let coarse = memory.coarse.get_mut();
        let found = memory.splitter.get_mut();
        let is_first_warp = thread::index() < WARP;
        let lane = thread::index() % WARP;
        block::sync();
        if is_first_warp {
            coarse.store(lane, sum_of_part(histogram.get(), lane, at_once));
        }
        if group.has_peers() {
            group.sync();
        }
        let mut rank = k;
        let mut better_ahead = 0;
        let mut narrow = |sums: ReadOnly<u32>, ahead: &Region<u32>| {
            let count = sums.load(lane);
            let ahead = if group.has_peers() { ahead.get().load(lane) } else { 0 };
            let is_before = warp_inclusive_sum(count) < rank;
            rank -= warp::reduce_add(warp::ALL, if is_before { count } else { 0 });
            better_ahead += if is_before { ahead } else { 0 };
            (warp::ballot(warp::ALL, is_before).count_ones(), count, ahead)
        };
        // Four warps add up the counts of a cluster.
        let sums = group.add_up(ReadOnly::of(coarse), &mut memory.coarse_sums);
        let helpers = if group.has_peers() { 4 * WARP } else { WARP };
        let part = if thread::index() < helpers { narrow(sums, &memory.coarse_sums.ahead).0 } else { 0 };
        let sums = group.add_up(histogram.get().slice(WARP * part, WARP), &mut memory.fine_sums);
        if is_first_warp {
            let (fine, count, ahead) = narrow(sums, &memory.fine_sums.ahead);
            let better_ahead = if IN_CLUSTER { warp::reduce_add(warp::ALL, better_ahead) } else { 0 };
            if lane == fine {
                let bucket = WARP * part + fine;
                let count = if bucket == BUCKETS - 1 { u32::MAX } else { count };
                found.store16(0, Vec16([bucket | ahead << 16, count, rank, better_ahead]));
            }
        }
        block::sync();
        let Vec16([both, count, rank, better_ahead]) = found.load16(0);
        let [ahead, better_ahead] = if IN_CLUSTER { [both >> 16, better_ahead] } else { [0; 2] };
        Self { bucket: both & 0xffff, count, rank, better_ahead, ahead, missing: 0 }
    }
}
