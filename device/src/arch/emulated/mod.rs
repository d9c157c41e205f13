//! The architecture that any CPU can stand in for: the threads of a launch are fibers, and every operation is
//! checked.
//!
//! The machine itself is the crate `cluster-topk-emulate`; here are the names and signatures of `nvptx` in
//! front of it. They work inside one of that crate's launches. What each instruction is, and who must call
//! it, is said in `nvptx`; what becomes of someone who does not is a fault of the launch that names the line.

pub(in crate::arch) mod access;

pub mod block;
#[cfg(feature = "cluster")]
pub mod bulk;
pub(super) mod clock;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod fence;
pub mod float;
pub mod global;
#[cfg(feature = "cluster")]
pub mod grid;
pub mod integer;
#[cfg(feature = "cluster")]
pub mod mbarrier;
pub(super) mod opaque;
pub mod shared;
pub mod thread;
pub mod warp;
