//! The blocks that select from a row: one, or a whole cluster. They read each other's counts, and send items
//! to the leader, the block of rank 0.

use super::keys::BiasedMinMax;
use super::memory::{ClusterSums, GroupExchange};
use super::{lane, thread_index};
#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::thread::WARP_SIZE;
use crate::arch::{Scalar, Vec16, block, opaque, thread, warp};
use crate::primitives::region::{ReadOnlyShared, SharedRegion};
use crate::primitives::strided;
use cluster_topk_abi::policy::ServingMemory;

/// A block as a member of its group. All threads of the group call the unsafe methods together.
#[derive(Clone, Copy)]
pub(super) struct ServingGroup<const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) rank: u32,
    /// A power of two.
    pub(super) size: u32,
}

/// What the blocks of a group have kept.
pub(super) struct GroupCandidateSummary {
    /// The range of their buckets, and whether they have dropped no key.
    pub(super) bucket_range: [u32; 2],
    pub(super) admits_all: bool,
    /// Whether they had the same bound. They have, unless keys change.
    pub(super) bounds_agree: bool,
    /// The candidates of all blocks together, and the most of one block. Both include those that found no
    /// slot.
    pub(super) total: u32,
    pub(super) max_per_block: u32,
}

/// One count of each block, added up.
#[derive(Clone, Copy)]
pub(super) struct GroupSum {
    pub(super) total: u32,
    /// That of the blocks of a lower rank.
    pub(super) prefix: u32,
}

impl<const THREADS: u32, const IN_CLUSTER: bool> ServingGroup<THREADS, IN_CLUSTER> {
    pub(super) const SINGLE_BLOCK: Self = Self { rank: 0, size: 1 };

