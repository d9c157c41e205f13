//! Communication within a *group*: the single block or the whole cluster that selects from a row. The blocks
//! read each other's counts, and send items to the *leader*, which is the block of rank 0.
//!
//! A block may read another block's shared memory only *between two group barriers*. The first barrier makes
//! the other block's writes visible. The second keeps that block from overwriting the memory or exiting.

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

/// A block's view of its group.
#[derive(Clone, Copy)]
pub(super) struct ServingGroup<const THREADS: u32, const IN_CLUSTER: bool> {
    /// This block's index within the group.
    pub(super) rank: u32,
    /// The number of blocks in the group, which is a power of two.
    pub(super) size: u32,
}

/// A summary of the candidates that the blocks of a group have collected.
pub(super) struct GroupCandidateSummary {
    /// The smallest and the largest ordered key that the histogram of the candidates covers.
    pub(super) bucket_range: [u32; 2],
    /// Whether the bound lets every key pass.
    pub(super) admits_all: bool,
    /// Whether all blocks used the same bound. They always do, unless the keys change while the kernel runs.
    pub(super) bounds_agree: bool,
    /// The number of candidates in all blocks, including any that did not fit in shared memory.
    pub(super) total: u32,
    /// The largest number of candidates in one block, including any that did not fit in shared memory.
    pub(super) max_per_block: u32,
}

/// The sum of one count over the blocks of a group.
#[derive(Clone, Copy)]
pub(super) struct GroupSum {
    pub(super) total: u32,
    /// The sum over only the blocks whose rank is lower than this block's.
    pub(super) prefix: u32,
}

impl<const THREADS: u32, const IN_CLUSTER: bool> ServingGroup<THREADS, IN_CLUSTER> {
    pub(super) const SINGLE_BLOCK: Self = Self { rank: 0, size: 1 };

