//! Selects the k best keys of a long segment with a group of thread blocks, in one read of the keys and with
//! one wait for each other.
//!
//! ```text
//! each block:  segment = prologue()
//!              candidates = find(its part of the keys)    those within a bound from a sample
//!              deliver the candidates to the leader       a list, and a header with its length
//! the leader:  selects, sorts and writes by one histogram
//! ```
//!
//! Blocks take short runs of keys in turns, so that each has a like share of the best, also of sorted keys.
//! The sample may still leave too few candidates, or more than a list holds. The group then reads the keys
//! again.
//!
//! | kernel | delivers the candidates through |
//! | --- | --- |
//! | `sampled_cluster` | the leader's shared memory |
//! | [`cooperative`] | the workspace, unless the block is alone |
//!
//! If keys change while a kernel runs, the result is arbitrary, but every loop ends and no access is out of
//! bounds: an address that comes from a count is checked where it is used.

pub mod cooperative;
mod find;
#[cfg(feature = "cluster")]
mod finish;
#[cfg(feature = "cluster")]
mod lists;
mod prologue;
#[cfg(feature = "cluster")]
pub mod sampled_cluster;
