//! Top-k building blocks for kernels in this crate. They keep the `k` best of any number of items that the
//! threads compute on the fly, so the items need never be written to global memory. Here an *item* is any key
//! with its index, whether or not it is selected.
//!
//! | scope | type | maximum `k` | order of the results |
//! | --- | --- | --- | --- |
//! | a warp | [`WarpTopK`] | 32 | sorted, one item per lane |
//! | a thread block | [`BlockTopK`] | 31 × the number of threads | sorted |
//! | a cluster | a [`BlockTopK`] in each block, then `finish_in_cluster` | 31 × the threads per block | unspecified |
//!
//! The kernel in `examples/nearest.rs` scores vectors against queries, and keeps the best vectors for each
//! query. In outline:
//!
//! ```text
//! let mut best = unsafe { BlockTopK::<u32, 256, 1024, 8>::new(k) };
//! for each tile of items {
//!     unsafe { best.insert(Some((order.ordered(score.to_bits()), index))) };   // every thread, or None
//! }
//! unsafe { best.finish(|rank, ordered, index| ...) };
//! ```
//!
//! Keys are passed as [ordered keys](crate::primitives::ordered_key), in which the best key is the smallest
//! integer. [`KeyOrder::by`] creates the mapping. Ties go to the smaller index.
//!
//! If the items are already in memory, use the [stages](crate::stages) instead, with a [group](crate::group)
//! and your own [source](crate::source).
//!
//! [`KeyOrder::by`]: crate::primitives::ordered_key::KeyOrder::by

mod block;
mod warp;

pub use block::BlockTopK;
pub use warp::WarpTopK;
