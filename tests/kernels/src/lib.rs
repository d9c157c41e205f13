//! The agents of the device crate, compiled for the CPU: those of the kernels, and smaller ones whose corners come up sooner.
//!
//! There are hundreds of them, which takes longer to compile than all tests that run them. So they are a crate of their own, which is
//! compiled beside the others, again only when device code changes, and with less optimisation: they spend their time in the
//! emulator.

pub mod baseline;
pub mod cluster;
pub mod cluster_filter;
pub mod grid;
pub mod held_tile;
#[path = "../../../device/examples/nearest.rs"]
pub mod nearest;
pub mod order;
pub mod probe;
pub mod stages;
