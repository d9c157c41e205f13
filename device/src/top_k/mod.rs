//! Top-k for kernels in this crate: the `k` best of any number of items that threads compute, such as scores
//! that need never be written to global memory.
//!
//! | items of | type | `k` | the items come out |
//! | --- | --- | --- | --- |
//! | a warp | [`WarpTopK`] | up to 32 | sorted, one in each lane |
//! | a thread block | [`BlockTopK`] | up to 31 for each thread | sorted |
//! | a cluster | [`BlockTopK`] in each block, with `finish_in_cluster` | the same | in any order |
//!
//! The kernel in `examples/nearest.rs` shows how. It scores vectors against queries, and keeps the best of
//! each query:
//!
//! ```text
//! let mut best = unsafe { BlockTopK::<u32, 256, 1024, 8>::new(k) };
//! for each tile of items {
//!     unsafe { best.insert(Some((order.ordered(score.to_bits()), index))) };   // every thread, or None
//! }
//! unsafe { best.finish(|rank, ordered, index| ...) };
//! ```
//!
//! Keys are compared as [ordered keys](crate::primitives::ordered_key), the best being the least;
//! [`KeyOrder::by`] makes them. Of equal keys those with the smaller index are better. If the items are
//! already in memory, use the [stages](crate::stages) on a [group](crate::group) and a
//! [source](crate::source) of your own.
//!
//! [`KeyOrder::by`]: crate::primitives::ordered_key::KeyOrder::by

mod block;
mod warp;

pub use block::BlockTopK;
pub use warp::WarpTopK;
