//! The steps that [gather](crate::select::gather) is made of, for any [source](crate::source) of keys, and
//! where it pays for any [group](crate::group).
//!
//! | stage | does |
//! | --- | --- |
//! | [`bound`] | finds a key that is a little worse than the k-th, by a sample |
//! | [`filter`] | reads all keys once and keeps those within the bound |
//! | [`select`] | selects and sorts the candidates of one block in a single pass; if it declines, the next three follow |
//! | [`refine`] | finds the k-th item exactly, by histograms |
//! | [`scatter`] | gives each selected item its output offset |
//! | [`sort`] | sorts the selected items |
//!
//! They pass their results on as a [`cutoff`]: the worst item that is still selected, or kept as a candidate.
//!
//! [`warp`](crate::select::warp) and [`block`](crate::select::block) share their last stage, `candidates`.

pub mod bound;
pub(crate) mod candidates;
pub mod cutoff;
pub mod filter;
pub mod refine;
pub mod scatter;
pub mod select;
pub mod sort;
