//! The implementation of `arch` for CPUs. The threads of a launch run as fibers (user-space threads), and the
//! safety conditions of every operation are checked.
//!
//! The emulator itself is the crate `cluster-topk-emulate`, whose module `device` provides the operations.
//! This module gives them the names and signatures that they have in `nvptx`. They work only inside an
//! emulated launch.
//!
//! The doc comments mirror those of `nvptx`, so they describe what an operation does on a GPU. If a caller
//! violates an operation's conditions, the emulated launch fails with a fault that names the caller's line.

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
