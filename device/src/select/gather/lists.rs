//! The lists through which the blocks of a cluster send their candidates to the shared memory of the
//! *leader*, the block of rank 0. The kernel in `sampled_cluster` uses them.
//!
//! Each block first collects its candidates in its own shared memory. It then copies them to its list in the
//! leader, and sends a header with their number to every block of the cluster. Each block calls
//! `signal_started`, `wait_until_started`, `send_to_leader`, `broadcast_header` and `sync`, in that order.
//! The leader skips `send_to_leader`, because its list is already in place.

use super::candidates::GatherListHeader;
use super::prologue::GatherMember;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, cluster, fence, opaque, thread};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use crate::source::ItemSource;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::policy::ClusterLists;
use core::marker::PhantomData;

/// The size of a [`GatherListHeader`] in shared memory, in 64-bit words.
const HEADER_WORDS: u32 = ClusterLists::HEADER_WORDS;

impl<W: OrderedKey> GatherListHeader<W> {
    #[inline(always)]
    fn to_words(self) -> [u64; HEADER_WORDS as usize] {
        [self.cutoff.ordered.widen(), u64::from(self.cutoff.preference) << 32 | u64::from(self.count)]
    }

    #[inline(always)]
    fn from_words([ordered, preference_and_count]: [u64; HEADER_WORDS as usize]) -> Self {
        Self {
            cutoff: Cutoff { ordered: W::truncate(ordered), preference: (preference_and_count >> 32) as u32 },
            count: preference_and_count as u32,
        }
    }
}

/// One block's handle to the candidate lists of its cluster. Every block's shared memory has space for the
/// lists of all blocks, at the same offset. Block `r` collects its candidates in list `r` of its own memory,
/// and then copies them to list `r` in the memory of the leader, block 0.
#[derive(Clone, Copy)]
pub(super) struct GatherLists<'p, W> {
    launch: &'p LaunchParams,
    /// This block's rank, and the size of its cluster.
    member: GatherMember,
    marker: PhantomData<W>,
}

impl<'p, W: OrderedKey> GatherLists<'p, W> {
    /// Returns the handle for the block `member`.
    ///
    /// # Safety
    ///
    /// From byte offset [`LaunchParams::selection_smem_bytes`] onwards, the launch must provide
    /// [`ClusterLists`] with [`LaunchParams::candidate_capacity`] candidates per block, and nothing else may
    /// use that memory. A block must not exit until every block that writes to it has arrived at
    /// [`sync`](Self::sync).
    #[inline(always)]
    pub(super) unsafe fn new(launch: &'p LaunchParams, member: GatherMember) -> Self {
        Self { launch, member, marker: PhantomData }
    }

    /// Returns the layout of the lists. The inputs pass through [`opaque`] so that the layout is recomputed
    /// at each use. Otherwise the compiler would compute it in advance and keep it in registers.
    #[inline(always)]
    fn memory_layout(&self) -> ClusterLists {
        ClusterLists::at_offset(
            opaque(self.launch.selection_smem_bytes),
            W::BYTES,
            self.member.group_size,
            opaque(self.list_capacity()),
        )
    }

    #[inline(always)]
    fn headers(&self) -> Shared<u64> {
        // SAFETY: the caller of `new` guarantees that the launch provides this memory.
        unsafe { Shared::carve(self.memory_layout().headers, const { MAX_CLUSTER_WIDTH * HEADER_WORDS }) }
    }

    /// Returns all lists in this block's shared memory as one buffer, together with its capacity.
    #[inline(always)]
    pub(super) fn combined_buffer(&self) -> (SharedItems<W, u32>, u32) {
        let (memory, len) = (self.memory_layout(), self.list_capacity() * self.member.group_size);
        // SAFETY: the caller of `new` guarantees that the launch provides this memory.
        (unsafe { SharedItems::carve(memory.candidates, memory.indices, len) }, len)
    }

    /// Returns this block's own list in its own shared memory, together with its capacity.
    #[inline(always)]
    pub(super) fn block_buffer(&self) -> (SharedItems<W, u32>, u32) {
        (self.combined_buffer().0.skip(self.member.rank * self.list_capacity()), self.list_capacity())
    }

    /// Signals to the cluster that this block has started, so that other blocks may write to its shared
    /// memory. [`wait_until_started`](Self::wait_until_started) waits for this signal from all blocks.
    ///
    /// # Safety
    ///
    /// All threads of the cluster that have not exited must call this function, and each must call
    /// `wait_until_started` before it uses the cluster barrier again.
    #[inline(always)]
    pub(super) unsafe fn signal_started(&self) {
        cluster::arrive_relaxed();
    }

    /// Waits until every block has delivered its candidates and its header.
    ///
    /// # Safety
    ///
    /// All threads of the cluster that have not exited must call this function, after
    /// [`wait_until_started`](Self::wait_until_started) and [`broadcast_header`](Self::broadcast_header).
    #[inline(always)]
    pub(super) unsafe fn sync(&self) {
        begin_stage!("barrier");
        cluster::arrive_relaxed();
        // SAFETY: each thread has just arrived at the barrier.
        unsafe { cluster::wait() };
    }

