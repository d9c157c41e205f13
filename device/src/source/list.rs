//! The candidates of a block: ordered keys with their indices, in shared memory.

use super::ItemSource;
use crate::arch::{Scalar, thread};
use crate::primitives::items::SharedItems;
use crate::primitives::ordered_key::OrderedKey;
use crate::primitives::strided;

/// The first `count` items of a buffer, divided among `THREADS` threads.
#[derive(Clone, Copy, Debug)]
pub struct CandidateSource<W, const THREADS: u32, I = u32> {
    /// The buffer.
    pub items: SharedItems<W, I>,
    /// The number of candidates, at most the capacity of the buffer.
    pub count: u32,
}

impl<W: OrderedKey, const THREADS: u32, I: Scalar> ItemSource<W> for CandidateSource<W, THREADS, I> {
    #[inline(always)]
    fn for_each(&self, mut each: impl FnMut(W, u32)) {
        for at in strided(thread::index(), self.count, THREADS) {
            each(self.items.ordered(at), self.items.index(at));
        }
    }
}
