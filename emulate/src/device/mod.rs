//! The GPU operations that device code calls. They take raw addresses and sizes.
//!
//! Device code normally calls them through a typed layer, such as array handles that know their length. The
//! operations report their caller's source location in faults, so that layer should mark its functions
//! `#[track_caller]`. The operations panic if they are called outside a launch.

mod collective;
pub mod copy;
pub mod mbarrier;
mod memory;

pub use collective::*;
pub use memory::*;

use crate::fiber::{ThreadInfo, thread_info};

fn here() -> ThreadInfo {
    thread_info().expect("device code runs outside a launch")
}

/// Returns the thread's index in its block.
#[must_use]
pub fn thread_index() -> u32 {
    here().index
}

/// Returns the number of threads per block.
#[must_use]
pub fn block_threads() -> u32 {
    here().threads
}

/// Returns the block's index in the grid.
#[must_use]
pub fn block_index() -> u32 {
    here().block
}

/// Returns the number of blocks in the grid.
#[must_use]
pub fn grid_blocks() -> u32 {
    here().blocks
}

/// Returns the block's rank in its cluster.
#[must_use]
pub fn cluster_rank() -> u32 {
    let who = here();
    who.block % who.cluster_width
}

/// Returns the number of blocks per cluster.
#[must_use]
pub fn cluster_width() -> u32 {
    here().cluster_width
}

/// Advances the thread's wrapping cycle counter (`%clock`) by `elapsed`, and returns it.
///
/// A thread that reads the clock may be waiting for other blocks with a timeout, so from then on the
/// scheduler starts [as many blocks as fit](crate::Options::resident_blocks).
#[must_use]
pub fn clock(elapsed: u32) -> u32 {
    crate::launch::with(|m| m.read_clock(elapsed))
}
