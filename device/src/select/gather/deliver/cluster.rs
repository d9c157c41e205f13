//! The candidates of a cluster's blocks, in the shared memory of its first block: a row for each block, with a header. When all are
//! complete, that block selects from them.

use crate::arch::shared::Shared;
use crate::arch::thread;
use crate::primitives::items::Items;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;
use crate::select::gather::finish::{HEADER_WORDS, Header};
use crate::source::Source;
use cluster_topk_abi::arch::MAX_CLUSTER_WIDTH;
use cluster_topk_abi::policy::ClusterLists;

/// The rows of a cluster of `2^log_width` blocks. Their memory lies at the same place in every block.
#[derive(Clone, Copy)]
pub(in crate::select) struct Rows<W> {
    headers: Shared<u64>,
    candidates: Items<W, u32>,
    log_width: u32,
    row_len: u32,
}

impl<W: OrderedKey> Rows<W> {
    /// Rows of `row_len` candidates.
    ///
    /// # Safety
    ///
    /// The launch provides the memory, which nobody else uses.
    #[inline(always)]
    pub(in crate::select) unsafe fn carve(memory: &ClusterLists, log_width: u32, row_len: u32) -> Self {
        // SAFETY: the caller's promise.
        let candidates = unsafe { Items::carve(memory.candidates, memory.indices, row_len << log_width) };
        // SAFETY: as above.
        let headers = unsafe { Shared::carve(memory.headers, const { MAX_CLUSTER_WIDTH * HEADER_WORDS }) };
        Self { headers, candidates, log_width, row_len }
    }

    /// This block's memory for all rows, and its length.
    #[inline(always)]
    pub(in crate::select) fn all(&self) -> (Items<W, u32>, u32) {
        (self.candidates, self.row_len << self.log_width)
    }

    /// This block's memory for the row of block `rank`, and its length.
    #[inline(always)]
    pub(in crate::select) fn own(&self, rank: u32) -> (Items<W, u32>, u32) {
        (self.candidates.skip(rank * self.row_len), self.row_len)
    }

    /// Writes candidate `at` of block `rank`, below the length of a row. Any thread.
    ///
    /// # Safety
    ///
    /// The cluster's first block has started, and does not exit yet.
    #[inline(always)]
    pub(in crate::select) unsafe fn write(&self, rank: u32, at: u32, ordered: W, index: u32) {
        // SAFETY: the caller's promise.
        unsafe { self.candidates.set_in(0, rank * self.row_len + at, ordered, index) };
    }

    /// Writes the header of block `rank`. One thread of it.
    ///
    /// # Safety
    ///
    /// As for [`write`](Self::write).
    #[inline(always)]
    pub(in crate::select) unsafe fn set_header(&self, rank: u32, header: Header<W>) {
        // SAFETY: the caller's promise.
        let headers = unsafe { self.headers.at(0) };
        for (nth, word) in header.words().iter().enumerate() {
            headers.store(rank * HEADER_WORDS + nth as u32, *word);
        }
    }

    /// The header of block `rank`. Any thread of the first block.
    #[inline(always)]
    pub(in crate::select) fn header(&self, rank: u32) -> Header<W> {
        Header::of_words(core::array::from_fn(|nth| self.headers.load(rank * HEADER_WORDS + nth as u32)))
    }

    /// This thread's part of the candidates of the first `blocks` blocks. Any thread of the first block.
    #[inline(always)]
    pub(in crate::select) fn source<const THREADS: u32>(&self, blocks: u32) -> Row<W> {
        // As many threads for each row.
        let threads = THREADS >> self.log_width;
        let (row, at) = (thread::index() >> threads.trailing_zeros(), thread::index() & (threads - 1));
        let count = if row < blocks { self.header(row).count.min(self.row_len) } else { 0 };
        let start = row.wrapping_mul(self.row_len);
        Row { candidates: self.candidates, next: start + at, end: start + count, threads }
    }
}

/// A thread's candidates: some of one row.
pub(in crate::select) struct Row<W> {
    candidates: Items<W, u32>,
    next: u32,
    end: u32,
    threads: u32,
}

impl<W: OrderedKey> Source<W> for Row<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for at in strided(self.next, self.end, self.threads) {
            each(self.candidates.ordered(at), self.candidates.index(at));
        }
    }
}
