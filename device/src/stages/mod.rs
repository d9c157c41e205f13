//! The steps of a selection, each written once for any [group](crate::group) of thread blocks and any [source](crate::source) of keys.
//!
//! | stage | does |
//! | --- | --- |
//! | [`sample`] | estimates a bound on the k-th item from a sample of the keys |
//! | [`group_sample`] | the same, from more keys, by a group of many blocks together |
//! | [`filter`] | reads all keys once and keeps those within the bound |
//! | [`prefilter`] | instead of these: reads all keys of a block once and keeps its best, bounded by delegates |
//! | [`select`] | selects and sorts the candidates of one block in a single pass; if it declines, the next three follow |
//! | [`refine`] | finds the k-th item exactly, by histograms |
//! | [`scatter`] | gives each selected item its output offset |
//! | [`order`] | sorts the selected items |
//!
//! They pass their results on as a [`cutoff`]: the worst item that is still selected, or kept as a candidate.

pub mod bound;
pub mod cutoff;
pub mod filter;
pub mod refine;
pub mod scatter;
pub mod select;
pub mod sort;