    /// The block's cluster.
    #[inline(always)]
    pub(super) fn whole_cluster() -> Self {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return Self { rank: cluster::rank(), size: cluster::width() };
        }
        Self::SINGLE_BLOCK
    }

    /// The number of the block's cluster in the launch.
    #[inline(always)]
    pub(super) fn cluster_index() -> u32 {
        // The assembler would divide for `%clusterid`. Opaque, so that no path keeps the number for another.
        opaque(thread::block_index())
            .wrapping_shr((opaque(Self::whole_cluster().size) - 1).count_ones() * u32::from(IN_CLUSTER))
    }

    #[inline(always)]
    pub(super) fn has_peers(self) -> bool {
        IN_CLUSTER && self.size > 1
    }

    /// `count` divided by the number of blocks, rounded up.
    #[inline(always)]
    pub(super) fn portion_per_block(self, count: u32) -> u32 {
        (count + self.size - 1).wrapping_shr(self.size.trailing_zeros())
    }

    /// A barrier of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn sync(self) {
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return cluster::sync();
        }
        block::sync();
    }

    /// [`sync`](Self::sync), with `work` that waits only for the block.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn sync_overlapping(self, work: impl FnOnce()) {
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            cluster::arrive();
        }
        block::sync();
        work();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            cluster::wait();
        }
    }

    /// Sets an element of the leader's array.
    ///
    /// # Safety
    ///
    /// `at` lies within the array. The leader has passed a barrier of the group, and waits at another one
    /// before it exits.
    #[inline(always)]
    pub(super) unsafe fn send_to_leader<T: Scalar>(self, array: &mut SharedRegion<T>, at: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return array.map_to_rank(0).store(at, value);
        }
        array.store(at, value);
    }

    /// Sets an element of every block's array.
    ///
    /// # Safety
    ///
    /// As for [`send_to_leader`](Self::send_to_leader), with every block in the leader's place.
    #[inline(always)]
    pub(super) unsafe fn send_to_all<T: Scalar>(self, array: &mut SharedRegion<T>, at: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let element = array.slice(at, 1);
            // Two at a time, which halves the loop's own instructions.
            for rank in strided(0, self.size, 2) {
                element.map_to_rank(rank).store(0, value);
                element.map_to_rank(rank + 1).store(0, value);
            }
            return;
        }
        array.store(at, value);
    }

    /// A word of the array of some block of the group. Among the lanes of a warp all blocks occur.
    ///
    /// # Safety
    ///
    /// The call lies between two of its barriers.
    #[inline(always)]
    pub(super) unsafe fn load_from_lane_peer(self, array: ReadOnlyShared<u32>, at: u32) -> u32 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.map_to_rank(lane() & (self.size - 1)).load(at);
        }
        array.load(at)
    }

    /// Four words of the array of block `rank`.
    ///
    /// # Safety
    ///
    /// The group has such a block, and the call lies between two of its barriers.
    #[inline(always)]
    pub(super) unsafe fn load16_from_block(array: ReadOnlyShared<u32>, rank: u32, at: u32) -> Vec16 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.map_to_rank(rank).load16(at);
        }
        let _ = rank;
        array.load16(at)
    }

    /// Combines the extremes of all threads.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_max(
        self,
        extremes: BiasedMinMax,
        memory: &mut GroupExchange,
    ) -> BiasedMinMax {
        let warps = const { THREADS / WARP_SIZE };
        let lane = lane();
        let of_warps = memory.warp_min_max.get_mut();
        let BiasedMinMax { min, biased_max } = extremes.reduce_in_warp();
        if lane == 0 {
            of_warps.store(thread_index() / WARP_SIZE, u64::from(biased_max) << 32 | u64::from(min));
        }
        block::sync();
        let both = of_warps.load(lane % warps);
        let extremes = BiasedMinMax { min: both as u32, biased_max: (both >> 32) as u32 }.reduce_in_warp();
        if !self.has_peers() {
            return extremes;
        }
        self.publish([extremes.min, extremes.biased_max, 0, 0], memory);
        self.sync();
        let of_group = |memory: &GroupExchange| {
            let [min, biased_max, ..] = self.published_by(lane & (self.size - 1), memory);
            BiasedMinMax { min, biased_max }.reduce_in_warp()
        };
        if self.size <= 4 {
            return of_group(memory);
        }
        // If every warp read all records, that would take longer than a barrier.
        let both = memory.group_min_max.get_mut();
        if thread_index() < WARP_SIZE {
            let BiasedMinMax { min, biased_max } = of_group(memory);
            if lane == 0 {
                both.store(0, u64::from(biased_max) << 32 | u64::from(min));
            }
        }
        block::sync();
        let both = both.load(0);
        BiasedMinMax { min: both as u32, biased_max: (both >> 32) as u32 }
    }

    /// Notes four words for the group, which has had a barrier since it read the last ones.
    #[inline(always)]
    pub(super) fn publish(self, words: [u32; 4], memory: &mut GroupExchange) {
        if thread_index() == 0 {
            memory.published_words.get_mut().store16(0, Vec16(words));
        }
    }

    /// Those of block `rank`.
    ///
    /// # Safety
    ///
    /// The group has such a block, and the call lies between two of its barriers.
    #[inline(always)]
    pub(super) unsafe fn published_by(self, rank: u32, memory: &GroupExchange) -> [u32; 4] {
        let record = memory.published_words.get();
        if self.has_peers() { Self::load16_from_block(record, rank, 0).0 } else { record.load16(0).0 }
    }

    /// Compares the bounds that the blocks have recorded, and adds up their `counter`s.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, between two barriers of the group.
    #[inline(always)]
    pub(super) unsafe fn summarize_candidates(
        self,
        counter: ReadOnlyShared<u32>,
        memory: &GroupExchange,
    ) -> GroupCandidateSummary {
        let [least, greatest, admits_all, _] = self.published_by(lane() & (self.size - 1), memory);
        let kept = GroupCandidateSummary {
            bucket_range: [least, greatest],
            admits_all: admits_all != 0,
            bounds_agree: true,
            total: counter.load(0),
            max_per_block: counter.load(0),
        };
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let count = if lane() < self.size { counter.map_to_rank(lane()).load(0) } else { 0 };
            let differs = [least, greatest, admits_all]
                .into_iter()
                .fold(0, |differs, word| differs | word ^ warp::shuffle(warp::FULL_MASK, word, 0));
            let total = warp::reduce_add(warp::FULL_MASK, count);
            let max_per_block = warp::reduce_max(warp::FULL_MASK, count);
            return GroupCandidateSummary {
                bounds_agree: warp::all(warp::FULL_MASK, differs == 0),
                total,
                max_per_block,
                ..kept
            };
        }
        kept
    }

    /// The sum of this lane's count, one of 32, over all blocks.
    ///
    /// # Safety
    ///
    /// The call lies between two barriers of the group.
    #[inline(always)]
    pub(super) unsafe fn sum_lane_count(self, counts: ReadOnlyShared<u32>) -> GroupSum {
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return if self.size <= 4 {
                self.sum_lane_count_unrolled::<4>(counts)
            } else {
                self.sum_lane_count_unrolled::<{ ServingMemory::MAX_MEMBERS as usize }>(counts)
            };
        }
        GroupSum { total: counts.load(lane()), prefix: 0 }
    }

    /// The same for a cluster of at most `N` blocks. All loads are in flight together.
    ///
    /// # Safety
    ///
    /// As above.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    unsafe fn sum_lane_count_unrolled<const N: usize>(self, counts: ReadOnlyShared<u32>) -> GroupSum {
        let count = counts.slice(lane(), 1);
        let each: [u32; N] =
            core::array::from_fn(|rank| count.map_to_rank(rank as u32 & (self.size - 1)).load(0));
        let below = |end: u32| (0..N).map(|rank| if (rank as u32) < end { each[rank] } else { 0 }).sum();
        GroupSum { total: below(self.size), prefix: below(self.rank) }
    }

    /// The sums of the `counts` of all blocks. The `sums` are written only if it has peers.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers of the group. There are as many sums
    /// as counts.
    #[inline(always)]
    pub(super) unsafe fn sum_counts(
        self,
        counts: ReadOnlyShared<u32>,
        sums: &mut ClusterSums,
    ) -> ReadOnlyShared<u32> {
        if !self.has_peers() {
            return counts;
        }
        let (all, ahead) = (sums.total.get_mut(), sums.prefix.get_mut());
        // A lane for each block, so that all loads are in flight together.
        let rank = lane() % ServingMemory::MAX_MEMBERS;
        for first in strided(thread_index() / WARP_SIZE * 8, counts.len(), const { THREADS / WARP_SIZE * 8 })
        {
            let at = first + lane() / ServingMemory::MAX_MEMBERS * 4;
            let four =
                if rank < self.size { Self::load16_from_block(counts, rank, at) } else { Vec16([0; 4]) };
            let mut through = four;
            for distance in (0..4).map(|log| 1 << log) {
                let below = Vec16(through.0.map(|sum| warp::shuffle_up(warp::FULL_MASK, sum, distance)));
                through = if rank >= distance { through.wrapping_add(below) } else { through };
            }
            if rank == ServingMemory::MAX_MEMBERS - 1 {
                all.store16(at, through);
            }
            if rank == self.rank {
                ahead.store16(at, Vec16(core::array::from_fn(|nth| through.0[nth] - four.0[nth])));
            }
        }
        block::sync();
        ReadOnlyShared::new(all)
    }
}
