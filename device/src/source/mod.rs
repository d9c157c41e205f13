//! The *sources* from which a block reads its items. In this module and in the stages, an *item* is any key
//! with its index, whether or not it is selected in the end.
//!
//! The [`stages`](crate::stages) read items through the trait [`ItemSource`]. The same code therefore works
//! on a block's whole portion of a segment in global memory ([`GlobalKeys`]), and on the candidates that a
//! filter has kept in shared memory ([`CandidateSource`]).
//!
//! A source yields each item as its [*ordered key*](crate::primitives::ordered_key), which is an unsigned
//! integer that is smallest for the best key, and its index. Keys in global memory are loaded in *vectors* of
//! 16 bytes, and a *batch* is the [`VECTORS_PER_BATCH`] vectors that a thread loads at once.

pub mod batch_mask;
mod global;
mod list;
mod registers;
mod remaining;

pub use global::{GlobalKeys, LoadedVector};
pub use list::CandidateSource;
pub use remaining::CandidatesOrKeys;

/// The number of 16-byte vectors in a *batch*. A thread loads a whole batch before it uses any of the
/// vectors, so that the loads are in flight together.
pub const VECTORS_PER_BATCH: usize = 4;

/// A set of items that is divided among the threads of a block, and that can be read any number of times.
/// The methods have no barriers, so threads may call them independently.
pub trait ItemSource<W: Copy> {
    /// Calls `visit(ordered_key, index)` for each of this thread's items.
    fn for_each(&self, visit: impl FnMut(W, u32));

    /// Calls `visit(ordered_key, index)` for each of this thread's items that passes `test`. Use this instead
    /// of [`for_each`](Self::for_each) if `visit` is too large to be inlined once for each key of a vector.
    #[inline(always)]
    fn for_each_matching(&self, test: impl Fn(W, u32) -> bool, mut visit: impl FnMut(W, u32)) {
        self.for_each(|ordered, index| {
            if test(ordered, index) {
                visit(ordered, index);
            }
        });
    }
}
