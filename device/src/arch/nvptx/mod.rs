//! The architecture that NVIDIA GPUs have: `core::arch::nvptx`, LLVM's NVPTX intrinsics, and `asm!`.
//!
//! Each function's documentation names its PTX instruction, the least architecture and PTX ISA version
//! (nothing where sm_80 and PTX ISA 7.0 suffice), and which threads must call it.

pub(in crate::arch) mod access;
mod intrinsics;

pub mod block;
#[cfg(feature = "cluster")]
pub mod bulk;
pub(super) mod clock;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod compare;
pub mod copy;
pub mod fence;
pub mod float;
pub mod global;
#[cfg(feature = "cluster")]
pub mod grid;
pub mod integer;
#[cfg(feature = "cluster")]
pub mod mbarrier;
pub(super) mod opaque;
pub mod parameter;
pub mod shared;
pub mod thread;
#[cfg(feature = "bounded-waits")]
mod timeout;
pub mod warp;
