//! The steps that make up the [gather](crate::select::gather) algorithm. They accept any
//! [source](crate::source) of keys, and some of them also run on any [group](crate::group) of blocks, so
//! other kernels use them too.
//!
//! | stage | what it does |
//! | --- | --- |
//! | [`bound`] | estimates, from a sample of the keys, a bound that is slightly worse than the k-th key |
//! | [`filter`] | reads all keys once and keeps those that pass the bound, which are the *candidates* |
//! | [`select`] | selects and sorts one block's candidates in a single pass. If a bucket is too full for that, the next three stages do the work instead |
//! | [`refine`] | finds the k-th item exactly, with radix passes |
//! | [`scatter`] | gives each selected item its *offset*, which is its position in the output row |
//! | [`sort`] | sorts the selected items |
//!
//! The stages pass their results to each other as a [`cutoff`], which is a threshold that separates the
//! selected items, or the candidates, from all other items.
//!
//! The stages compare [*ordered keys*](crate::primitives::ordered_key): unsigned integers of type `W`, of
//! which the smallest is the best. Among equal keys, the item with the smallest
//! [*preference*](crate::primitives::ties) wins. An item's preference is its index, or its distance from the
//! last index if the call prefers larger indices.
//!
//! The module `candidates` is not part of gather. It is the last stage of the [`warp`](crate::select::warp)
//! and [`block`](crate::select::block) algorithms, whenever their candidates fit in a buffer.

pub mod bound;
pub(crate) mod candidates;
pub mod cutoff;
pub mod filter;
pub mod refine;
pub mod scatter;
pub mod select;
pub mod sort;
