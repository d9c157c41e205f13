//! The workspace of a segment: the candidates that its blocks leave for the block that selects in a second launch.

use crate::arch::global::Global;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::radix_sort::Records;
use crate::select::gather::finish::{HEADER_WORDS, Header};
use cluster_topk_abi::policy::GridTileWorkspace;

/// A header and a row of candidates for each block of a segment.
pub(in crate::select) struct Rows<W> {
    headers: Global<u64>,
    candidates: Records<W>,
    row_len: u32,
}

impl<W: OrderedKey> Rows<W> {
    /// The rows of `blocks` blocks, of `row_len` candidates each, behind their headers at `address`.
    ///
    /// # Safety
    ///
    /// The launch provides the memory, from a multiple of 16 on, and only the blocks of the segment use it.
    #[inline(always)]
    pub(in crate::select) unsafe fn at(address: u64, blocks: u32, row_len: u32) -> Self {
        // SAFETY: the caller's promise.
        let headers = unsafe { Global::new(address, u64::from(blocks * HEADER_WORDS)) };
        let candidates = address.wrapping_add(GridTileWorkspace::header_bytes(blocks));
        // SAFETY: as above.
        let candidates = unsafe { Records::half(candidates, blocks * row_len, 0) };
        Self { headers, candidates, row_len }
    }

    /// The row of block `rank`.
    #[inline(always)]
    pub(in crate::select) fn row(&self, rank: u32) -> Records<W> {
        self.candidates.slice(rank * self.row_len, self.row_len)
    }

    /// Writes candidate `at` of the row of block `rank`. Any thread.
    #[inline(always)]
    pub(in crate::select) fn write(&self, rank: u32, at: u32, (ordered, index): (W, u32)) {
        self.candidates.set(rank * self.row_len + at, ordered, index);
    }

    /// Candidate `at` of the row of block `rank`. Any thread.
    #[inline(always)]
    pub(in crate::select) fn get(&self, rank: u32, at: u32) -> (W, u32) {
        self.candidates.get(rank * self.row_len + at)
    }

    /// Writes the header of block `rank`. One thread.
    #[inline(always)]
    pub(in crate::select) fn set_header(&self, rank: u32, header: Header<W>) {
        for (nth, word) in header.words().iter().enumerate() {
            self.headers.store(u64::from(rank * HEADER_WORDS + nth as u32), *word);
        }
    }

    /// The header of block `rank`. Any thread.
    #[inline(always)]
    pub(in crate::select) fn header(&self, rank: u32) -> Header<W> {
        let word = |nth| self.headers.load(u64::from(rank * HEADER_WORDS + nth as u32));
        Header::of_words(core::array::from_fn(word))
    }
}