    /// Writes the header of block `rank`'s list to the leader, block 0. Only one thread may call this
    /// function for each `rank`. Unless that thread belongs to the leader, it must have called
    /// [`wait_until_started`](Self::wait_until_started).
    #[inline(always)]
    fn set_leader_header(&self, rank: u32, header: GatherListHeader<W>) {
        self.set_header_in_block(0, rank, header);
    }

    /// Writes this block's header to every block of the cluster, and fences the block's writes to other
    /// blocks. All threads of the block must call this function after they have sent their candidates, of
    /// which thread `t` must have sent the slots `t`, `t` plus the block size, and so on. Every block of the
    /// cluster must have started, and none may have exited.
    #[inline(always)]
    pub(super) fn broadcast_header(&self, header: GatherListHeader<W>) {
        if thread::index() < self.member.group_size {
            self.set_header_in_block(thread::index(), self.member.rank, header);
        }
        // The barrier in `sync` is relaxed, so each thread that has written to another block needs a fence.
        // The first `group_size` threads have written a header. In every block but the leader, the first
        // `header.count` threads have also sent candidates.
        if self.member.group_size > 1
            && thread::index()
                < if self.member.rank > 0 { header.count } else { 0 }.max(self.member.group_size)
        {
            fence::cluster();
        }
    }

    /// Writes the header of block `rank`'s list to the shared memory of the block with rank `target_rank`.
    #[inline(always)]
    fn set_header_in_block(&self, target_rank: u32, rank: u32, header: GatherListHeader<W>) {
        // SAFETY: the target block has started, and the caller of `new` guarantees that it has not exited.
        let headers = unsafe { self.headers().map_to_rank(target_rank) };
        for (i, word) in header.to_words().iter().enumerate() {
            headers.store(rank * HEADER_WORDS + i as u32, *word);
        }
    }

    /// Writes the headers in the leader's memory for `count` candidates that the leader has stored there
    /// itself, filling one list after another. These candidates must include the k best items. All threads of
    /// the leader must call this function.
    #[inline(always)]
    pub(super) fn set_contiguous_headers(&self, count: u32) {
        let rank = thread::index();
        if rank < self.member.group_size {
            let count = count.saturating_sub(rank * self.list_capacity()).min(self.list_capacity());
            self.set_leader_header(rank, GatherListHeader { cutoff: Cutoff::ALL, count });
        }
    }

    /// Returns this block's copy of the header of block `rank`'s list.
    #[inline(always)]
    pub(super) fn header(&self, rank: u32) -> GatherListHeader<W> {
        let headers = self.headers();
        GatherListHeader::from_words(core::array::from_fn(|i| headers.load(rank * HEADER_WORDS + i as u32)))
    }

    /// Returns this thread's portion of the candidates in the first `list_count` lists. Only threads of the
    /// leader may call this function.
    #[inline(always)]
    pub(super) fn thread_candidates<const THREADS: u32>(&self, list_count: u32) -> GatherThreadCandidates<W> {
        // The threads are divided equally among the lists, so each list has `stride` threads. The size of the
        // group is a power of two, so shifts replace the divisions.
        let stride = THREADS >> self.member.group_size.trailing_zeros();
        let (rank, first_slot) = (thread::index() >> stride.trailing_zeros(), thread::index() & (stride - 1));
        let count = if rank < list_count { self.header(rank).count.min(self.list_capacity()) } else { 0 };
        let start = rank.wrapping_mul(self.list_capacity());
        GatherThreadCandidates {
            candidates: self.combined_buffer().0,
            start: start + first_slot,
            end: start + count,
            stride,
        }
    }

    /// Returns the number of candidates that fit in one block's list. This is not
    /// [`LaunchParams::list_capacity`], which limits the number of selected items.
    #[inline(always)]
    #[expect(clippy::misnamed_getters, reason = "the lists of this type hold candidates")]
    pub(super) fn list_capacity(&self) -> u32 {
        self.launch.candidate_capacity
    }

    /// Waits until all blocks of the cluster have started, after which their shared memory may be written.
    ///
    /// # Safety
    ///
    /// All threads of the block must call this function together, exactly once after each
    /// [`signal_started`](Self::signal_started).
    #[inline(always)]
    pub(super) unsafe fn wait_until_started(&self) {
        cluster::wait();
    }

    /// Writes an item to `slot` of this block's list in the leader's shared memory. The calling thread must
    /// have called [`wait_until_started`](Self::wait_until_started).
    #[inline(always)]
    pub(super) fn send_to_leader(&self, slot: u32, (ordered, index): (W, u32)) {
        // SAFETY: the leader has started, and the caller of `new` guarantees that it has not exited.
        // The target of the store is block 0, the leader.
        unsafe {
            self.combined_buffer().0.set_in_block(
                0,
                self.member.rank * self.list_capacity() + slot,
                ordered,
                index,
            )
        };
    }
}

/// The candidates that one thread of the leader reads: every `stride`-th slot of `start..end`, all of which
/// belong to one block's list.
pub(super) struct GatherThreadCandidates<W> {
    candidates: SharedItems<W, u32>,
    start: u32,
    end: u32,
    stride: u32,
}

impl<W: OrderedKey> ItemSource<W> for GatherThreadCandidates<W> {
    #[inline(always)]
    fn for_each(&self, mut visit: impl FnMut(W, u32)) {
        for slot in strided(self.start, self.end, self.stride) {
            visit(self.candidates.ordered(slot), self.candidates.index(slot));
        }
    }
}
