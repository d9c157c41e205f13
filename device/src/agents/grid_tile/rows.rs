//! The workspace of a segment: what its blocks leave for the block that selects.

use crate::agents::select_candidates::{HEADER_WORDS, Header};
use crate::arch::global::Global;
use crate::arch::thread::{self, WARP};
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::radix_sort::Records;
use crate::primitives::{strided, warps};
use crate::source::Source;
use cluster_topk_abi::params::GridParams;
use cluster_topk_abi::policy::GridTileWorkspace;

/// Candidates that a thread of the selecting block holds.
const HELD: usize = (GridTileWorkspace::ROWS_PER_WARP * GridTileWorkspace::ROW_LEN / WARP) as usize;

/// The index of a place without a candidate.
const NONE: u32 = u32::MAX;

/// The workspace of a segment: a header and a row of candidates for each of its blocks.
pub(super) struct Rows<W> {
    headers: Global<u64>,
    candidates: Records<W>,
}

impl<W: OrderedKey> Rows<W> {
    /// The workspace of segment `number`.
    ///
    /// # Safety
    ///
    /// The launch provides the workspace that [`GridTileWorkspace`] describes, and only the blocks of the segment use its part.
    #[inline(always)]
    pub(super) unsafe fn of(params: &GridParams, number: u32) -> Self {
        let GridParams { workspace, members, .. } = params;
        let of_segment = GridTileWorkspace::segment_bytes(W::BYTES, *members).wrapping_mul(number.into());
        let start = workspace.wrapping_add(of_segment);
        // SAFETY: the caller's promise.
        let headers = unsafe { Global::new(start, u64::from(members * HEADER_WORDS)) };
        let candidates = start.wrapping_add(GridTileWorkspace::header_bytes(*members));
        // SAFETY: as above.
        let candidates = unsafe { Records::half(candidates, members * GridTileWorkspace::ROW_LEN, 0) };
        Self { headers, candidates }
    }

    /// Writes candidate `at` of the row of block `rank`. Any thread.
    #[inline(always)]
    pub(super) fn write(&self, rank: u32, at: u32, (ordered, index): (W, u32)) {
        self.candidates.set(rank * GridTileWorkspace::ROW_LEN + at, ordered, index);
    }

    /// Says that the row of block `rank` has `count` candidates: the part of this thread of `threads`.
    #[inline(always)]
    pub(super) fn end(&self, rank: u32, count: u32, threads: u32) {
        for at in strided(count + thread::index(), GridTileWorkspace::ROW_LEN, threads) {
            self.write(rank, at, (W::WORST, NONE));
        }
    }

    /// Loads the candidates of this thread: two of each row that its warp takes. The block has `THREADS` threads, and the segment `blocks` rows.
    #[inline(always)]
    pub(super) fn candidates<const THREADS: u32>(&self, blocks: u32) -> Held<W> {
        let mut held = [(W::WORST, NONE); HELD];
        for (nth, candidate) in held.iter_mut().enumerate() {
            let nth = nth as u32;
            let row = nth / 2 * const { warps(THREADS) } + thread::warp_index();
            if row < blocks {
                *candidate =
                    self.candidates.get(row * GridTileWorkspace::ROW_LEN + nth % 2 * WARP + thread::lane());
            }
        }
        Held { held, rows: blocks.saturating_sub(thread::warp_index()).div_ceil(const { warps(THREADS) }) }
    }

    /// Writes the header of block `rank`. One thread.
    #[inline(always)]
    pub(super) fn set_header(&self, rank: u32, header: Header<W>) {
        for (nth, word) in header.words().iter().enumerate() {
            self.headers.store(u64::from(rank * HEADER_WORDS + nth as u32), *word);
        }
    }

    /// The header of block `rank`. Any thread.
    #[inline(always)]
    pub(super) fn header(&self, rank: u32) -> Header<W> {
        let word = |nth| self.headers.load(u64::from(rank * HEADER_WORDS + nth as u32));
        Header::of_words(core::array::from_fn(word))
    }
}

/// The candidates that a thread holds.
pub(super) struct Held<W> {
    held: [(W, u32); HELD],
    /// The rows that its warp has taken.
    rows: u32,
}

impl<W: OrderedKey> Source<W> for Held<W> {
    #[inline(always)]
    fn each(&self, mut each: impl FnMut(W, u32)) {
        for (nth, (ordered, index)) in self.held.iter().enumerate() {
            if nth.is_multiple_of(2) && nth as u32 / 2 >= self.rows {
                break;
            }
            if *index != NONE {
                each(*ordered, *index);
            }
        }
    }
}
