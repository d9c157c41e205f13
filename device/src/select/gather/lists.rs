//! Lists in the shared memory of a cluster's leader.

use super::find::Header;
use super::prologue::Member;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, cluster, fence, opaque, thread};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use crate::source::Source;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::policy::ClusterLists;
use core::marker::PhantomData;

/// Words of a [`Header`] in memory.
const HEADER_WORDS: u32 = ClusterLists::HEADER_WORDS;

impl<W: OrderedKey> Header<W> {
    #[inline(always)]
    fn words(self) -> [u64; HEADER_WORDS as usize] {
        [self.last.ordered.widen(), u64::from(self.last.preference) << 32 | u64::from(self.count)]
    }

    #[inline(always)]
    fn of_words([ordered, rest]: [u64; HEADER_WORDS as usize]) -> Self {
        Self {
            last: Cutoff { ordered: W::truncate(ordered), preference: (rest >> 32) as u32 },
            count: rest as u32,
        }
    }
}

/// The lists of a cluster, as one of its blocks sees them. Their memory lies at the same place in every
/// block.
#[derive(Clone, Copy)]
pub(super) struct Lists<'p, W> {
    launch: &'p LaunchParams,
    member: Member,
    of: PhantomData<W>,
}

impl<'p, W: OrderedKey> Lists<'p, W> {
    /// # Safety
    ///
    /// From [`LaunchParams::selecting_bytes`] on the launch provides [`ClusterLists`] of
    /// [`LaunchParams::candidates`], which nobody else uses. The leader does not exit before all blocks
    /// that write have arrived at [`sync`](Self::sync).
    #[inline(always)]
    pub(super) unsafe fn of(launch: &'p LaunchParams, member: Member) -> Self {
        Self { launch, member, of: PhantomData }
    }

    /// Computed where it is used, from [`opaque`] values: otherwise the compiler computes it in advance and
    /// keeps it in registers.
    #[inline(always)]
    fn memory(&self) -> ClusterLists {
        ClusterLists::at(opaque(self.launch.selecting_bytes), W::BYTES, self.member.size, opaque(self.room()))
    }

    #[inline(always)]
    fn headers(&self) -> Shared<u64> {
        // SAFETY: the promise made with the lists.
        unsafe { Shared::carve(self.memory().headers, const { MAX_CLUSTER_WIDTH * HEADER_WORDS }) }
    }

    /// This block's memory for all lists, and its length.
    #[inline(always)]
    pub(super) fn all(&self) -> (Items<W, u32>, u32) {
        let (memory, len) = (self.memory(), self.room() * self.member.size);
        // SAFETY: the promise made with the lists.
        (unsafe { Items::carve(memory.candidates, memory.indices, len) }, len)
    }

    /// This block's memory for its own list, and its length.
    #[inline(always)]
    pub(super) fn own(&self) -> (Items<W, u32>, u32) {
        (self.all().0.skip(self.member.rank * self.room()), self.room())
    }

    /// Says that this block has started. All blocks that go on have, once [`wait`](Self::wait) returns.
    ///
    /// # Safety
    ///
    /// All threads of the cluster that have not exited call it, once.
    #[inline(always)]
    pub(super) unsafe fn start(&self) {
        cluster::arrive_relaxed();
    }

    /// Waits until all lists are sealed.
    ///
    /// # Safety
    ///
    /// As for [`start`](Self::start), after [`seal_in_all`](Self::seal_in_all).
    #[inline(always)]
    pub(super) unsafe fn sync(&self) {
        begin_stage!("barrier");
        cluster::arrive_relaxed();
        // SAFETY: as above, and each thread has just arrived.
        unsafe { cluster::wait() };
    }

    /// Writes the header of block `rank`. One thread, of the leader or after [`wait`](Self::wait).
    #[inline(always)]
    fn set_header(&self, rank: u32, header: Header<W>) {
        self.set_header_in(0, rank, header);
    }

    /// Completes this block's list, and gives every block its header. All threads of the block; no block has
    /// exited.
    #[inline(always)]
    pub(super) fn seal_in_all(&self, header: Header<W>) {
        if thread::index() < self.member.size {
            self.set_header_in(thread::index(), self.member.rank, header);
        }
        if self.member.size > 1
            && thread::index() < if self.member.rank > 0 { header.count } else { 0 }.max(self.member.size)
        {
            fence::cluster();
        }
    }

    #[inline(always)]
    fn set_header_in(&self, block: u32, rank: u32, header: Header<W>) {
        // SAFETY: the block has started, and the promise made with the lists.
        let headers = unsafe { self.headers().at(block) };
        for (nth, word) in header.words().iter().enumerate() {
            headers.store(rank * HEADER_WORDS + nth as u32, *word);
        }
    }

    /// Writes the headers of `count` candidates that lie in the lists one after another, and include the k
    /// best. All threads of one block.
    #[inline(always)]
    pub(super) fn seal_as_one(&self, count: u32) {
        let rank = thread::index();
        if rank < self.member.size {
            let count = count.saturating_sub(rank * self.room()).min(self.room());
            self.set_header(rank, Header { last: Cutoff::ALL, count });
        }
    }

    /// The header of block `rank`. Any thread of the leader.
    #[inline(always)]
    pub(super) fn header(&self, rank: u32) -> Header<W> {
        let headers = self.headers();
        Header::of_words(core::array::from_fn(|nth| headers.load(rank * HEADER_WORDS + nth as u32)))
    }

    /// This thread's part of the candidates of the first `blocks` blocks. Any thread of the leader.
    #[inline(always)]
    pub(super) fn source<const THREADS: u32>(&self, blocks: u32) -> Part<W> {
        // As many threads for each list.
        let threads = THREADS >> self.member.size.trailing_zeros();
        let (rank, at) = (thread::index() >> threads.trailing_zeros(), thread::index() & (threads - 1));
        let count = if rank < blocks { self.header(rank).count.min(self.room()) } else { 0 };
        let start = rank.wrapping_mul(self.room());
        Part { candidates: self.all().0, next: start + at, end: start + count, threads }
    }

    /// The candidates that fit the list of a block.
    #[inline(always)]
    pub(super) fn room(&self) -> u32 {
        self.launch.candidates
    }

    /// Waits until the lists may be written.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once after each [`start`](Self::start).
    #[inline(always)]
    pub(super) unsafe fn wait(&self) {
        cluster::wait();
    }

    /// Writes candidate `at` of this block's list: an ordered key, and its index in the segment. Any thread,
    /// after [`wait`](Self::wait).
    #[inline(always)]
    pub(super) fn write(&self, at: u32, (ordered, index): (W, u32)) {
        // SAFETY: the leader has started, and the promise made with the lists.
        unsafe { self.all().0.set_in(0, self.member.rank * self.room() + at, ordered, index) };
    }
}

/// A thread's candidates: some of one list.
pub(super) struct Part<W> {
    candidates: Items<W, u32>,
    next: u32,
    end: u32,
    threads: u32,
}

impl<W: OrderedKey> Source<W> for Part<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for at in strided(self.next, self.end, self.threads) {
            each(self.candidates.ordered(at), self.candidates.index(at));
        }
    }
}
