//! The implementation of `arch` for NVIDIA GPUs, built on `core::arch::nvptx`, LLVM's NVPTX intrinsics and
//! `asm!`.
//!
//! Each function's documentation names its PTX instruction. It also gives the minimum architecture and PTX
//! ISA version, unless sm_80 and PTX ISA 7.0 suffice.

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
