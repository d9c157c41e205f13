//! Selects the k best keys of a long segment with a group of thread blocks. The blocks usually read the keys
//! once, and synchronise with each other once. One block, the *leader*, combines their results. In the
//! cluster kernel, the leader is the block of rank 0. In the grid kernel, it is the last block to reach the
//! barrier, and there is no leader if the candidates do not fit in one block.
//!
//! ```text
//! each block:  finds its segment and its rank in the group
//!              estimates a bound from a sample of the keys
//!              collects its keys that pass the bound (its candidates) in a list
//!              sends the list and its length to the leader
//! the leader:  selects, sorts and writes the best candidates, using one histogram
//! ```
//!
//! The blocks read short, interleaved runs of keys, so that each block gets a similar share of the best keys
//! even if the input is sorted. The sampled bound can still leave too few candidates, or more than a list can
//! hold. In that case the group reads the keys again.
//!
//! | version | sends the candidates through |
//! | --- | --- |
//! | the cluster kernel, `sampled_cluster` | the leader's shared memory |
//! | the [`grid`] kernel | the workspace, unless the group has only one block |
//!
//! If the keys change while a kernel runs, the result is arbitrary, but every loop terminates and no access
//! is out of bounds, because every address that is computed from a count is checked where it is used.

mod candidates;
pub mod grid;
#[cfg(feature = "cluster")]
mod leader;
#[cfg(feature = "cluster")]
mod lists;
mod prologue;
#[cfg(feature = "cluster")]
pub mod sampled_cluster;