    /// Returns the group that consists of this block's cluster, or of this block alone without `IN_CLUSTER`.
    #[inline(always)]
    pub(super) fn whole_cluster() -> Self {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return Self { rank: cluster::rank(), size: cluster::width() };
        }
        Self::SINGLE_BLOCK
    }

    /// Returns the index of this block's cluster in the grid, or the block's own index without `IN_CLUSTER`.
    #[inline(always)]
    pub(super) fn cluster_index() -> u32 {
        // Divide by the cluster size with a shift. The size is a power of two, so its logarithm is the number
        // of set bits in `size - 1`. The shift is cheaper than `%clusterid`, for which the assembler emits a
        // division. `opaque` makes the compiler recompute the index at each call, instead of keeping it in a
        // register.
        opaque(thread::block_index())
            .wrapping_shr((opaque(Self::whole_cluster().size) - 1).count_ones() * u32::from(IN_CLUSTER))
    }

    /// Returns whether the group has other blocks besides this one.
    #[inline(always)]
    pub(super) fn has_peers(self) -> bool {
        IN_CLUSTER && self.size > 1
    }

    /// Returns `count` divided by the number of blocks, rounded up.
    #[inline(always)]
    pub(super) fn portion_per_block(self, count: u32) -> u32 {
        (count + self.size - 1).wrapping_shr(self.size.trailing_zeros())
    }

    /// Waits at a barrier for all threads of the group.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together.
    #[inline(always)]
    pub(super) unsafe fn sync(self) {
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return cluster::sync();
        }
        block::sync();
    }

    /// Waits at a barrier for all threads of the group, and runs `work` during the wait. `work` starts once
    /// this block's threads have arrived, so it must not depend on the other blocks.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together.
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

    /// Stores `value` at `index` in the leader's copy of `array`.
    ///
    /// # Safety
    ///
    /// `index` must be within the array. The leader must be running: it must have passed a group barrier, and
    /// must wait at another one before it exits.
    #[inline(always)]
    pub(super) unsafe fn send_to_leader<T: Scalar>(self, array: &mut SharedRegion<T>, index: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return array.map_to_rank(0).store(index, value);
        }
        array.store(index, value);
    }

    /// Stores `value` at `index` in every block's copy of `array`.
    ///
    /// # Safety
    ///
    /// `index` must be within the array. Every block must be running: it must have passed a group barrier,
    /// and must wait at another one before it exits.
    #[inline(always)]
    pub(super) unsafe fn send_to_all<T: Scalar>(self, array: &mut SharedRegion<T>, index: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let element = array.slice(index, 1);
            // Two blocks per iteration, which halves the loop overhead.
            for rank in strided(0, self.size, 2) {
                element.map_to_rank(rank).store(0, value);
                element.map_to_rank(rank + 1).store(0, value);
            }
            return;
        }
        array.store(index, value);
    }

    /// Loads `array[index]` from the block of rank `lane % size`, so that a warp reads from every block.
    ///
    /// # Safety
    ///
    /// `index` must be within the array, and the call must be [between two group barriers](self).
    #[inline(always)]
    pub(super) unsafe fn load_from_lane_peer(self, array: ReadOnlyShared<u32>, index: u32) -> u32 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.map_to_rank(lane() & (self.size - 1)).load(index);
        }
        array.load(index)
    }

    /// Loads `array[index..index + 4]` from the shared memory of block `rank`.
    ///
    /// # Safety
    ///
    /// `rank` must be a block of the group, and the four words must be within the array and aligned to 16
    /// bytes. The call must be [between two group barriers](self).
    #[inline(always)]
    pub(super) unsafe fn load16_from_block(array: ReadOnlyShared<u32>, rank: u32, index: u32) -> Vec16 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.map_to_rank(rank).load16(index);
        }
        let _ = rank;
        array.load16(index)
    }

    /// Returns the minimum and the maximum over all threads of the group, and includes a barrier of the
    /// group. If the block has peers, this overwrites the words that it has passed to
    /// [`publish`](Self::publish).
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together, and none may still be reading `memory` from an
    /// earlier use. The group must pass another barrier before any of its blocks exits.
    #[inline(always)]
    pub(super) unsafe fn reduce_min_max(
        self,
        min_max: BiasedMinMax,
        memory: &mut GroupExchange,
    ) -> BiasedMinMax {
        let warps = const { THREADS / WARP_SIZE };
        let lane = lane();
        let warp_results = memory.warp_min_max.get_mut();
        let BiasedMinMax { min, biased_max } = min_max.reduce_in_warp();
        if lane == 0 {
            warp_results.store(thread_index() / WARP_SIZE, u64::from(biased_max) << 32 | u64::from(min));
        }
        block::sync();
        let packed = warp_results.load(lane % warps);
        let min_max = BiasedMinMax { min: packed as u32, biased_max: (packed >> 32) as u32 }.reduce_in_warp();
        if !self.has_peers() {
            return min_max;
        }
        self.publish([min_max.min, min_max.biased_max, 0, 0], memory);
        self.sync();
        let reduce_published = |memory: &GroupExchange| {
            let [min, biased_max, ..] = self.published_by(lane & (self.size - 1), memory);
            BiasedMinMax { min, biased_max }.reduce_in_warp()
        };
        if self.size <= 4 {
            return reduce_published(memory);
        }
        // In a large cluster only one warp reads the other blocks' results, and passes them on to its block.
        // The extra barrier takes less time than the remote reads of all warps would.
        let packed = memory.group_min_max.get_mut();
        if thread_index() < WARP_SIZE {
            let BiasedMinMax { min, biased_max } = reduce_published(memory);
            if lane == 0 {
                packed.store(0, u64::from(biased_max) << 32 | u64::from(min));
            }
        }
        block::sync();
        let packed = packed.load(0);
        BiasedMinMax { min: packed as u32, biased_max: (packed >> 32) as u32 }
    }

    /// Publishes thread 0's `words`, which the other blocks can read with
    /// [`published_by`](Self::published_by). The group must have passed a barrier since it read the
    /// previously published words.
    #[inline(always)]
    pub(super) fn publish(self, words: [u32; 4], memory: &mut GroupExchange) {
        if thread_index() == 0 {
            memory.published_words.get_mut().store16(0, Vec16(words));
        }
    }

    /// Reads the four words that block `rank` has [published](Self::publish).
    ///
    /// # Safety
    ///
    /// `rank` must be a block of the group, and the call must be between two group barriers.
    #[inline(always)]
    pub(super) unsafe fn published_by(self, rank: u32, memory: &GroupExchange) -> [u32; 4] {
        let words = memory.published_words.get();
        if self.has_peers() { Self::load16_from_block(words, rank, 0).0 } else { words.load16(0).0 }
    }

    /// Sums the candidate `counter`s of all blocks, and checks that the blocks used the same bound. Each
    /// block must have [published](Self::publish) `[min, max, admits_all, _]`: the range of its candidates'
    /// histogram, and whether its bound lets every key pass. The bounds count as the same if these words are.
    ///
    /// # Safety
    ///
    /// All lanes of a warp must call this together, between two group barriers.
    #[inline(always)]
    pub(super) unsafe fn summarize_candidates(
        self,
        counter: ReadOnlyShared<u32>,
        memory: &GroupExchange,
    ) -> GroupCandidateSummary {
        // Each lane reads the words that one block has published.
        let [min, max, admits_all, _] = self.published_by(lane() & (self.size - 1), memory);
        let block_summary = GroupCandidateSummary {
            bucket_range: [min, max],
            admits_all: admits_all != 0,
            bounds_agree: true,
            total: counter.load(0),
            max_per_block: counter.load(0),
        };
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let count = if lane() < self.size { counter.map_to_rank(lane()).load(0) } else { 0 };
            // `differs` is nonzero if any word of this lane's block differs from that word of block 0.
            let differs = [min, max, admits_all]
                .into_iter()
                .fold(0, |differs, word| differs | word ^ warp::shuffle(warp::FULL_MASK, word, 0));
            let total = warp::reduce_add(warp::FULL_MASK, count);
            let max_per_block = warp::reduce_max(warp::FULL_MASK, count);
            return GroupCandidateSummary {
                bounds_agree: warp::all(warp::FULL_MASK, differs == 0),
                total,
                max_per_block,
                ..block_summary
            };
        }
        block_summary
    }

    /// Returns the count of bucket `lane()`, summed over all blocks of the group. `counts` is a histogram
    /// with one bucket for each of the 32 lanes.
    ///
    /// # Safety
    ///
    /// The call must be between two group barriers.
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

    /// Implements [`sum_lane_count`](Self::sum_lane_count) for a cluster of at most `N` blocks, with all
    /// loads in flight together.
    ///
    /// # Safety
    ///
    /// The call must be between two group barriers.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    unsafe fn sum_lane_count_unrolled<const N: usize>(self, counts: ReadOnlyShared<u32>) -> GroupSum {
        let count = counts.slice(lane(), 1);
        let block_counts: [u32; N] =
            core::array::from_fn(|rank| count.map_to_rank(rank as u32 & (self.size - 1)).load(0));
        let sum_below_rank =
            |end: u32| (0..N).map(|rank| if (rank as u32) < end { block_counts[rank] } else { 0 }).sum();
        GroupSum { total: sum_below_rank(self.size), prefix: sum_below_rank(self.rank) }
    }

    /// Returns the element-wise sum of `counts` over all blocks of the group.
    ///
    /// If the block has peers, `sums` receives the totals, and the sums over only the blocks of lower rank.
    /// The function then ends with a block barrier. Otherwise `sums` is left untouched, and `counts` itself
    /// is returned.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this together, between two group barriers. The length of `counts`
    /// must be a multiple of 8, and both arrays of `sums` must be at least that long.
    #[inline(always)]
    pub(super) unsafe fn sum_counts(
        self,
        counts: ReadOnlyShared<u32>,
        sums: &mut ClusterSums,
    ) -> ReadOnlyShared<u32> {
        if !self.has_peers() {
            return counts;
        }
        let (totals, prefixes) = (sums.total.get_mut(), sums.prefix.get_mut());
        // A cluster has at most 16 blocks. Each half of a warp handles four counts, and each of its 16 lanes
        // loads these four from a different block, so that all loads are in flight together. A scan across
        // the 16 lanes then adds up the blocks.
        let rank = lane() % ServingMemory::MAX_MEMBERS;
        for first in strided(thread_index() / WARP_SIZE * 8, counts.len(), const { THREADS / WARP_SIZE * 8 })
        {
            let index = first + lane() / ServingMemory::MAX_MEMBERS * 4;
            let block_counts =
                if rank < self.size { Self::load16_from_block(counts, rank, index) } else { Vec16([0; 4]) };
            let mut inclusive_sums = block_counts;
            for distance in (0..4).map(|log| 1 << log) {
                let lower_sums =
                    Vec16(inclusive_sums.0.map(|sum| warp::shuffle_up(warp::FULL_MASK, sum, distance)));
                inclusive_sums =
                    if rank >= distance { inclusive_sums.wrapping_add(lower_sums) } else { inclusive_sums };
            }
            if rank == ServingMemory::MAX_MEMBERS - 1 {
                totals.store16(index, inclusive_sums);
            }
            if rank == self.rank {
                prefixes
                    .store16(index, Vec16(core::array::from_fn(|i| inclusive_sums.0[i] - block_counts.0[i])));
            }
        }
        block::sync();
        ReadOnlyShared::new(totals)
    }
}
