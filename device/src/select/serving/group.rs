//! The blocks that select from a row: one, or a whole cluster. They read each other's counts, and send items
//! to the leader, the block of rank 0.

use super::keys::Extremes;
use super::memory::{ClusterSums, Exchange};
use super::{lane, thread_index};
#[cfg(feature = "cluster")]
use crate::arch::cluster;
use crate::arch::thread::WARP;
use crate::arch::{Scalar, Vec16, block, opaque, thread, warp};
use crate::primitives::region::{ReadOnly, Region};
use crate::primitives::strided;
use cluster_topk_abi::policy::ServingMemory;

/// A block as a member of its group. All threads of the group call the unsafe methods together.
#[derive(Clone, Copy)]
pub(super) struct Group<const THREADS: u32, const IN_CLUSTER: bool> {
    pub(super) rank: u32,
    /// A power of two.
    pub(super) size: u32,
}

/// What the blocks of a group have kept.
pub(super) struct Kept {
    /// The range of their buckets, and whether they have dropped no key.
    pub(super) range: [u32; 2],
    pub(super) admits_all: bool,
    /// Whether they had the same bound. They have, unless keys change.
    pub(super) is_alike: bool,
    /// The candidates of all blocks together, and the most of one block. Both include those that found no
    /// slot.
    pub(super) all: u32,
    pub(super) most: u32,
}

/// One count of each block, added up.
#[derive(Clone, Copy)]
pub(super) struct Sum {
    pub(super) all: u32,
    /// That of the blocks of a lower rank.
    pub(super) ahead: u32,
}

impl<const THREADS: u32, const IN_CLUSTER: bool> Group<THREADS, IN_CLUSTER> {
    pub(super) const ALONE: Self = Self { rank: 0, size: 1 };

