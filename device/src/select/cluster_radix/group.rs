//! The *group*: the blocks of the cluster that work on the segment. For a short segment, the other blocks of
//! the cluster are idle. The blocks of the group synchronise at a barrier, and sum their histograms in the
//! shared memory of one block, the *leader*.

use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, cluster, fence};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::partition::{ClusterPartition, ScanOrder};

/// One block's view of the group of blocks that work on a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixGroup<K, T> {
    pub(super) memory: RadixSharedMemory<K, T>,
    /// This block's rank in the cluster.
    rank: u32,
    /// The number of blocks in the group.
    width: u32,
    /// The order, by ascending or descending rank, in which the blocks get their output offsets.
    scan_order: ScanOrder,
}

impl<K: Key, T: RadixTuning> RadixGroup<K, T> {
    /// Creates the view of block `rank`, which must not be idle in `partition`.
    #[inline(always)]
    pub(super) fn new(partition: &ClusterPartition, rank: u32, memory: RadixSharedMemory<K, T>) -> Self {
        Self { memory, rank, width: partition.effective_width, scan_order: partition.order }
    }

    /// Returns this block's rank in the cluster.
    #[inline(always)]
    pub(super) fn rank(&self) -> u32 {
        self.rank
    }

    /// Returns the number of blocks in the group, which excludes idle blocks.
    #[inline(always)]
    pub(super) fn width(&self) -> u32 {
        self.width
    }

    #[inline(always)]
    pub(super) fn is_single_block(&self) -> bool {
        self.width == 1
    }

    /// Returns the rank of the leader, which is the last block in [scan order](ScanOrder), the order in which
    /// the blocks get their output offsets.
    #[inline(always)]
    pub(super) fn leader_rank(&self) -> u32 {
        self.scan_order.leader(self.width)
    }

    #[inline(always)]
    pub(super) fn is_leader(&self) -> bool {
        self.rank == self.leader_rank()
    }

    /// Returns the half-open range of the ranks that come after this block in [scan order](ScanOrder).
    #[inline(always)]
    pub(super) fn successors(&self) -> (u32, u32) {
        self.scan_order.successors(self.rank, self.width)
    }

    /// Returns the mask that, XORed with an index, gives the index's
    /// [tie-break preference](crate::primitives::ties). Smaller indices are preferred if the scan order is
    /// ascending, and larger ones otherwise.
    #[inline(always)]
    pub(super) fn preference_mask(&self) -> u32 {
        TiePreference::xor_mask(!matches!(self.scan_order, ScanOrder::Ascending))
    }

    /// The group barrier: waits for all threads of the group.
    ///
    /// If `needs_fence` is true, the thread executes a cluster-scope fence before it arrives. The fence
    /// orders the thread's own memory accesses, and also those that other threads of its block made before a
    /// block barrier.
    ///
    /// Arriving with release semantics would make every warp wait for all of its accesses, including remote
    /// ones. Instead, all threads arrive with relaxed semantics, and only the threads whose accesses matter
    /// to other blocks execute a fence.
    ///
    /// # Safety
    ///
    /// All threads of the group must call this together. If another block relies on one of this block's
    /// memory accesses being complete, `needs_fence` must be true in the thread that made the access, or in a
    /// thread that has passed a block barrier together with it since the access.
    #[inline(always)]
    pub(super) unsafe fn sync(&self, needs_fence: bool) {
        if self.is_single_block() {
            block::sync();
        } else {
            if needs_fence {
                fence::cluster();
            }
            cluster::arrive_relaxed();
            // SAFETY: all threads of the group are here, and this thread has just arrived.
            unsafe { cluster::wait() };
        }
    }

    /// Loads element 0 of the leader's copy of `words`. A group barrier, such as those of a radix pass, must
    /// have followed the leader's store. The leader may exit after the group barrier of the final
    /// [scatter](super::scatter), so call this before that barrier.
    #[inline(always)]
    pub(super) fn load_from_leader<W: Scalar>(&self, words: Shared<W>) -> W {
        if self.is_single_block() {
            return words.load(0);
        }
        // SAFETY: the leader has started, because a group barrier has followed its store. It does not exit
        // until all blocks have arrived at the final scatter's barrier.
        unsafe { words.map_to_rank(self.leader_rank()) }.load(0)
    }

    /// Returns the smallest key that any block read while it counted the delegates, as a value in the
    /// [total order](crate::primitives::ordered_key::KeyOrder::total_order). With
    /// [`ResidentDelegates`](cluster_topk_abi::partition::BoundSource::ResidentDelegates), the keys outside
    /// shared memory were not read, and may be smaller.
    #[inline(always)]
    pub(super) fn min_key(&self) -> K::Ordered {
        self.load_from_leader(self.memory.min_key())
    }

    /// Returns whether the bucket that the latest pass found has more items than the candidate buffers of all
    /// blocks can hold together. Call this before the next pass, which overwrites the count.
    #[inline(always)]
    pub(super) fn bucket_overflows_buffers(&self) -> bool {
        let count = self.load_from_leader(self.memory.state.slice(state_word::MERGED_BUCKET_COUNT, 1));
        count > self.width.wrapping_mul(T::POLICY.list_capacity)
    }

    /// Returns the number of this block's keys in the bucket that the latest pass found. The name calls them
    /// *ties*, but they need not be equal if the whole bucket is selected. `ties_before` is the number of
    /// ties that belong to earlier blocks in scan order.
    #[inline(always)]
    pub(super) fn block_tie_count(&self, ties_before: u32) -> u32 {
        let state = self.memory.state;
        // The leader's histogram holds the merged counts, so the leader does not know its own count. But it
        // is the last block in scan order, so it owns all ties that the earlier blocks do not.
        if self.is_leader() {
            state.load(state_word::MERGED_BUCKET_COUNT).wrapping_sub(ties_before)
        } else {
            state.load(state_word::BLOCK_TIE_COUNT)
        }
    }
}
