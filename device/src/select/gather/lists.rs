//! Lists in the shared memory of a cluster's leader.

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

/// Words of a [`GatherListHeader`] in memory.
const HEADER_WORDS: u32 = ClusterLists::HEADER_WORDS;

impl<W: OrderedKey> GatherListHeader<W> {
    #[inline(always)]
    fn to_words(self) -> [u64; HEADER_WORDS as usize] {
        [self.cutoff.ordered.widen(), u64::from(self.cutoff.preference) << 32 | u64::from(self.count)]
    }

    #[inline(always)]
    fn from_words([ordered, rest]: [u64; HEADER_WORDS as usize]) -> Self {
        Self {
            cutoff: Cutoff { ordered: W::truncate(ordered), preference: (rest >> 32) as u32 },
            count: rest as u32,
        }
    }
}

/// The lists of a cluster, as one of its blocks sees them. Their memory lies at the same place in every
/// block.
#[derive(Clone, Copy)]
pub(super) struct GatherLists<'p, W> {
    launch: &'p LaunchParams,
    member: GatherMember,
    marker: PhantomData<W>,
}

impl<'p, W: OrderedKey> GatherLists<'p, W> {
    /// # Safety
    ///
    /// From [`LaunchParams::selection_smem_bytes`] on the launch provides [`ClusterLists`] of
    /// [`LaunchParams::candidates`], which nobody else uses. The leader does not exit before all blocks
    /// that write have arrived at [`sync`](Self::sync).
    #[inline(always)]
    pub(super) unsafe fn new(launch: &'p LaunchParams, member: GatherMember) -> Self {
        Self { launch, member, marker: PhantomData }
    }

    /// Computed where it is used, from [`opaque`] values: otherwise the compiler computes it in advance and
    /// keeps it in registers.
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
        // SAFETY: the promise made with the lists.
        unsafe { Shared::carve(self.memory_layout().headers, const { MAX_CLUSTER_WIDTH * HEADER_WORDS }) }
    }

    /// This block's memory for all lists, and its length.
    #[inline(always)]
    pub(super) fn combined_buffer(&self) -> (SharedItems<W, u32>, u32) {
        let (memory, len) = (self.memory_layout(), self.list_capacity() * self.member.group_size);
        // SAFETY: the promise made with the lists.
        (unsafe { SharedItems::carve(memory.candidates, memory.indices, len) }, len)
    }

    /// This block's memory for its own list, and its length.
    #[inline(always)]
    pub(super) fn block_buffer(&self) -> (SharedItems<W, u32>, u32) {
        (self.combined_buffer().0.skip(self.member.rank * self.list_capacity()), self.list_capacity())
    }

    /// Says that this block has started. All blocks that go on have, once [`wait`](Self::wait) returns.
    ///
    /// # Safety
    ///
    /// All threads of the cluster that have not exited call it, once.
    #[inline(always)]
    pub(super) unsafe fn signal_started(&self) {
        cluster::arrive_relaxed();
    }

    /// Waits until all lists are sealed.
    ///
    /// # Safety
    ///
    /// As for [`start`](Self::start), after [`broadcast_header`](Self::broadcast_header).
    #[inline(always)]
    pub(super) unsafe fn sync(&self) {
        begin_stage!("barrier");
        cluster::arrive_relaxed();
        // SAFETY: as above, and each thread has just arrived.
        unsafe { cluster::wait() };
    }

    /// Writes the header of block `rank`. One thread, of the leader or after [`wait`](Self::wait).
    #[inline(always)]
    fn set_leader_header(&self, rank: u32, header: GatherListHeader<W>) {
        self.set_header_in_block(0, rank, header);
    }

    /// Completes this block's list, and gives every block its header. All threads of the block; no block has
    /// exited.
    #[inline(always)]
    pub(super) fn broadcast_header(&self, header: GatherListHeader<W>) {
        if thread::index() < self.member.group_size {
            self.set_header_in_block(thread::index(), self.member.rank, header);
        }
        if self.member.group_size > 1
            && thread::index()
                < if self.member.rank > 0 { header.count } else { 0 }.max(self.member.group_size)
        {
            fence::cluster();
        }
    }

    #[inline(always)]
    fn set_header_in_block(&self, block: u32, rank: u32, header: GatherListHeader<W>) {
        // SAFETY: the block has started, and the promise made with the lists.
        let headers = unsafe { self.headers().map_to_rank(block) };
        for (nth, word) in header.to_words().iter().enumerate() {
            headers.store(rank * HEADER_WORDS + nth as u32, *word);
        }
    }

    /// Writes the headers of `count` candidates that lie in the lists one after another, and include the k
    /// best. All threads of one block.
    #[inline(always)]
    pub(super) fn set_contiguous_headers(&self, count: u32) {
        let rank = thread::index();
        if rank < self.member.group_size {
            let count = count.saturating_sub(rank * self.list_capacity()).min(self.list_capacity());
            self.set_leader_header(rank, GatherListHeader { cutoff: Cutoff::ALL, count });
        }
    }

    /// The header of block `rank`. Any thread of the leader.
    #[inline(always)]
    pub(super) fn header(&self, rank: u32) -> GatherListHeader<W> {
        let headers = self.headers();
        GatherListHeader::from_words(core::array::from_fn(|nth| {
            headers.load(rank * HEADER_WORDS + nth as u32)
        }))
    }

    /// This thread's part of the candidates of the first `blocks` blocks. Any thread of the leader.
    #[inline(always)]
    pub(super) fn thread_candidates<const THREADS: u32>(&self, blocks: u32) -> GatherThreadCandidates<W> {
        // As many threads for each list.
        let stride = THREADS >> self.member.group_size.trailing_zeros();
        let (rank, at) = (thread::index() >> stride.trailing_zeros(), thread::index() & (stride - 1));
        let count = if rank < blocks { self.header(rank).count.min(self.list_capacity()) } else { 0 };
        let start = rank.wrapping_mul(self.list_capacity());
        GatherThreadCandidates {
            candidates: self.combined_buffer().0,
            start: start + at,
            end: start + count,
            stride,
        }
    }

    /// The candidates that fit the list of a block.
    #[inline(always)]
    pub(super) fn list_capacity(&self) -> u32 {
        self.launch.candidate_capacity
    }

    /// Waits until the lists may be written.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once after each [`start`](Self::start).
    #[inline(always)]
    pub(super) unsafe fn wait_until_started(&self) {
        cluster::wait();
    }

    /// Writes candidate `at` of this block's list: an ordered key, and its index in the segment. Any thread,
    /// after [`wait`](Self::wait).
    #[inline(always)]
    pub(super) fn send_to_leader(&self, at: u32, (ordered, index): (W, u32)) {
        // SAFETY: the leader has started, and the promise made with the lists.
        unsafe {
            self.combined_buffer().0.set_in_block(
                0,
                self.member.rank * self.list_capacity() + at,
                ordered,
                index,
            )
        };
    }
}

/// A thread's candidates: some of one list.
pub(super) struct GatherThreadCandidates<W> {
    candidates: SharedItems<W, u32>,
    start: u32,
    end: u32,
    stride: u32,
}

impl<W: OrderedKey> ItemSource<W> for GatherThreadCandidates<W> {
    #[inline(always)]
    fn for_each(&self, mut each: impl FnMut(W, u32)) {
        for at in strided(self.start, self.end, self.stride) {
            each(self.candidates.ordered(at), self.candidates.index(at));
        }
    }
}