    /// The block's cluster.
    #[inline(always)]
    pub(super) fn whole() -> Self {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return Self { rank: cluster::rank(), size: cluster::width() };
        }
        Self::ALONE
    }

    /// The number of the block's cluster in the launch.
    #[inline(always)]
    pub(super) fn number() -> u32 {
        // The assembler would divide for `%clusterid`. Opaque, so that no path keeps the number for another.
        opaque(thread::block_index())
            .wrapping_shr((opaque(Self::whole().size) - 1).count_ones() * u32::from(IN_CLUSTER))
    }

    #[inline(always)]
    pub(super) fn has_peers(self) -> bool {
        IN_CLUSTER && self.size > 1
    }

    /// `count` divided by the number of blocks, rounded up.
    #[inline(always)]
    pub(super) fn share(self, count: u32) -> u32 {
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
    pub(super) unsafe fn sync_around(self, work: impl FnOnce()) {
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
    pub(super) unsafe fn send<T: Scalar>(self, array: &mut Region<T>, at: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return array.at(0).store(at, value);
        }
        array.store(at, value);
    }

    /// Sets an element of every block's array.
    ///
    /// # Safety
    ///
    /// As for [`send`](Self::send), with every block in the leader's place.
    #[inline(always)]
    pub(super) unsafe fn send_to_all<T: Scalar>(self, array: &mut Region<T>, at: u32, value: T) {
        let array = array.get_mut();
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let element = array.slice(at, 1);
            // Two at a time, which halves the loop's own instructions.
            for rank in strided(0, self.size, 2) {
                element.at(rank).store(0, value);
                element.at(rank + 1).store(0, value);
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
    pub(super) unsafe fn load_of_lane(self, array: ReadOnly<u32>, at: u32) -> u32 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.at(lane() & (self.size - 1)).load(at);
        }
        array.load(at)
    }

    /// Four words of the array of block `rank`.
    ///
    /// # Safety
    ///
    /// The group has such a block, and the call lies between two of its barriers.
    #[inline(always)]
    pub(super) unsafe fn load16(array: ReadOnly<u32>, rank: u32, at: u32) -> Vec16 {
        #[cfg(feature = "cluster")]
        if IN_CLUSTER {
            return array.at(rank).load16(at);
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
    pub(super) unsafe fn exchange(self, extremes: Extremes, memory: &mut Exchange) -> Extremes {
        let warps = const { THREADS / WARP };
        let lane = lane();
        let of_warps = memory.of_warps.get_mut();
        let Extremes { least, biased } = extremes.of_warp();
        if lane == 0 {
            of_warps.store(thread_index() / WARP, u64::from(biased) << 32 | u64::from(least));
        }
        block::sync();
        let both = of_warps.load(lane % warps);
        let extremes = Extremes { least: both as u32, biased: (both >> 32) as u32 }.of_warp();
        if !self.has_peers() {
            return extremes;
        }
        self.record([extremes.least, extremes.biased, 0, 0], memory);
        self.sync();
        let of_group = |memory: &Exchange| {
            let [least, biased, ..] = self.recorded(lane & (self.size - 1), memory);
            Extremes { least, biased }.of_warp()
        };
        if self.size <= 4 {
            return of_group(memory);
        }
        // If every warp read all records, that would take longer than a barrier.
        let both = memory.of_group.get_mut();
        if thread_index() < WARP {
            let Extremes { least, biased } = of_group(memory);
            if lane == 0 {
                both.store(0, u64::from(biased) << 32 | u64::from(least));
            }
        }
        block::sync();
        let both = both.load(0);
        Extremes { least: both as u32, biased: (both >> 32) as u32 }
    }

    /// Notes four words for the group, which has had a barrier since it read the last ones.
    #[inline(always)]
    pub(super) fn record(self, words: [u32; 4], memory: &mut Exchange) {
        if thread_index() == 0 {
            memory.record.get_mut().store16(0, Vec16(words));
        }
    }

    /// Those of block `rank`.
    ///
    /// # Safety
    ///
    /// The group has such a block, and the call lies between two of its barriers.
    #[inline(always)]
    pub(super) unsafe fn recorded(self, rank: u32, memory: &Exchange) -> [u32; 4] {
        let record = memory.record.get();
        if self.has_peers() { Self::load16(record, rank, 0).0 } else { record.load16(0).0 }
    }

    /// Compares the bounds that the blocks have recorded, and adds up their `counter`s.
    ///
    /// # Safety
    ///
    /// All lanes of a warp call it together, between two barriers of the group.
    #[inline(always)]
    pub(super) unsafe fn kept(self, counter: ReadOnly<u32>, memory: &Exchange) -> Kept {
        let [least, greatest, admits_all, _] = self.recorded(lane() & (self.size - 1), memory);
        let kept = Kept {
            range: [least, greatest],
            admits_all: admits_all != 0,
            is_alike: true,
            all: counter.load(0),
            most: counter.load(0),
        };
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            let count = if lane() < self.size { counter.at(lane()).load(0) } else { 0 };
            let differs = [least, greatest, admits_all]
                .into_iter()
                .fold(0, |differs, word| differs | word ^ warp::shuffle(warp::ALL, word, 0));
            let all = warp::reduce_add(warp::ALL, count);
            let most = warp::reduce_max(warp::ALL, count);
            return Kept { is_alike: warp::all(warp::ALL, differs == 0), all, most, ..kept };
        }
        kept
    }

    /// The sum of this lane's count, one of 32, over all blocks.
    ///
    /// # Safety
    ///
    /// The call lies between two barriers of the group.
    #[inline(always)]
    pub(super) unsafe fn sum_of_lane(self, counts: ReadOnly<u32>) -> Sum {
        #[cfg(feature = "cluster")]
        if self.has_peers() {
            return if self.size <= 4 {
                self.sum_of_members::<4>(counts)
            } else {
                self.sum_of_members::<{ ServingMemory::MAX_MEMBERS as usize }>(counts)
            };
        }
        Sum { all: counts.load(lane()), ahead: 0 }
    }

    /// The same for a cluster of at most `N` blocks. All loads are in flight together.
    ///
    /// # Safety
    ///
    /// As above.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    unsafe fn sum_of_members<const N: usize>(self, counts: ReadOnly<u32>) -> Sum {
        let count = counts.slice(lane(), 1);
        let each: [u32; N] = core::array::from_fn(|rank| count.at(rank as u32 & (self.size - 1)).load(0));
        let below = |end: u32| (0..N).map(|rank| if (rank as u32) < end { each[rank] } else { 0 }).sum();
        Sum { all: below(self.size), ahead: below(self.rank) }
    }

    /// The sums of the `counts` of all blocks. The `sums` are written only if it has peers.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, between two barriers of the group. There are as many sums
    /// as counts.
    #[inline(always)]
    pub(super) unsafe fn add_up(self, counts: ReadOnly<u32>, sums: &mut ClusterSums) -> ReadOnly<u32> {
        if !self.has_peers() {
            return counts;
        }
        let (all, ahead) = (sums.all.get_mut(), sums.ahead.get_mut());
        // A lane for each block, so that all loads are in flight together.
        let rank = lane() % ServingMemory::MAX_MEMBERS;
        for first in strided(thread_index() / WARP * 8, counts.len(), const { THREADS / WARP * 8 }) {
            let at = first + lane() / ServingMemory::MAX_MEMBERS * 4;
            let four = if rank < self.size { Self::load16(counts, rank, at) } else { Vec16([0; 4]) };
            let mut through = four;
            for distance in (0..4).map(|log| 1 << log) {
                let below = Vec16(through.0.map(|sum| warp::shuffle_up(warp::ALL, sum, distance)));
                through = if rank >= distance { through.plus(below) } else { through };
            }
            if rank == ServingMemory::MAX_MEMBERS - 1 {
                all.store16(at, through);
            }
            if rank == self.rank {
                ahead.store16(at, Vec16(core::array::from_fn(|nth| through.0[nth] - four.0[nth])));
            }
        }
        block::sync();
        ReadOnly::of(all)
    }
}
