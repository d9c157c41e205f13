//! Lists in the shared memory of a cluster's leader.

use super::{Deliver, HEADER_WORDS, Header};
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, cluster, fence, opaque, thread};
use crate::primitives::items::Items;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use crate::select::gather::finish::Missing;
use crate::select::gather::prologue::Member;
use crate::source::Source;
use crate::stages::cutoff::Cutoff;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::params::LaunchParams;
use cluster_topk_abi::policy::ClusterLists;
use core::marker::PhantomData;

/// The lists of a cluster, as one of its blocks sees them. Their memory lies at the same place in every
/// block.
#[derive(Clone, Copy)]
pub(in super::super) struct Lists<'p, W> {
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
    pub(in super::super) unsafe fn of(launch: &'p LaunchParams, member: Member) -> Self {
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
    pub(in super::super) fn all(&self) -> (Items<W, u32>, u32) {
        let (memory, len) = (self.memory(), self.room() * self.member.size);
        // SAFETY: the promise made with the lists.
        (unsafe { Items::carve(memory.candidates, memory.indices, len) }, len)
    }

    /// This block's memory for its own list, and its length.
    #[inline(always)]
    pub(in super::super) fn own(&self) -> (Items<W, u32>, u32) {
        (self.all().0.skip(self.member.rank * self.room()), self.room())
    }

    /// Says that this block has started. All blocks that go on have, once [`Deliver::wait`] returns.
    ///
    /// # Safety
    ///
    /// All threads of the cluster that have not exited call it, once.
    #[inline(always)]
    pub(in super::super) unsafe fn start(&self) {
        cluster::arrive_relaxed();
    }

    /// Waits until all lists are sealed.
    ///
    /// # Safety
    ///
    /// As for [`start`](Self::start), after [`Deliver::seal`].
    #[inline(always)]
    pub(in super::super) unsafe fn sync(&self) {
        begin_stage!("barrier");
        cluster::arrive_relaxed();
        // SAFETY: as above, and each thread has just arrived.
        unsafe { cluster::wait() };
    }

    /// Writes the header of block `rank`. One thread, of the leader or after [`Deliver::wait`].
    #[inline(always)]
    pub(in super::super) fn set_header(&self, rank: u32, header: Header<W>) {
        self.set_header_in(0, rank, header);
    }

    /// [`Deliver::seal`], but every block gets the header. None has exited.
    #[inline(always)]
    pub(in super::super) fn seal_in_all(&self, header: Header<W>) {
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
    pub(in super::super) fn seal_as_one(&self, count: u32) {
        let rank = thread::index();
        if rank < self.member.size {
            let count = count.saturating_sub(rank * self.room()).min(self.room());
            self.set_header(rank, Header { last: Cutoff::ALL, count });
        }
    }

    /// Prepares for the [`verdict`](Self::verdict), which goes where the leader has the headers. The block's
    /// first thread, before [`Deliver::seal`].
    #[inline(always)]
    pub(in super::super) fn expect_nothing(&self) {
        self.headers().store(1, 0);
    }

    /// Tells the other blocks what the leader has found `missing`. If that is nothing, it just passes the
    /// barrier, or exits.
    ///
    /// # Safety
    ///
    /// All threads of the leader call it together, after [`sync`](Self::sync). No block has exited.
    #[inline(always)]
    pub(in super::super) unsafe fn report(&self, Missing { least, bound }: Missing<W>) {
        if (1..self.member.size).contains(&thread::index()) {
            let words = self.headers().at(thread::index());
            let [ordered, rest] = Header { last: bound, count: 1 }.words();
            words.store(0, ordered);
            words.store(1, rest);
            words.store(2, least.widen());
        }
        cluster::sync();
    }

    /// Waits for what the leader may [`report`](Self::report).
    ///
    /// # Safety
    ///
    /// All threads of the other blocks call it together, after [`sync`](Self::sync).
    #[inline(always)]
    pub(in super::super) unsafe fn verdict(&self) -> Option<Missing<W>> {
        self.sync();
        let words = self.headers();
        (words.load(1) != 0)
            .then(|| Missing { least: W::truncate(words.load(2)), bound: self.header(0).last })
    }

    /// The header of block `rank`. Any thread of the leader.
    #[inline(always)]
    pub(in super::super) fn header(&self, rank: u32) -> Header<W> {
        let headers = self.headers();
        Header::of_words(core::array::from_fn(|nth| headers.load(rank * HEADER_WORDS + nth as u32)))
    }

    /// This thread's part of the candidates of the first `blocks` blocks. Any thread of the leader.
    #[inline(always)]
    pub(in super::super) fn source<const THREADS: u32>(&self, blocks: u32) -> Part<W> {
        // As many threads for each list.
        let threads = THREADS >> self.member.size.trailing_zeros();
        let (rank, at) = (thread::index() >> threads.trailing_zeros(), thread::index() & (threads - 1));
        let count = if rank < blocks { self.header(rank).count.min(self.room()) } else { 0 };
        let start = rank.wrapping_mul(self.room());
        Part { candidates: self.all().0, next: start + at, end: start + count, threads }
    }
}

impl<W: OrderedKey> Deliver<W> for Lists<'_, W> {
    #[inline(always)]
    fn room(&self) -> u32 {
        self.launch.candidates
    }

    #[inline(always)]
    unsafe fn wait(&self) {
        // SAFETY: each thread has arrived, by `start`.
        unsafe { cluster::wait() };
    }

    #[inline(always)]
    fn write(&self, at: u32, (ordered, index): (W, u32)) {
        // SAFETY: the leader has started, and the promise made with the lists.
        unsafe { self.all().0.set_in(0, self.member.rank * self.room() + at, ordered, index) };
    }

    #[inline(always)]
    unsafe fn written_by_any(&self) {
        // The fences of the first threads then cover the writes of the others.
        block::sync();
    }

    #[inline(always)]
    fn seal(&self, header: Header<W>) {
        if thread::index() == 0 {
            self.set_header(self.member.rank, header);
        }
        // The leader sees what this thread has written once it has passed the barrier that follows. Its own
        // list takes a barrier of the block.
        if self.member.rank > 0 && thread::index() < header.count.max(1) {
            fence::cluster();
        }
    }
}

/// A thread's candidates: some of one list.
pub(in super::super) struct Part<W> {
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
