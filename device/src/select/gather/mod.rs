//! Selects the k best keys of a long segment with a group of thread blocks. The blocks read the keys once,
//! and synchronise with each other once.
//!
//! ```text
//! each block:  segment = prologue()
//!              candidates = find(its part of the keys)    the keys that pass a bound from a sample
//!              send the candidates to the leader          a list, and a header with its length
//! the leader:  selects, sorts and writes, using one histogram
//! ```
//!
//! The blocks read short, interleaved runs of keys, so that each block gets a similar share of the best keys
//! even if the input is sorted. The sampled bound can still leave too few candidates, or more than a list can
//! hold. In that case the group reads the keys again.
//!
//! | kernel | sends the candidates through |
//! | --- | --- |
//! | `sampled_cluster` | the leader's shared memory |
//! | [`grid`] | the workspace, unless the group has only one block |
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
