//! The blocks of the cluster that work on the segment; a short segment leaves some idle. They wait for each
//! other at a barrier, and add up their histograms in the shared memory of one of them, the leader.

use super::memory::{RadixSharedMemory, state_word};
use super::tuning::RadixTuning;
use crate::arch::shared::Shared;
use crate::arch::{Scalar, block, cluster, fence};
use crate::primitives::ordered_key::Key;
use crate::primitives::ties::TiePreference;
use cluster_topk_abi::partition::{ClusterPartition, ScanOrder};

/// The blocks that work on a segment, as one of them sees them.
#[derive(Clone, Copy, Debug)]
pub(super) struct RadixGroup<K, T> {
    pub(super) memory: RadixSharedMemory<K, T>,
    rank: u32,
    width: u32,
    scan_order: ScanOrder,
}

impl<K: Key, T: RadixTuning> RadixGroup<K, T> {
    /// The group of a partition, for block `rank`, which is not idle.
    #[inline(always)]
    pub(super) fn new(partition: &ClusterPartition, rank: u32, memory: RadixSharedMemory<K, T>) -> Self {
        Self { memory, rank, width: partition.effective_width, scan_order: partition.order }
    }

    /// This block's rank.
    #[inline(always)]
    pub(super) fn rank(&self) -> u32 {
        self.rank
    }

    /// The number of blocks.
    #[inline(always)]
    pub(super) fn width(&self) -> u32 {
        self.width
    }

    /// Whether this block is the only one.
    #[inline(always)]
    pub(super) fn is_single_block(&self) -> bool {
        self.width == 1
    }

    /// The rank of the leader: the last block in scan order.
    #[inline(always)]
    pub(super) fn leader_rank(&self) -> u32 {
        self.scan_order.leader(self.width)
    }

    /// Whether this block is the leader.
    #[inline(always)]
    pub(super) fn is_leader(&self) -> bool {
        self.rank == self.leader_rank()
    }

    /// The blocks after this one in scan order, as a half-open range of ranks.
    #[inline(always)]
    pub(super) fn successors(&self) -> (u32, u32) {
        self.scan_order.successors(self.rank, self.width)
    }

    /// The [`TiePreference::xor_mask`] of the call.
    #[inline(always)]
    pub(super) fn preference_mask(&self) -> u32 {
        TiePreference::xor_mask(!matches!(self.scan_order, ScanOrder::Ascending))
    }

    /// A barrier over the group. A thread that passes `needs_fence` executes a fence before it arrives. The
    /// fence orders this thread's accesses to other blocks' memory, and those that any thread of its
    /// block has made before a block barrier.
    ///
    /// An arrival with release semantics would make every warp wait for all its accesses, remote ones
    /// included. So all threads arrive relaxed, and only those whose accesses matter to other blocks
    /// fence.
    ///
    /// # Safety
    ///
    /// All threads of the group call it together. If another block relies on the order of this block's
    /// accesses, a thread that has made them, or has passed a block barrier since, passes `needs_fence`.
    #[inline(always)]
    pub(super) unsafe fn sync(&self, needs_fence: bool) {
        if self.is_single_block() {
            block::sync();
        } else {
            if needs_fence {
                fence::cluster();
            }
            cluster::arrive_relaxed();
            // SAFETY: as above, and each thread has just arrived.
            unsafe { cluster::wait() };
        }
    }

    /// Loads the first of the leader's `words`, which a pass has left there. Before the barrier of the
    /// [scatter](super::scatter).
    #[inline(always)]
    pub(super) fn load_from_leader<W: Scalar>(&self, words: Shared<W>) -> W {
        if self.is_single_block() {
            return words.load(0);
        }
        // SAFETY: the pass has ended with a barrier of the group, and the leader does not exit before all
        // have arrived at the scatter's.
        unsafe { words.map_to_rank(self.leader_rank()) }.load(0)
    }

    /// The least ordered key that the pass over delegates has read. After a
    /// [sample](cluster_topk_abi::partition::Bound::ResidentDelegates), keys outside shared memory can be
    /// less.
    #[inline(always)]
    pub(super) fn min_key(&self) -> K::Ordered {
        self.load_from_leader(self.memory.min_key())
    }

    /// Whether the bucket of the last pass has more items than the candidate buffers of all blocks hold.
    /// Before the next pass.
    #[inline(always)]
    pub(super) fn bucket_overflows_buffers(&self) -> bool {
        let count = self.load_from_leader(self.memory.state.slice(state_word::MERGED_BUCKET_COUNT, 1));
        count > self.width.wrapping_mul(T::POLICY.list_capacity)
    }

    /// The number of this block's items in the bucket of the last pass, of which the blocks before it in scan
    /// order have `before`.
    #[inline(always)]
    pub(super) fn block_tie_count(&self, before: u32) -> u32 {
        let state = self.memory.state;
        // The leader's histogram is the merged one, so it does not know its own count; but as the last block
        // it has what is left.
        if self.is_leader() {
            state.load(state_word::MERGED_BUCKET_COUNT).wrapping_sub(before)
        } else {
            state.load(state_word::BLOCK_TIE_COUNT)
        }
    }
}
