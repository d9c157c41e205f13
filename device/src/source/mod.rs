//! Sources: where a block reads its items from.
//!
//! The [`stages`](crate::stages) read items through the trait [`ItemSource`], so that the same code works on all
//! keys of the block's part of the segment, in global memory ([`GlobalKeys`]), and on the candidates that a filter
//! has kept, in shared memory ([`CandidateSource`]).

pub mod batch_mask;
mod global;
mod list;
mod registers;
mod remaining;

pub use global::{GlobalKeys, LoadedVector};
pub use list::CandidateSource;
pub use remaining::CandidatesOrKeys;

/// The vectors of a thread that are loaded before the first is used.
pub const VECTORS_PER_BATCH: usize = 4;

/// Items that a block can iterate over, any number of times.
pub trait ItemSource<W: Copy> {
    /// Calls `each` with the ordered key and the index of each item of this thread. Any thread.
    fn for_each(&self, each: impl FnMut(W, u32));

    /// Calls `act` with each item of this thread that passes `test`. For an `act` that is too large to be
    /// inlined for each key of a vector. Any thread.
    #[inline(always)]
    fn for_each_matching(&self, test: impl Fn(W, u32) -> bool, mut act: impl FnMut(W, u32)) {
        self.for_each(|ordered, index| {
            if test(ordered, index) {
                act(ordered, index);
            }
        });
    }
}
