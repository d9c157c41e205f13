//! Lists in the workspace, for a second launch.

use super::{Deliver, HEADER_WORDS, Header};
use crate::arch::global::Global;
use crate::arch::thread;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::radix_sort::Records;
use crate::select::gather::prologue::Member;
use cluster_topk_abi::policy::GridTileWorkspace;

/// The lists of a group, as one of its blocks sees them.
pub(in super::super) struct Lists<W> {
    headers: Global<u64>,
    candidates: Records<W>,
    pub(in super::super) room: u32,
    rank: u32,
}

impl<W: OrderedKey> Lists<W> {
    /// Lists of `room` candidates. Those of all groups follow one another from `address` on.
    ///
    /// # Safety
    ///
    /// The launch provides [`GridTileWorkspace::segment_bytes`] for each group, from a multiple of 16 on, and
    /// only that group uses them.
    #[inline(always)]
    pub(in super::super) unsafe fn at(
        address: u64,
        Member { number, rank, size }: Member,
        room: u32,
    ) -> Self {
        let address = address
            .wrapping_add(GridTileWorkspace::segment_bytes(W::BYTES, size, room).wrapping_mul(number.into()));
        let headers = Global::new(address, u64::from(size * HEADER_WORDS));
        let candidates = address.wrapping_add(GridTileWorkspace::header_bytes(size));
        let candidates = Records::half(candidates, size * room, 0);
        Self { headers, candidates, room, rank }
    }

    /// The list of block `rank`.
    #[inline(always)]
    pub(in super::super) fn list(&self, rank: u32) -> Records<W> {
        self.candidates.slice(rank * self.room, self.room)
    }

    /// Candidate `at` of block `rank`. Any thread.
    #[inline(always)]
    pub(in super::super) fn get(&self, rank: u32, at: u32) -> (W, u32) {
        self.candidates.get(rank * self.room + at)
    }

    /// The header of block `rank`. Any thread.
    #[inline(always)]
    pub(in super::super) fn header(&self, rank: u32) -> Header<W> {
        Header::of_words(core::array::from_fn(|nth| {
            self.headers.load(u64::from(rank * HEADER_WORDS + nth as u32))
        }))
    }
}

impl<W: OrderedKey> Deliver<W> for Lists<W> {
    #[inline(always)]
    fn room(&self) -> u32 {
        self.room
    }

    #[inline(always)]
    fn write(&self, at: u32, (ordered, index): (W, u32)) {
        self.candidates.set(self.rank * self.room + at, ordered, index);
    }

    #[inline(always)]
    fn seal(&self, header: Header<W>) {
        if thread::index() == 0 {
            for (nth, word) in header.words().iter().enumerate() {
                self.headers.store(u64::from(self.rank * HEADER_WORDS + nth as u32), *word);
            }
        }
    }
}
