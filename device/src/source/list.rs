//! An [`ItemSource`] for a block's candidates in shared memory.

use super::ItemSource;
use crate::arch::{Scalar, thread};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;

/// The first `count` items of a buffer in shared memory, divided among the `THREADS` threads of a block.
#[derive(Clone, Copy, Debug)]
pub struct CandidateSource<W, const THREADS: u32, I = u32> {
    /// The buffer that holds the candidates' ordered keys and indices.
    pub items: SharedItems<W, I>,
    /// The number of candidates, at most the capacity of the buffer.
    pub count: u32,
}

impl<W: OrderedKey, const THREADS: u32, I: Scalar> ItemSource<W> for CandidateSource<W, THREADS, I> {
    #[inline(always)]
    fn for_each(&self, mut visit: impl FnMut(W, u32)) {
        for slot in strided(thread::index(), self.count, THREADS) {
            visit(self.items.ordered(slot), self.items.index(slot));
        }
    }
}
