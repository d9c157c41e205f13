//! The hardware abstraction layer, with one module per hardware feature.
//!
//! All communication between threads goes through this layer: [`shared`] and [`global`] memory, and the
//! [`block`] and [`warp`] operations. The feature `cluster` adds the modules that need sm_90: [`cluster`],
//! [`mbarrier`], [`bulk`] and [`grid`] (programmatic dependent launch).
//!
//! There are two implementations. `nvptx` is compiled for a GPU. For any other target, `emulated` runs the
//! same device code on a CPU and checks the safety conditions at run time. An operation that exists in both
//! has the same name and signature in both. Some operations exist only in `nvptx`, so code that needs them,
//! such as the serving, prefill and column kernels, is compiled only for a GPU.
//!
//! # Safety model
//!
//! * **Collective operations are `unsafe fn`s.** Their safety conditions are about control flow: they say
//!   which threads must make the call together. The safety argument belongs at the call site, because only
//!   there can one see whether a branch or a loop bound is the same for all threads. Any thread may call the
//!   other functions on its own, unless their documentation says otherwise.
//! * **Creating a memory handle is unsafe, but using it is safe.** The handles [`shared::Shared`] and
//!   [`global::Global`] carry their length. The code that creates a handle guarantees that the accessed
//!   memory exists, that all users of the handle keep their indices below the length, and that they separate
//!   conflicting accesses with barriers. A data race can only produce a wrong value, because loads and stores
//!   are `asm!` rather than Rust memory accesses, and every bit pattern is valid for every element type. The
//!   emulator checks the creator's guarantees at every access.
//! * **Another block's shared memory has its own handle type**, [`cluster::ClusterShared`], which cannot be
//!   converted to a pointer or to a local handle.
//!
//! # Convergence
//!
//! The compiler must not duplicate or move an operation that threads execute together. LLVM follows this rule
//! for its own intrinsics, but not for `asm!`. Collective operations must therefore be intrinsics, and `asm!`
//! is used only for operations that a thread executes on its own.

#[cfg(not(target_arch = "nvptx64"))]
mod emulated;
#[cfg(target_arch = "nvptx64")]
mod nvptx;
/// The implementation for the current target.
#[cfg(not(target_arch = "nvptx64"))]
use emulated as machine;
#[cfg(target_arch = "nvptx64")]
use nvptx as machine;
mod scalar;

pub(crate) use machine::clock::{begin_stage, cycles};
pub use machine::opaque::opaque;
pub use machine::{block, fence, float, global, integer, shared, thread, warp};
#[cfg(feature = "cluster")]
pub use machine::{bulk, cluster, grid, mbarrier};
#[cfg(target_arch = "nvptx64")]
pub use machine::{compare, copy, parameter};
pub use scalar::{Scalar, Vec16};
