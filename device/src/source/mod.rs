//! Sources: where a block reads its items from.
//!
//! The [`stages`](crate::stages) read items through the trait [`Source`], so that the same code works on all
//! keys of the block's part of the segment, in global memory ([`Keys`]), and on the candidates that a filter
//! has kept, in shared memory ([`Candidates`]).

mod global;
mod list;
pub mod marks;
mod registers;
mod remaining;

pub use global::{Keys, Loaded};
pub use list::Candidates;
pub use remaining::Remaining;

/// The vectors of a thread that are loaded before the first is used.
pub const BATCH: usize = 4;

/// Items that a block can iterate over, any number of times.
pub trait Source<W: Copy> {
    /// Calls `each` with the ordered key and the index of each item of this thread. Any thread.
    fn each(&self, each: impl FnMut(W, u32));

    /// Calls `act` with each item of this thread that passes `test`. For an `act` that is too large to be
    /// inlined for each key of a vector. Any thread.
    #[inline(always)]
    fn each_that(&self, test: impl Fn(W, u32) -> bool, mut act: impl FnMut(W, u32)) {
        self.each(|ordered, index| {
            if test(ordered, index) {
                act(ordered, index);
            }
        });
    }
}
