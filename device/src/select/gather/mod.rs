//! Selects the k best keys of a long segment with a group of thread blocks, in one read of the keys and with
//! one wait for each other.
//!
//! ```text
//! each block:  segment = prologue()
//!              candidates = find(its part of the keys)    a little more than its share of the k best
//!              deliver(candidates) to the leader          a list, and a header that says how far the list reaches
//! the leader:  finish(all lists)                          selects, sorts and writes by one histogram
//! ```
//!
//! Blocks take short runs of keys in turns, so that each has a like share of the best, also of sorted keys. A
//! list may still leave out one of the k best. The leader sees from the headers if one does. A cluster then
//! selects again with all its blocks. A leader in a second launch has no other blocks left, so it reads again
//! only the keys of the blocks whose list ends too early.
//!
//! | kernel | finds candidates | delivers them through |
//! | --- | --- | --- |
//! | `held_cluster` | among keys that it holds in registers | the leader's shared memory |
//! | [`held_workspace`] | the same | the workspace, to a second launch |
//! | [`delegates_workspace`] | by delegates that it keeps while it reads | the same |
//! | `sampled_cluster` | within a bound from a sample | the leader's shared memory |
//! | [`cooperative`] | the same | the workspace, in a cooperative launch; or the block is alone |
//!
//! If keys change while a kernel runs, the result is arbitrary, but every loop ends and no access is out of
//! bounds: an address that comes from a count is checked where it is used.

pub mod cooperative;
pub mod delegates_workspace;
mod deliver;
mod find;
mod finish;
#[cfg(feature = "cluster")]
pub mod held_cluster;
pub mod held_workspace;
mod prologue;
mod reread;
#[cfg(feature = "cluster")]
pub mod sampled_cluster;
